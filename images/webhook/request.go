package webhook

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"pier/fsm"
	"pier/internal/egress"
)

const (
	// requestTimeout is long, since Watchtower and Portainer answer only after their update.
	requestTimeout = time.Minute
	// maxRetryAfter bounds the pause that a receiver can ask for.
	maxRetryAfter = time.Hour
	// maxExcerpt is how much of a failed answer is kept.
	maxExcerpt = 200
)

// Result is the outcome of one request.
type Result struct {
	Status  int    // of the answer, or 0 without one
	Failure string // empty if the receiver has accepted the event
	Took    time.Duration

	retryAfter time.Duration
}

// isRejection reports whether the receiver has refused this event, and may take others.
func (r Result) isRejection() bool {
	return r.Status == http.StatusBadRequest || r.Status == http.StatusRequestEntityTooLarge ||
		r.Status == http.StatusUnprocessableEntity
}

// receiver makes the requests of one webhook.
type receiver struct {
	Webhook
	http  *http.Client
	agent string
}

func newReceiver(w Webhook, cfg Config) *receiver {
	return &receiver{Webhook: w, agent: "pier/" + cfg.Version, http: &http.Client{
		Transport:     egress.NewTransport(min(w.network(), egress.Loopback), w.CA, cfg.Dial),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// send makes one attempt to deliver an event.
func (r *receiver) send(ctx context.Context, id string, e fsm.Event) (out Result) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	began := time.Now()
	mediaType, body := r.body(id, e)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, r.URL, bytes.NewReader(body))
	if err != nil {
		return Result{Failure: "its URL is invalid"}
	}
	req.Header = r.header(id, mediaType, body, began)
	req.Host = req.Header.Get("Host")
	resp, err := r.http.Do(req)
	if err != nil {
		return Result{Failure: r.excerpt(reasonOf(err)), Took: time.Since(began)}
	}
	defer func() { _ = resp.Body.Close() }()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 16<<10)) // the status decides
	out = Result{Status: resp.StatusCode, Took: time.Since(began), retryAfter: retryAfter(resp.Header)}
	if resp.StatusCode/100 != 2 {
		status := fmt.Sprintf("it answers %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
		out.Failure = strings.TrimRight(status+": "+r.excerpt(string(text)), ": ")
	}
	return out
}

// header returns the headers of a request. Three are those of https://www.standardwebhooks.com. X-Signature is the one
// that Flux checks.
func (r *receiver) header(id, mediaType string, body []byte, now time.Time) http.Header {
	key := []byte(r.Secret)
	if text, ok := strings.CutPrefix(r.Secret, secretPrefix); ok {
		if decoded, err := base64.StdEncoding.DecodeString(text); err == nil {
			key = decoded
		}
	}
	stamp := strconv.FormatInt(now.Unix(), 10)
	h := http.Header{}
	h.Set("Content-Type", mediaType)
	h.Set("User-Agent", r.agent)
	h.Set("Webhook-Id", id)
	h.Set("Webhook-Timestamp", stamp)
	h.Set("Webhook-Signature", "v1,"+base64.StdEncoding.EncodeToString(sign(key, []byte(id+"."+stamp+"."), body)))
	h.Set("X-Signature", "sha256="+hex.EncodeToString(sign([]byte(r.Secret), body)))
	if r.Format == FormatHarbor {
		h.Set("Authorization", r.Secret)
	}
	for name, value := range r.Headers {
		h.Set(name, value)
	}
	return h
}

func sign(key []byte, parts ...[]byte) []byte {
	mac := hmac.New(sha256.New, key)
	for _, part := range parts {
		mac.Write(part)
	}
	return mac.Sum(nil)
}

func retryAfter(h http.Header) time.Duration {
	if seconds, err := strconv.ParseInt(h.Get("Retry-After"), 10, 32); err == nil {
		return min(time.Duration(seconds)*time.Second, maxRetryAfter)
	}
	if at, err := http.ParseTime(h.Get("Retry-After")); err == nil {
		return min(time.Until(at), maxRetryAfter)
	}
	return 0
}

// reasonOf returns the cause of a failed request. The outer errors have the URL.
func reasonOf(err error) string {
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Sprintf("no answer within %d s", requestTimeout/time.Second)
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err
	}
	if connection, ok := errors.AsType[*net.OpError](err); ok {
		err = connection.Err
	}
	return strings.TrimPrefix(err.Error(), "connect: ")
}

// excerpt returns the beginning of a receiver's text as one line. Error pages often repeat the request, so it removes
// the webhook's secrets. It leaves short parts of the URL, such as api, which are ordinary words.
func (r *receiver) excerpt(text string) string {
	const shortest = 6
	u, _ := url.Parse(r.URL) // send has parsed it
	password, _ := u.User.Password()
	secrets := slices.AppendSeq([]string{r.Secret, password, u.Path, u.RawQuery}, maps.Values(r.Headers))
	for _, whole := range append(secrets, u.EscapedPath()) {
		secrets = append(secrets, strings.FieldsFunc(whole, func(c rune) bool { return strings.ContainsRune("/&= ", c) })...)
	}
	for _, secret := range secrets {
		if len(secret) >= shortest || secret == r.Secret || secret == password && secret != "" {
			text = strings.ReplaceAll(text, secret, "…")
		}
	}
	text = strings.Join(strings.FieldsFunc(text, func(c rune) bool { return c == ' ' || !unicode.IsPrint(c) }), " ")
	return strings.ToValidUTF8(text[:min(len(text), maxExcerpt)], "")
}

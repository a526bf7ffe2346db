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

	"pier/fsm"
	"pier/internal/display"
	"pier/internal/egress"
)

const (
	// requestTimeout is generous, because Watchtower and Portainer respond only after they have updated the containers.
	requestTimeout = time.Minute
	// maxRetryAfter limits the delay that a receiver can request with a Retry-After header.
	maxRetryAfter = time.Hour
	// maxResponseBody is how many bytes of a response are read.
	maxResponseBody = 16 << 10
	// maxExcerpt is how many bytes of an error response are quoted in Result.Failure.
	maxExcerpt = 200
)

// Result is the outcome of one request.
type Result struct {
	Status  int    // the HTTP status code, or 0 if there was no response
	Failure string // why the request failed, or empty if the receiver has accepted the event
	Took    time.Duration

	retryAfter time.Duration
}

// isRejection reports whether the receiver objects to this particular event, so that later events may still succeed.
func (r Result) isRejection() bool {
	return r.Status == http.StatusBadRequest || r.Status == http.StatusRequestEntityTooLarge ||
		r.Status == http.StatusUnprocessableEntity
}

// receiver is the HTTP client for the endpoint of one webhook.
type receiver struct {
	Webhook
	http  *http.Client
	agent string
	state *fsm.State
	// memory is used only for a chat.
	memory chatMemory
}

// newReceiver returns a client that follows no redirects, and never connects to cloud metadata addresses.
func newReceiver(hook Webhook, cfg Config) *receiver {
	client := &http.Client{
		Transport:     egress.NewTransport(min(hook.network(), egress.Loopback), hook.CA, cfg.Dial),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}

	return &receiver{Webhook: hook, http: client, agent: "pier/" + cfg.Version, state: cfg.State}
}

// send makes one attempt to deliver a message.
func (r *receiver) send(ctx context.Context, id string, m message) Result {
	if err := r.checkHost(r.state); err != nil {
		return Result{Failure: err.Error()}
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	start := time.Now()
	mediaType, body := r.body(id, m)

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, r.URL, bytes.NewReader(body))
	if err != nil {
		return Result{Failure: "the webhook's URL is invalid"}
	}
	req.Header = r.header(id, mediaType, body, start)
	req.Host = req.Header.Get("Host")

	resp, err := r.http.Do(req)
	if err != nil {
		return Result{Failure: r.excerpt(reasonOf(err)), Took: time.Since(start)}
	}
	defer func() { _ = resp.Body.Close() }()

	// The status code alone determines success, so an error in reading the body doesn't matter.
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxResponseBody))

	result := Result{Status: resp.StatusCode, Took: time.Since(start), retryAfter: retryAfter(resp.Header)}
	if resp.StatusCode/100 != 2 {
		status := fmt.Sprintf("the receiver responded with %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
		result.Failure = strings.TrimRight(status+": "+r.excerpt(string(text)), ": ")
	}
	return result
}

// header returns the headers of a request, including its signatures.
func (r *receiver) header(id, mediaType string, body []byte, now time.Time) http.Header {
	header := http.Header{}
	header.Set("Content-Type", mediaType)
	header.Set("User-Agent", r.agent)

	// The Webhook-* headers follow https://www.standardwebhooks.com.
	timestamp := strconv.FormatInt(now.Unix(), 10)
	signature := sign(r.signingKey(), []byte(id+"."+timestamp+"."), body)
	header.Set("Webhook-Id", id)
	header.Set("Webhook-Timestamp", timestamp)
	header.Set("Webhook-Signature", "v1,"+base64.StdEncoding.EncodeToString(signature))

	// Flux verifies X-Signature instead.
	header.Set("X-Signature", "sha256="+hex.EncodeToString(sign([]byte(r.Secret), body)))

	if r.Format == FormatHarbor {
		header.Set("Authorization", r.Secret)
	}

	for name, value := range r.Headers {
		header.Set(name, value)
	}
	return header
}

// signingKey returns the key for the Webhook-Signature header. A secret in the Standard Webhooks format is decoded, and
// any other secret is used as it is.
func (r *receiver) signingKey() []byte {
	encoded, ok := strings.CutPrefix(r.Secret, secretPrefix)
	if !ok {
		return []byte(r.Secret)
	}

	key, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil {
		return []byte(r.Secret)
	}
	return key
}

// sign returns the HMAC-SHA256 of the concatenated parts.
func sign(key []byte, parts ...[]byte) []byte {
	mac := hmac.New(sha256.New, key)
	for _, part := range parts {
		mac.Write(part)
	}
	return mac.Sum(nil)
}

// retryAfter returns the delay in a Retry-After header, up to maxRetryAfter, or 0 if the header is missing or invalid.
func retryAfter(h http.Header) time.Duration {
	if seconds, err := strconv.ParseInt(h.Get("Retry-After"), 10, 32); err == nil {
		return min(time.Duration(seconds)*time.Second, maxRetryAfter)
	}
	if at, err := http.ParseTime(h.Get("Retry-After")); err == nil {
		return min(time.Until(at), maxRetryAfter)
	}
	return 0
}

// reasonOf describes why a request failed. It strips the outer errors, because they quote the URL, which may be secret.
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

// excerpt returns the beginning of a response or an error message as a single line. It redacts the webhook's secrets,
// because error pages often echo the request.
func (r *receiver) excerpt(text string) string {
	for _, secret := range r.secrets() {
		text = strings.ReplaceAll(text, secret, "…")
	}

	text = strings.Join(strings.Fields(display.Line(text)), " ")
	return display.Truncate(text, maxExcerpt)
}

// secrets returns the strings to redact: the webhook's secret, its header values, and the password, path and query of
// its URL, followed by the segments of each. Short strings, such as "api", are ordinary words and are left out, unless
// they are the secret or the password.
func (r *receiver) secrets() []string {
	const minLength = 6

	target, _ := url.Parse(r.URL) // send has already parsed the URL successfully.
	password, _ := target.User.Password()

	values := []string{r.Secret, password, target.Path, target.RawQuery}
	values = slices.AppendSeq(values, maps.Values(r.Headers))

	isSeparator := func(c rune) bool { return strings.ContainsRune("/&= ", c) }
	candidates := slices.Clone(values)
	for _, value := range values {
		candidates = append(candidates, strings.FieldsFunc(value, isSeparator)...)
	}
	candidates = append(candidates, strings.FieldsFunc(target.EscapedPath(), isSeparator)...)

	var secrets []string
	for _, candidate := range candidates {
		isPassword := password != "" && candidate == password
		if len(candidate) >= minLength || candidate == r.Secret || isPassword {
			secrets = append(secrets, candidate)
		}
	}
	return secrets
}

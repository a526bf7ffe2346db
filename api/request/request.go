package request

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"pier/api/apierr"
	"pier/api/auth"
	"pier/internal/limits"
)

// HeaderID has the request's ID, in requests and in answers.
const HeaderID = "X-Request-Id"

// RoutePeer is the Route of requests from other nodes.
const RoutePeer = "relay"

const maxID = 64

// Info is a request and its answer. Handlers get it as their ResponseWriter.
type Info struct {
	writer
	body     *progressReader
	operator bool
	pools    *Pools // nil if the request has no limits
	permit   *limits.Permit

	ID      string
	Route   string // the endpoint's name in metrics, never a path
	Address string // of the client, without a port
	Source  string // the client's key in limits: its address, or its account after a login
	// Delivered returns how many bytes the client has received on its connection. It may be nil.
	Delivered func() int64
	// Caller is for the logs. Only an access.Session says what the caller may do.
	Caller auth.Caller
	// Login says that the client sent credentials. Claimed is the name in them, if that user or robot exists.
	Login   bool
	Claimed string
	// Mirror says that the client uses Pier as a mirror of another registry. LoginIgnored says that its login has failed,
	// and that it was served as if it had sent none.
	Mirror, LoginIgnored bool
	Object               Object
	// Fault is the error behind a 5xx answer, which the client doesn't see.
	Fault error
}

// Object is what a request reads or changes, for the audit log.
type Object struct {
	// Action is the endpoint. If it is empty, the audit log records the request only if it is refused.
	Action                                string
	Repository, Reference, Digest, Target string
}

// New starts to track a request. If the client sends too little for bodyIdle, reading the body fails. operator means
// that the request came through the node's control socket. The returned request replaces r.
func New(w http.ResponseWriter, r *http.Request, bodyIdle time.Duration, operator bool) (*Info, *http.Request) {
	x := &Info{ID: r.Header.Get(HeaderID), Route: "other", operator: operator}
	if !IsToken(x.ID, maxID) {
		x.ID = rand.Text()
	}
	if operator {
		x.Caller = auth.Operator()
	}
	x.ResponseWriter, x.control, x.idle = w, http.NewResponseController(w), briefTimeout
	x.head = r.Method == http.MethodHead
	r = r.WithContext(r.Context()) // a copy: the server needs its own Body
	x.body = newProgressReader(&x.progress, r, bodyIdle)
	return x, r
}

// Of returns the Info behind a handler's ResponseWriter. It panics if the handler runs outside the API's middleware.
func Of(w http.ResponseWriter) *Info { return w.(*Info) }

// Operator reports whether the request came through the node's control socket.
func (x *Info) Operator() bool { return x.operator }

// Received returns how many bytes of the body were read.
func (x *Info) Received() int64 {
	if x.body == nil {
		return 0
	}
	return x.body.count.Load()
}

// LimitBody bounds the time for the rest of the body.
func (x *Info) LimitBody(d time.Duration) {
	if x.body != nil {
		x.body.wholeBody, x.body.idle, x.body.left = true, d, d
	}
}

// Fail answers with an error. If an answer has begun, it closes the connection, since there is no other way to tell the
// client.
func (x *Info) Fail(r *http.Request, err error) {
	answer := apierr.From(err)
	if answer.Status >= 500 && r.Context().Err() != nil {
		answer = apierr.From(apierr.ErrClientGone)
	}
	if answer.Status >= 500 {
		x.Fault = err
	}
	if x.status != 0 {
		panic(http.ErrAbortHandler)
	}
	answer.Write(x)
}

// Handle returns a handler that calls serve. If serve returns an error, the handler answers with it.
func Handle(serve func(w http.ResponseWriter, r *http.Request) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := serve(w, r); err != nil {
			Of(w).Fail(r, err)
		}
	})
}

// KnownMethod returns the request's method, or "other" for an unusual one, so that clients can't add any number of
// values to metrics and logs.
func KnownMethod(r *http.Request) string {
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodPut, http.MethodPost, http.MethodPatch, http.MethodDelete:
		return r.Method
	}
	return "other"
}

// MaxValues is how many values a header or a form may have. Each takes memory while the request waits.
const MaxValues = 100

// CountValues counts the values of a header or a form.
func CountValues(fields map[string][]string) (n int) {
	for _, values := range fields {
		n += len(values)
	}
	return n
}

// IsToken reports whether s has 1 to limit letters, digits, - and _.
func IsToken(s string, limit int) bool {
	if s == "" || len(s) > limit {
		return false
	}
	for _, c := range []byte(s) {
		if !('a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-' || c == '_') {
			return false
		}
	}
	return true
}

// EncodeJSON returns JSON with < and & as they are. Escaped, an annotation could take six times its size.
func EncodeJSON(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	err := enc.Encode(v)
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), err
}

// WriteJSON answers 200 with v. For a large answer it may return the errors of Info.Hold, before it has written
// anything.
func WriteJSON(w http.ResponseWriter, v any) error {
	body, err := EncodeJSON(v)
	if err != nil {
		return fmt.Errorf("encode the answer: %w", err)
	}
	if x, ok := w.(*Info); ok {
		memory, err := x.Hold(cap(body))
		if err != nil {
			return err
		}
		defer memory.Release()
	}
	return WriteBody(w, "application/json", body)
}

// WriteBody answers 200 with body.
func WriteBody(w http.ResponseWriter, mediaType string, body []byte) error {
	h := w.Header()
	h.Set("Content-Type", mediaType)
	h.Set("Content-Length", strconv.Itoa(len(body)))
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(http.StatusOK)
	_, err := w.Write(body)
	return err
}

// Warn adds a Warning header to the answer. The pier command prints its text.
func (x *Info) Warn(text string) { x.Header().Add("Warning", "299 - "+strconv.QuoteToASCII(text)) }

package apierr

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"time"
)

// The error codes of the distribution spec, and a few that Pier adds.
const (
	BlobUnknown         = "BLOB_UNKNOWN"
	UploadInvalid       = "BLOB_UPLOAD_INVALID"
	UploadUnknown       = "BLOB_UPLOAD_UNKNOWN"
	Conflict            = "CONFLICT"
	Denied              = "DENIED"
	DigestInvalid       = "DIGEST_INVALID"
	Invalid             = "INVALID"
	ManifestBlobUnknown = "MANIFEST_BLOB_UNKNOWN"
	ManifestInvalid     = "MANIFEST_INVALID"
	ManifestUnknown     = "MANIFEST_UNKNOWN"
	NameInvalid         = "NAME_INVALID"
	NameUnknown         = "NAME_UNKNOWN"
	PageInvalid         = "PAGINATION_NUMBER_INVALID"
	PreconditionFailed  = "PRECONDITION_FAILED"
	RangeInvalid        = "RANGE_INVALID"
	SizeInvalid         = "SIZE_INVALID"
	TagInvalid          = "TAG_INVALID"
	TooManyRequests     = "TOOMANYREQUESTS"
	Unauthorized        = "UNAUTHORIZED"
	Unavailable         = "UNAVAILABLE"
	Unknown             = "UNKNOWN"
	Unsupported         = "UNSUPPORTED"
)

// Error is an error with the answer that the client gets.
type Error struct {
	Status     int
	Code       string
	Message    string
	Detail     any
	RetryAfter time.Duration // sent if above zero
	Challenge  string        // the WWW-Authenticate header of a 401
}

// New returns an Error with a formatted message.
func New(status int, code, format string, args ...any) *Error {
	return &Error{Status: status, Code: code, Message: fmt.Sprintf(format, args...)}
}

func (e *Error) Error() string { return fmt.Sprintf("%d %s: %s", e.Status, e.Code, e.Message) }

// BodyError is a failure to read a request's body, which is the client's fault.
type BodyError struct{ Err error }

func (e *BodyError) Error() string { return "read the request's body: " + e.Err.Error() }

// Unwrap returns the cause.
func (e *BodyError) Unwrap() error { return e.Err }

// Body is the error format of the distribution spec.
type Body struct {
	Errors []Entry `json:"errors"`
}

// Entry is one error of a Body.
type Entry struct {
	Code    string `json:"code"`
	Message string `json:"message"`
	Detail  any    `json:"detail,omitempty"`
}

// Write sends the answer. It drops headers that describe content, since none follows.
func (e *Error) Write(w http.ResponseWriter) {
	h := w.Header()
	for _, name := range []string{"ETag", "Cache-Control", "Accept-Ranges", "Docker-Content-Digest"} {
		h.Del(name)
	}
	body, _ := json.Marshal(Body{Errors: []Entry{{Code: e.Code, Message: e.Message, Detail: e.Detail}}})
	h.Set("Content-Type", "application/json")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Content-Length", strconv.Itoa(len(body)))
	if e.Challenge != "" {
		h.Set("WWW-Authenticate", e.Challenge)
	}
	if e.RetryAfter > 0 {
		h.Set("Retry-After", strconv.Itoa(int(max((e.RetryAfter+time.Second-1)/time.Second, 1))))
	}
	w.WriteHeader(e.Status)
	_, _ = w.Write(body)
}

// OneLine returns Printable of the first 200 bytes of s. The result is safe in a log line and in a quoted header.
func OneLine(s string) string { return Printable(s[:min(len(s), 200)]) }

// Printable replaces " by ', and backslashes and all bytes that aren't printable ASCII by spaces.
func Printable(s string) string {
	out := []byte(s)
	for i, c := range out {
		switch {
		case c == '"':
			out[i] = '\''
		case c < ' ' || c > '~' || c == '\\':
			out[i] = ' '
		}
	}
	return string(out)
}

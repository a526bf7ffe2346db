package apierr

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"time"
)

// These are the error codes of the OCI distribution spec, and a few that Pier adds.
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

// Error is an error that describes the HTTP response to send for it.
type Error struct {
	Status     int           // the HTTP status code
	Code       string        // an OCI error code, such as BlobUnknown
	Message    string        // the text that clients show to their users
	Detail     any           // optional structured data, which is sent as JSON
	RetryAfter time.Duration // the Retry-After header, which is sent only if positive
	Challenge  string        // the WWW-Authenticate header, for status 401
}

// New returns an Error with the given HTTP status and OCI error code. It formats the message as fmt.Sprintf does.
func New(status int, code, format string, args ...any) *Error {
	return &Error{Status: status, Code: code, Message: fmt.Sprintf(format, args...)}
}

// Error returns the status, the code and the message in one string.
func (e *Error) Error() string { return fmt.Sprintf("%d %s: %s", e.Status, e.Code, e.Message) }

// IsFault reports whether the registry has failed, as opposed to refusing a request on purpose. The status alone
// doesn't tell, because some faults get status 408 so that Docker shows their message.
func (e *Error) IsFault() bool { return e.Status >= 500 || e.Code == Unavailable }

// BodyError wraps an error from reading a request body. The From function treats such an error as the client's fault,
// and maps it to a 4xx status.
type BodyError struct{ Err error }

func (e *BodyError) Error() string { return "read the request's body: " + e.Err.Error() }

// Unwrap returns the cause.
func (e *BodyError) Unwrap() error { return e.Err }

// Body is the JSON body of an error response, as the OCI distribution spec defines it.
type Body struct {
	Errors []Entry `json:"errors"`
}

// Entry is one error of a Body.
type Entry struct {
	Code    string `json:"code"`
	Message string `json:"message"`
	Detail  any    `json:"detail,omitempty"`
}

// Write sends the error as a JSON response. It first removes headers such as ETag, which the handler may already have
// set for a successful response.
func (e *Error) Write(w http.ResponseWriter) {
	header := w.Header()
	for _, name := range []string{"ETag", "Cache-Control", "Accept-Ranges", "Docker-Content-Digest"} {
		header.Del(name)
	}

	entry := Entry{Code: e.Code, Message: e.Message, Detail: e.Detail}
	body, _ := json.Marshal(Body{Errors: []Entry{entry}})

	header.Set("Content-Type", "application/json")
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Content-Length", strconv.Itoa(len(body)))
	if e.Challenge != "" {
		header.Set("WWW-Authenticate", e.Challenge)
	}
	if e.RetryAfter > 0 {
		secondsRoundedUp := max((e.RetryAfter+time.Second-1)/time.Second, 1)
		header.Set("Retry-After", strconv.Itoa(int(secondsRoundedUp)))
	}

	w.WriteHeader(e.Status)
	_, _ = w.Write(body)
}

// OneLine truncates untrusted text to 200 bytes and sanitizes it with Printable. The result is safe to use in a log
// line or a quoted header value.
func OneLine(s string) string { return Printable(s[:min(len(s), 200)]) }

// Printable sanitizes untrusted text. It replaces double quotes with single quotes, and replaces backslashes and all
// bytes that aren't printable ASCII with spaces.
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

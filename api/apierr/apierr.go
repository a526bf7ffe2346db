package apierr

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"pier/internal/display"
)

// These are the error codes of the OCI distribution spec, and a few that Pier adds. Scripts depend on them, so none may
// be renamed. Their comments are published in the OpenAPI document.
const (
	// Ambiguous means that several nodes have the name. Use an ID instead.
	Ambiguous = "AMBIGUOUS"
	// BlobUnknown means that the blob doesn't exist.
	BlobUnknown = "BLOB_UNKNOWN"
	// UploadInvalid means that the request's body couldn't be read, or that an upload was lost.
	UploadInvalid = "BLOB_UPLOAD_INVALID"
	// UploadUnknown means that the upload doesn't exist.
	UploadUnknown = "BLOB_UPLOAD_UNKNOWN"
	// Conflict means that the current state doesn't allow the change, for example because the name is taken.
	Conflict = "CONFLICT"
	// Denied means that the caller lacks a permission, or that the policy rule in `detail.rule` forbids the request.
	Denied = "DENIED"
	// DigestInvalid means that a digest is malformed, or doesn't match its content.
	DigestInvalid = "DIGEST_INVALID"
	// Invalid means that a field or a parameter is unknown, missing or wrong.
	Invalid = "INVALID"
	// ManifestBlobUnknown means that a manifest references content that the repository lacks.
	ManifestBlobUnknown = "MANIFEST_BLOB_UNKNOWN"
	// ManifestInvalid means that a manifest is malformed or too large.
	ManifestInvalid = "MANIFEST_INVALID"
	// ManifestUnknown means that the tag or the image doesn't exist.
	ManifestUnknown = "MANIFEST_UNKNOWN"
	// NameInvalid means that a repository's name is malformed.
	NameInvalid = "NAME_INVALID"
	// NameUnknown means that the repository, account, policy or other named object doesn't exist.
	NameUnknown = "NAME_UNKNOWN"
	// NodeUnknown means that the cluster has no such node.
	NodeUnknown = "NODE_UNKNOWN"
	// NotIssued means that the ACME server hasn't issued a certificate.
	NotIssued = "NOT_ISSUED"
	// NotJoined means that the node couldn't join the other cluster.
	NotJoined = "NOT_JOINED"
	// PageInvalid means that a page size is malformed.
	PageInvalid = "PAGINATION_NUMBER_INVALID"
	// PreconditionFailed means that a tag doesn't match the If-Match or If-None-Match header of a push.
	PreconditionFailed = "PRECONDITION_FAILED"
	// RangeInvalid means that a range of bytes doesn't fit the blob or the upload.
	RangeInvalid = "RANGE_INVALID"
	// SizeInvalid means that content doesn't have its declared size.
	SizeInvalid = "SIZE_INVALID"
	// TagInvalid means that a tag is malformed, or that the request has too many tags.
	TagInvalid = "TAG_INVALID"
	// TokenInvalid means that an invite is malformed, expired or used.
	TokenInvalid = "TOKEN_INVALID"
	// TooManyRequests means that the caller must slow down. Repeat the request later.
	TooManyRequests = "TOOMANYREQUESTS"
	// Unauthorized means that the credentials are missing or wrong.
	Unauthorized = "UNAUTHORIZED"
	// Unavailable means that the node or the cluster can't serve the request now. Repeat it later, or on another node.
	Unavailable = "UNAVAILABLE"
	// Unknown means an internal error. The node's log has the details under the response's `X-Request-Id`.
	Unknown = "UNKNOWN"
	// Unsupported means that the call doesn't exist, doesn't apply to this object, or is too large.
	Unsupported = "UNSUPPORTED"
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
	// Code says what kind of error it is. The reference lists the meaning of each code.
	Code string `json:"code"`
	// Message explains the error to people. Its wording may change.
	Message string `json:"message"`
	// Detail is an object that some errors have. Its field `rule` names the policy rule that has refused the request:
	// `immutable`, `quota`, `signers` or `scanned-tags`. `awaits_scan` is true if the request may succeed after the next
	// scan. `setting` names a refused setting of an upstream or a webhook. `no_quorum` is true if the request has failed
	// because the node reaches no majority of its cluster.
	Detail any `json:"detail,omitempty"`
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

// OneLine makes untrusted text safe for a log line or a message, and truncates it to 200 bytes.
func OneLine(s string) string { return Excerpt(s, 200) }

// Excerpt is like OneLine, with another limit in bytes.
func Excerpt(s string, limit int) string {
	// The first cut bounds the work. The second is for invalid bytes, whose replacements are longer.
	return display.Truncate(display.Line(display.Truncate(s, limit)), limit)
}

// Printable makes untrusted text safe for a quoted header value, and is only for that use, because it destroys other
// scripts. It replaces double quotes with single quotes, and backslashes and all bytes that aren't printable ASCII with
// spaces.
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

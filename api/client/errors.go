package client

import (
	"crypto/tls"
	"errors"
	"io/fs"
	"net/http"
	"slices"
	"strings"

	"pier/internal/model"
)

// These codes extend those of the API to the failures that only a client can tell. Scripts depend on them, so none may
// be renamed.
const (
	CodeNoQuorum    = "NO_QUORUM"   // The node reaches no majority of its cluster.
	CodeUnreachable = "UNREACHABLE" // No complete response has arrived.
	CodeUntrusted   = "UNTRUSTED"   // This machine refuses the server's certificate.
	CodeFailed      = "FAILED"      // Anything else has gone wrong, such as reading a local file.
)

// ErrUnreachable matches the error of a request that has got no complete response.
var ErrUnreachable = errors.New("the node can't be reached")

// unreachableError makes an error match ErrUnreachable without changing its message.
type unreachableError struct{ error }

func (e unreachableError) Unwrap() []error { return []error{e.error, ErrUnreachable} }

// Unreachable marks err as the failure of a connection, so that it matches ErrUnreachable.
func Unreachable(err error) error { return unreachableError{err} }

// CodeOf returns the stable code for an error: the code in the node's response, or else one of the constants above.
func CodeOf(err error) string {
	refusal, isResponse := errors.AsType[*Error](err)
	_, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err)

	switch {
	case errors.Is(err, model.ErrNoQuorum):
		return CodeNoQuorum
	case isResponse:
		return refusal.Code
	case !errors.Is(err, ErrUnreachable):
		return CodeFailed
	case isUntrusted:
		return CodeUntrusted
	case errors.Is(err, fs.ErrPermission):
		return "DENIED"
	default:
		return CodeUnreachable
	}
}

// codeOfStatus returns the code for a response that isn't in the API's format, such as a proxy's error page. A status
// such as 404 gets no specific code, because it doesn't prove that the registry lacks anything.
func codeOfStatus(status int) string {
	switch status {
	case http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return "UNAVAILABLE"
	default:
		return "UNKNOWN"
	}
}

// quorumMessages begin the messages with which a node reports the lack of a quorum. A warning has no other sign of it.
var quorumMessages = []string{
	"this node reaches no majority of the cluster",
	"no quorum answered in time",
	"no leader committed the change",
	"this node is not the leader",
	"leadership was not transferred: this node is not the leader, and doesn't know",
	"the cluster has not recorded this node's start yet",
	"the first login of this user must be recorded",
}

// IsQuorumWarning reports whether the text of a Warning header says that the node has responded without a quorum.
func IsQuorumWarning(text string) bool {
	reason, isStale := strings.CutPrefix(text, model.StaleWarning)
	begins := func(start string) bool { return strings.HasPrefix(reason, start) }
	return isStale && slices.ContainsFunc(quorumMessages, begins)
}

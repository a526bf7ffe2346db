package remote

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"pier/internal/display"
	"pier/internal/model"
)

// ErrNotFound means that the registry responded with 404.
var ErrNotFound = errors.New("not found in the upstream registry")

// ErrReferrersUnknown means that a list of referrers may be incomplete, because the registry failed to deliver it. The
// error that wraps it also wraps the *Error with the reason, so test for ErrReferrersUnknown first. It says nothing
// about whether the registry can deliver images.
var ErrReferrersUnknown = errors.New("the referrers can't be listed")

// ErrReferrersUnsupported means that a repository seems to have no referrers API. A proxy that is restarting can give
// the same response, so one such error doesn't prove that a manifest has no referrers.
var ErrReferrersUnsupported = errors.New("the registry has no referrers API")

// ErrReferrersRefused means that the referrers API denies access or redirects to something else, and that the manifest
// has no fallback tag. Such a registry probably has no referrers API, and trying again won't help.
var ErrReferrersRefused = errors.New("the registry refuses to list referrers")

// Error explains why a registry gave no usable response. It matches model.ErrUnavailable, and its text is safe to show
// to clients. Nodes send it to each other as JSON.
type Error struct {
	// Upstream is the name of the registry.
	Upstream string `json:"upstream"`
	// Status is the HTTP status of the registry's response, or 0 if the failure had another cause.
	Status int    `json:"status,omitempty"`
	Reason string `json:"reason"`
	// Denial is the registry's own explanation, if it works but refuses this content with 403 or 412. Reason
	// includes it.
	Denial string `json:"denial,omitempty"`
	// RetryAfter is how long clients should wait before they try again.
	RetryAfter time.Duration `json:"retryAfter"`
	// Outage is set if the failure is likely to pass, and to affect the repository's other images until then.
	Outage bool `json:"-"`
	// WholeRegistry is set in addition to Outage if further requests have shown that the registry as a whole is failing.
	WholeRegistry bool `json:"-"`

	// remark is the end of Reason that stays behind the registry's explanation.
	remark string
}

// Error names the registry and the reason for its failure.
func (e *Error) Error() string {
	return fmt.Sprintf("the upstream %s fails: %s", e.Upstream, e.Reason)
}

// Unwrap returns a *model.UnavailableError, which the API turns into a 503 response with a Retry-After header.
func (e *Error) Unwrap() error {
	return &model.UnavailableError{Reason: e.Error(), RetryAfter: e.RetryAfter}
}

// IsRateLimit reports whether the registry responded with 429 Too Many Requests.
func (e *Error) IsRateLimit() bool {
	return e.Status == http.StatusTooManyRequests
}

// IsOutage reports whether err is or wraps an *Error with Outage set. A failure to list referrers doesn't count.
func IsOutage(err error) bool {
	failure, ok := errors.AsType[*Error](err)
	return ok && failure.Outage && !errors.Is(err, ErrReferrersUnknown)
}

// IsRefusal reports whether a working registry has refused one request with a 4xx status, such as 403. Rate limits and
// timeouts don't count.
func IsRefusal(err error) bool {
	failure, ok := errors.AsType[*Error](err)
	if !ok || failure.Outage || failure.IsRateLimit() {
		return false
	}
	return failure.Status/100 == 4 && failure.Status != http.StatusRequestTimeout
}

// IsUnsupported reports whether the error from a list request means that the registry doesn't offer that list, at least
// not with these credentials.
func IsUnsupported(err error) bool {
	if failure, ok := errors.AsType[*Error](err); ok {
		return failure.Status/100 == 4 && !failure.Outage
	}
	return errors.Is(err, ErrNotFound)
}

// invalidContent is the error for a single unusable response. It never counts as an outage.
type invalidContent string

func (e invalidContent) Error() string { return string(e) }

func isDenial(status int) bool {
	return status == http.StatusUnauthorized || status == http.StatusForbidden
}

// statusOf returns the HTTP status that an error from oras-go stands for, or 0 if there is none.
func statusOf(err error) int {
	if response, ok := errors.AsType[*errcode.ErrorResponse](err); ok {
		return response.StatusCode
	}

	switch {
	case errors.Is(err, errdef.ErrNotFound):
		return http.StatusNotFound
	case errors.Is(err, auth.ErrBasicCredentialNotFound):
		return http.StatusUnauthorized
	}
	return 0
}

// urlQuery matches the query of a URL. After a redirect, the query can contain a signature that works like a password.
var urlQuery = regexp.MustCompile(`\?[^\s"]*`)

// Describe summarizes an error for Error.Reason: in at most 300 characters, without URL queries or control characters.
func Describe(err error) string {
	if status := statusOf(err); status != 0 {
		return strings.TrimSpace(fmt.Sprintf("the registry answers %d %s", status, http.StatusText(status)))
	}

	if failure, ok := errors.AsType[helperError](err); ok {
		err = failure
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err
	}
	if connection, ok := errors.AsType[*net.OpError](err); ok {
		err = connection.Err
	}

	text := urlQuery.ReplaceAllString(err.Error(), "")
	return printable(strings.TrimPrefix(text, "connect: "))
}

func printable(text string) string {
	return fmt.Sprintf("%.300s", display.Line(text))
}

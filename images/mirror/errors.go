package mirror

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"
	"unicode"

	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/auth"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"pier/fsm"
	"pier/internal/model"
)

var (
	// ErrUnknown says that no upstream has the name.
	ErrUnknown = errors.New("no such upstream; `pier upstream ls` lists them")
	// ErrNotWaiting says that a tag has no move that waits.
	ErrNotWaiting = errors.New("this tag has no waiting move; `pier upstream ls NAME` lists them")

	errNotFound = errors.New("the upstream doesn't have it")
)

// Error says why an upstream gave no usable answer. It matches model.ErrUnavailable. Clients may read its text.
type Error struct {
	Upstream   string        `json:"upstream"`
	Status     int           `json:"status,omitempty"` // of the upstream's answer, or 0
	Reason     string        `json:"reason"`
	RetryAfter time.Duration `json:"retryAfter"`

	general bool // it concerns the whole upstream, not one image
}

func (e *Error) Error() string { return fmt.Sprintf("the upstream %s fails: %s", e.Upstream, e.Reason) }

// Unwrap returns the error that decides the answer to a client.
func (e *Error) Unwrap() error {
	return &model.UnavailableError{Reason: e.Error(), RetryAfter: e.RetryAfter}
}

// CopyError refuses a push to a repository that comes from an upstream.
type CopyError struct {
	Repo fsm.Repo
	Home string // see Copy.Home
}

func (e *CopyError) Error() string {
	if string(e.Repo) == e.Home {
		return fmt.Sprintf("%s is a copy from an upstream, and takes no pushes; use another name", e.Repo)
	}
	return fmt.Sprintf("%s is a copy of %s; push there, or use another name", e.Repo, e.Home)
}

// invalidContent describes an answer that can't be used. It says nothing about the upstream's other answers.
type invalidContent string

func (e invalidContent) Error() string { return string(e) }

// statusOf returns the HTTP status that an error of the library stands for, or 0.
func statusOf(err error) int {
	if answer, ok := errors.AsType[*errcode.ErrorResponse](err); ok {
		return answer.StatusCode
	}
	switch {
	case errors.Is(err, errdef.ErrNotFound):
		return http.StatusNotFound
	case errors.Is(err, auth.ErrBasicCredentialNotFound):
		return http.StatusUnauthorized
	}
	return 0
}

// query finds the queries of URLs. After a redirect they have signatures that work as passwords.
var query = regexp.MustCompile(`\?[^\s"]*`)

// reasonOf returns one short line about an error, without secrets and without control characters.
func reasonOf(err error) string {
	if status := statusOf(err); status != 0 {
		return strings.TrimSpace(fmt.Sprintf("it answers %d %s", status, http.StatusText(status)))
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err
	}
	if connection, ok := errors.AsType[*net.OpError](err); ok {
		err = connection.Err
	}
	text := strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, query.ReplaceAllString(err.Error(), ""))
	return fmt.Sprintf("%.300s", strings.TrimPrefix(text, "connect: "))
}

package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/model"
)

// These are the exit codes of unsuccessful commands.
const (
	ExitFailure     = 1
	ExitUsage       = 2
	ExitNo          = 3 // The command has answered a question, and the answer is negative.
	ExitNoQuorum    = 4
	ExitInterrupted = 130 // Shells report the same code for a process that Ctrl-C has killed.
)

// ExitError makes the process exit with a specific code. If err is nil, the command has already printed its result, and
// no error message follows.
type ExitError struct {
	Code int
	Err  error
}

// Error returns the message of the underlying error, which must not be nil.
func (e *ExitError) Error() string { return e.Err.Error() }

// UsageError returns an error for an invalid command line, which makes the process exit with ExitUsage.
func UsageError(format string, args ...any) error {
	return &ExitError{ExitUsage, fmt.Errorf(format, args...)}
}

// ExitStatus turns the result of a command into the exit code and the error to print, which may be nil.
func ExitStatus(ctx context.Context, err error) (int, error) {
	if err == nil {
		return 0, nil
	}

	if exit, ok := errors.AsType[*ExitError](err); ok {
		return exit.Code, exit.Err
	}

	// After an interrupt, the original error could wrongly suggest that the node didn't respond.
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return ExitInterrupted, errors.New("interrupted")
	}

	if errors.Is(err, model.ErrNoQuorum) {
		return ExitNoQuorum, err
	}

	return ExitFailure, err
}

// ExitUnless returns err if it isn't nil. Otherwise, if ok is false, it returns an error that makes the process exit
// with the given code without printing a message.
func ExitUnless(ok bool, code int, err error) error {
	if err != nil || ok {
		return err
	}
	return &ExitError{Code: code}
}

// OrInterrupted returns err, unless the user has interrupted the command. After an interrupt, the returned error reads
// "interrupted; " followed by the advice, and makes the process exit with ExitInterrupted.
func OrInterrupted(cmd *cobra.Command, err error, advice string) error {
	if cmd.Context().Err() != nil {
		return &ExitError{ExitInterrupted, errors.New("interrupted; " + advice)}
	}
	return err
}

// IsPermanent reports whether the node has rejected a request for a reason that retrying won't fix.
func IsPermanent(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	return ok && refusal.Status/100 == 4 && refusal.Status != http.StatusTooManyRequests && !refusal.NoQuorum
}

// IsVersionMismatch reports whether a node has refused a request because its version lacks the call or a field.
func IsVersionMismatch(err error) bool { return client.IsUnknownCall(err) || isUnknownField(err) }

// isUnknownField reports whether a node refused a request because of a field that its version doesn't have.
func isUnknownField(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	return ok && refusal.Status == http.StatusBadRequest && strings.Contains(refusal.Message, "unknown field")
}

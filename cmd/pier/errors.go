package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

// These are the exit codes of unsuccessful commands.
const (
	exitFailure     = 1
	exitUsage       = 2
	exitDegraded    = 3
	exitNoQuorum    = 4
	exitInterrupted = 130 // Shells report the same code for a process that Ctrl-C has killed.
)

// exitError makes the process exit with a specific code. If err is nil, the command has already printed its result, and
// no error message follows.
type exitError struct {
	code int
	err  error
}

// Error returns the message of the underlying error, which must not be nil.
func (e *exitError) Error() string { return e.err.Error() }

// usageError returns an error for an invalid command line, which makes the process exit with exitUsage.
func usageError(format string, args ...any) error {
	return &exitError{exitUsage, fmt.Errorf(format, args...)}
}

// exitStatus turns the result of a command into the exit code and the error to print, which may be nil.
func exitStatus(ctx context.Context, err error) (int, error) {
	if err == nil {
		return 0, nil
	}

	if exit, ok := errors.AsType[*exitError](err); ok {
		return exit.code, exit.err
	}

	// After an interrupt, the original error could wrongly suggest that the node didn't respond.
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return exitInterrupted, errors.New("interrupted")
	}

	return exitFailure, err
}

// exitUnless returns err if it isn't nil. Otherwise, if ok is false, it returns an error that makes the process exit
// with the given code without printing a message.
func exitUnless(ok bool, code int, err error) error {
	if err != nil || ok {
		return err
	}
	return &exitError{code: code}
}

// orInterrupted returns err, unless the user has interrupted the command. After an interrupt, the returned error reads
// "interrupted; " followed by the advice, and makes the process exit with exitInterrupted.
func orInterrupted(cmd *cobra.Command, err error, advice string) error {
	if cmd.Context().Err() != nil {
		return &exitError{exitInterrupted, errors.New("interrupted; " + advice)}
	}
	return err
}

// isPermanent reports whether the node has rejected a request for a reason that retrying won't fix.
func isPermanent(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	return ok && refusal.Status/100 == 4 && refusal.Status != http.StatusTooManyRequests
}

// isUnknownField reports whether a node refused a request because of a field that its version doesn't have.
func isUnknownField(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	return ok && refusal.Status == http.StatusBadRequest && strings.Contains(refusal.Message, "unknown field")
}

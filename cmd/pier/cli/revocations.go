package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/model"
	"pier/internal/wait"
)

// revocationNoticeDelay is how long a command waits for the nodes before it says so.
const revocationNoticeDelay = 2 * time.Second

// awaitRevocations wraps a command, so that it returns only once the access that it has taken away is gone on every
// node. The command waits once, however many changes it has made, and even if a later change has failed.
func (s *Session) awaitRevocations(runCommand RunFunc) RunFunc {
	return func(cmd *cobra.Command, args []string) error {
		err := runCommand(cmd, args)
		if !s.revocationPending.Swap(false) {
			return err
		}

		if waitErr := s.waitForAllNodes(s.Context()); waitErr != nil {
			return OrInterrupted(cmd, errors.Join(err, waitErr),
				fmt.Sprintf("the changes are stored, but may take %s to hold on every node", model.LeaseTime))
		}
		return err
	}
}

// NoteRevocation makes the command wait for all nodes at its end, even if none of its calls takes access away.
func (s *Session) NoteRevocation() { s.revocationPending.Store(true) }

// waitForAllNodes waits until the acknowledged changes hold on every node. It fails only if ctx is canceled.
func (s *Session) waitForAllNodes(ctx context.Context) error {
	began := time.Now()

	result := make(chan error, 1)
	go func() { result <- client.AwaitRevocations.Run(ctx, s.Client(), client.None{}) }()

	var err error
	select {
	case err = <-result:
	case <-time.After(revocationNoticeDelay):
		fmt.Fprintf(s.Cmd.ErrOrStderr(), "waiting up to %s for the nodes that haven't confirmed the change\n",
			model.LeaseTime)
		err = <-result
	}

	// A node of version 1.0.0-rc.1 lacks the call, and has no leases to wait for.
	if err == nil || ctx.Err() != nil || client.StatusOf(err) == http.StatusNotFound {
		return ctx.Err()
	}

	// The leases end by themselves, so only the names of the exempt nodes are lost.
	s.Warn(fmt.Sprintf("can't ask which nodes have the change (%v); after %s, it holds on all nodes except those that "+
		"serve a stale state or run an earlier version of Pier", err, model.LeaseTime))
	return wait.Sleep(ctx, model.LeaseTime-time.Since(began))
}

// Package health implements `pier health`, which probes a node.
package health

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/internal/model"
)

// New returns the `pier health` command.
func New() *cobra.Command {
	s := &cli.Session{}
	var push bool

	cmd := &cobra.Command{
		Use:   "health",
		Short: "Check whether a node can serve pulls",
		Long: "With --push, the node must also accept pushes.\n\n" +
			"The exit code is 0 if the node is ready, and 1 if it isn't or doesn't respond. Unlike other checks,\n" +
			"this one never exits with 3 or 4, because Docker's HEALTHCHECK defines only 0 and 1.",
		Example: "  pier health\n  pier health --push --data-dir /data",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return checkHealth(s, push)
		},
	}
	s.AddFlags(cmd)
	cmd.Flags().BoolVar(&push, "push", false, "also check that the node accepts pushes")

	return cmd
}

// readiness is the JSON of `pier health`.
type readiness struct {
	Ready bool `json:"ready"`
}

func checkHealth(s *cli.Session, push bool) error {
	ctx, cancel := context.WithTimeout(s.Context(), 5*time.Second)
	defer cancel()

	err := s.Client().Health(ctx, push)
	if errors.Is(err, model.ErrNoQuorum) {
		return &cli.ExitError{Code: cli.ExitFailure, Err: err}
	}
	if err != nil {
		return err
	}

	return s.Show(readiness{Ready: true}, "ready")
}

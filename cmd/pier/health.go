package main

import (
	"context"
	"time"

	"github.com/spf13/cobra"
)

func newHealth() *cobra.Command {
	o := &controlOptions{}
	var push bool

	cmd := &cobra.Command{
		Use:   "health",
		Short: "Check whether a node can serve pulls",
		Long: "With --push, the node must also accept pushes.\n\n" +
			"The exit code is 0 if the node is ready, and 1 if not.",
		Example: "  pier health\n  pier health --push --data-dir /data",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return o.checkHealth(cmd, push)
		},
	}
	o.addFlags(cmd)
	cmd.Flags().BoolVar(&push, "push", false, "also check that the node accepts pushes")

	return cmd
}

func (o *controlOptions) checkHealth(cmd *cobra.Command, push bool) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), 5*time.Second)
	defer cancel()

	if err := o.client().Health(ctx, push); err != nil {
		return err
	}

	return o.show(cmd, map[string]bool{"ready": true}, "ready")
}

package main

import (
	"io"

	"github.com/spf13/cobra"

	"pier/cmd/pier/doctor"
)

func newFsck() *cobra.Command {
	o := &output{}
	var dir string

	cmd := &cobra.Command{
		Use:   "fsck",
		Short: "Check the files of a stopped node",
		Long: "It reads the node's identity, log, state and layers. Damaged layers go to quarantine/, so that the node\n" +
			"copies them again when it starts.\n\n" +
			"Exit code: 0 no problem (but maybe warnings), 3 a problem.",
		Example: "  pier fsck --data-dir /var/lib/pier",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runFsck(cmd, o, resolveDataDir(cmd, dir))
		},
	}
	o.addFlags(cmd)
	addDataDir(cmd, &dir, "the node's data directory")

	return cmd
}

func runFsck(cmd *cobra.Command, o *output, dir string) error {
	findings, err := doctor.Fsck(cmd.Context(), dir)
	if err != nil {
		return err
	}

	err = o.print(cmd, findings, func(w io.Writer) { printFindings(w, findings, true) })
	return exitUnless(!hasProblem(findings), exitDegraded, err)
}

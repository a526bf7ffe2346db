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
		Long: "The command verifies the node's identity, Raft log, state and layers. It moves damaged layers to\n" +
			"quarantine/, so that the node fetches new replicas when it starts.\n\n" +
			"The exit code is 0 if there are no problems or only warnings, and 3 if there is a problem.",
		Example: "  pier fsck --data-dir /var/lib/pier",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runFsck(o, resolveDataDir(cmd, dir))
		},
	}
	o.addFlags(cmd)
	addDataDir(cmd, &dir, "the node's data directory")

	return cmd
}

func runFsck(o *output, dir string) error {
	bar := newProgress(o.cmd)
	findings, err := doctor.Fsck(o.Context(), dir, bar.update)
	bar.clear()
	if err != nil {
		return err
	}

	err = o.print(findings, func(w io.Writer) { printFindings(w, findings, true) })
	return exitUnless(!hasProblem(findings), exitDegraded, err)
}

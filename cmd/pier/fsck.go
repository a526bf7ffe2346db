package main

import (
	"io"

	"github.com/spf13/cobra"

	"pier/cmd/pier/doctor"
)

func newFsck() *cobra.Command {
	o, dir := &output{}, ""
	cmd := &cobra.Command{
		Use: "fsck", Short: "Check the files of a stopped node", Args: cobra.NoArgs,
		Long: "It reads the node's identity, log, state and layers. Damaged layers go to quarantine/, so that the node\n" +
			"copies them again when it starts.\n\n" +
			"Exit code: 0 no problem (but maybe warnings), 3 a problem.",
		Example: "  pier fsck --data-dir /var/lib/pier",
		RunE: func(cmd *cobra.Command, _ []string) error {
			found, err := doctor.Fsck(cmd.Context(), resolveDataDir(cmd, dir))
			if err != nil {
				return err
			}
			err = o.print(cmd, found, func(w io.Writer) { printFindings(w, found, true) })
			return exitUnless(!hasProblem(found), exitDegraded, err)
		},
	}
	o.addFlags(cmd)
	addDataDir(cmd, &dir, "the node's data directory")
	return cmd
}

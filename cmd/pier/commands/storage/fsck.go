package storage

import (
	"io"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/doctor"
)

// newFsck returns the `pier storage fsck` command.
func newFsck() *cobra.Command {
	o := &cli.Output{}
	var dir string

	cmd := &cobra.Command{
		Use:   "fsck",
		Short: "Check the files of a stopped node",
		Long: "The command verifies the node's identity, Raft log, state and layers. It moves damaged layers to\n" +
			"quarantine/, so that the node fetches new replicas when it starts.\n\n" +
			"The exit code is 0 if there are no problems or only warnings, and 3 if there is a problem.",
		Example: "  pier storage fsck --data-dir /var/lib/pier",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runFsck(o, cli.ResolveDataDir(cmd, dir))
		},
	}
	o.AddFlags(cmd)
	cli.AddDataDir(cmd, &dir, "the node's data directory")

	return cmd
}

func runFsck(o *cli.Output, dir string) error {
	bar := cli.NewProgress(o.Cmd)
	findings, err := doctor.Fsck(o.Context(), dir, bar.Update)
	bar.Clear()
	if err != nil {
		return err
	}

	err = o.Print(findings, func(w io.Writer) { cli.PrintFindings(w, findings, true) })
	return cli.ExitUnless(!cli.HasProblem(findings), cli.ExitNo, err)
}

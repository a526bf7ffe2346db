// Package doctor implements `pier doctor`, which looks for problems and suggests remedies.
package doctor

import (
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/doctor"
)

// New returns the `pier doctor` command.
func New() *cobra.Command {
	s := &cli.Session{}
	var all bool

	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Find problems on all nodes and show how to fix them",
		Long: "The command checks certificates, access control, files, disks, blobs, clocks and versions on all\n" +
			"nodes.\n\n" +
			"The exit code is 0 if there are no problems or only warnings, 3 if there is a problem, and 1 if the\n" +
			"node doesn't respond.",
		Example: "  pier doctor\n  pier doctor --all --data-dir /var/lib/pier\n  pier doctor -o json",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return diagnose(s, all)
		},
	}
	s.AddFlags(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "also show the checks that passed, as -o json always does")

	return cmd
}

func diagnose(s *cli.Session, all bool) error {
	// A node that has left its cluster serves no API, so the findings must come from its data directory.
	if findings := doctor.Left(s.DataDir); s.Server == "" && findings != nil {
		if err := s.Print(findings, func(w io.Writer) { cli.PrintFindings(w, findings, all) }); err != nil {
			return err
		}
		return &cli.ExitError{Code: cli.ExitNo}
	}

	findings, err := cli.CallAndPrint(s, client.Diagnose, client.None{}, func(w io.Writer, findings []client.Finding) {
		cli.PrintFindings(w, findings, all)
	})
	return cli.ExitUnless(!cli.HasProblem(findings), cli.ExitNo, err)
}

// Package doctor implements `pier doctor`, which looks for problems and suggests remedies.
package doctor

import (
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/clientcheck"
	"pier/cmd/pier/doctor"
)

// New returns the `pier doctor` command.
func New() *cobra.Command {
	s := &cli.Session{}
	var all bool
	var image string
	var imageCheck clientcheck.Options

	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Find problems on all nodes and show how to fix them",
		Long: "The command checks certificates, access control, files, disks, blobs, clocks and versions on all\n" +
			"nodes.\n\n" +
			"The exit code is 0 if there are no problems or only warnings, 3 if there is a problem, such as a lost\n" +
			"quorum, and 1 if the node doesn't respond.\n\n" +
			"With --image, the command instead checks the way from this machine to the registry, as Docker would\n" +
			"use it. It logs in, uploads 2 MiB, cancels that upload, and pulls the image. It stores nothing, and\n" +
			"needs only an account that may push to the image's repository. With one that may only pull, it skips\n" +
			"the upload. The exit code is 3 if a step fails, even if the registry doesn't respond.",
		Example: "  pier doctor\n  pier doctor --all --data-dir /var/lib/pier\n  pier doctor -o json\n" +
			"  pier doctor --image registry.lan:5000/team/app:1.2",
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if image != "" {
				return checkImage(s, imageCheck)
			}
			return diagnose(s, all)
		},
	}
	s.AddFlags(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "also show the checks that passed, as -o json always does")
	cmd.Flags().StringVar(&image, "image", "", "check the way from this machine instead, with the image REPOSITORY:TAG")

	prepareForNode := cmd.PersistentPreRunE
	cmd.PersistentPreRunE = func(cmd *cobra.Command, args []string) (err error) {
		if image == "" {
			return prepareForNode(cmd, args)
		}

		imageCheck, err = prepareImageCheck(s, cmd, image)
		return err
	}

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

	findings, err := s.CallAndPrint(client.Diagnose, client.None{}, func(w io.Writer, findings []client.Finding) {
		cli.PrintFindings(w, findings, all)
	})
	return cli.ExitUnless(!cli.HasProblem(findings), cli.ExitNo, err)
}

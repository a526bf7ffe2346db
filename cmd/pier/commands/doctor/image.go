package doctor

import (
	"cmp"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/clientcheck"
	"pier/internal/oci"
)

// prepareImageCheck selects the server, and returns what to check there.
func prepareImageCheck(s *cli.Session, cmd *cobra.Command, name string) (clientcheck.Options, error) {
	image, err := s.PrepareAsClient(cmd, name)
	if err != nil {
		return clientcheck.Options{}, err
	}

	if !isValid(image) {
		return clientcheck.Options{}, cli.UsageError(
			"--image %q: want REPOSITORY:TAG or REPOSITORY@DIGEST, such as team/app:1.2", name)
	}

	return clientcheck.Options{
		Server:     s.Server,
		Repository: image.Repo,
		Reference:  cmp.Or(image.Digest, image.Tag),
		Login:      s.ClientLogin(),
	}, nil
}

func isValid(image cli.Image) bool {
	_, repoErr := oci.ParseRepo(image.Repo)
	_, tagErr := oci.ParseTag(image.Tag)
	_, digestErr := oci.ParseDigest(image.Digest)

	if image.Digest != "" {
		return repoErr == nil && digestErr == nil
	}
	return repoErr == nil && tagErr == nil
}

func checkImage(s *cli.Session, options clientcheck.Options) error {
	report, err := clientcheck.Run(s.Context(), options)
	if err != nil {
		return err
	}

	err = s.Print(report, func(w io.Writer) { printReport(w, report) })
	return cli.ExitUnless(report.OK, cli.ExitNo, err)
}

// printReport prints plain lines instead of a table, because a terminal's width must not shorten a cause.
func printReport(w io.Writer, report clientcheck.Report) {
	printLine := func(name, status, text string) { fmt.Fprintf(w, "%-8s %-8s %s\n", name, status, cli.CleanLine(text)) }

	for _, step := range report.Steps {
		printLine(step.Name, step.Status, step.Message)
		if step.Cause != "" {
			printLine("", "", "likely cause: "+step.Cause)
		}
		for _, warning := range step.Warnings {
			printLine("", "", "warning: "+warning)
		}
	}
}

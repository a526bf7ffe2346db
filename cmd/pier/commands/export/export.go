// Package export implements `pier export`, which writes images to a file.
package export

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/images/transfer"
	"pier/internal/model"
	"pier/internal/pattern"
)

// New returns the `pier export` command.
func New() *cobra.Command {
	s := &cli.Session{}
	var export transfer.ExportOptions
	var digestsFile string

	cmd := &cobra.Command{
		Use:   "export FILE PATTERN...",
		Short: "Export images to a bundle file for an air-gapped site",
		Long: "A PATTERN selects repositories or tags, such as 'factory/**' or 'factory/app:v*'. Signatures and\n" +
			"other referrers are included. The bundle is a tar archive of an OCI image layout, which\n" +
			"`pier import` can read. Untagged images are included only if you name them as REPOSITORY@DIGEST.\n\n" +
			"With --since, the bundle is incremental: it contains only what has changed since an earlier bundle.\n" +
			"Import such bundles in the order in which you exported them.\n\n" +
			"If an image can't be read, it is left out and the exit code is 1, or 4 if a lost quorum is the cause.",
		Example: "  pier export monday.tar 'factory/**'\n  pier export tuesday.tar 'factory/**' --since monday.tar",
		Args:    cobra.MinimumNArgs(2),
		RunE: func(_ *cobra.Command, args []string) error {
			digests, err := cli.ReadDigests(digestsFile, "")
			if err != nil {
				return err
			}

			export.Digests = digests
			export.Patterns = args[1:]
			return exportBundle(s, args[0], export)
		},
	}

	s.AddFlags(cmd)
	cli.AddDigestsFlag(cmd, &digestsFile)
	cmd.Flags().StringVar(&export.Since, "since", "",
		"earlier bundle file; export only what has changed since that bundle")
	cmd.Flags().BoolVar(&export.DryRun, "dry-run", false, "show what the bundle would contain without writing it")

	return cmd
}

func exportBundle(s *cli.Session, file string, export transfer.ExportOptions) error {
	if err := checkExportArgs(file, export.Patterns); err != nil {
		return err
	}

	bar := cli.NewProgress(s.Cmd)
	export.Progress = cli.CopyProgress(bar)
	bundle, err := transfer.Export(s.Context(), s.Client(), file, export)
	bar.Clear()
	if transfer.SourceLacks(err) {
		err = cli.NoSuchImage("%v", err)
	}
	if err != nil {
		return s.EndEarly(&bundle, &bundle.Omissions, cli.OrInterrupted(s.Cmd, err, "no bundle was written"))
	}

	err = s.Print(bundle, func(w io.Writer) {
		fmt.Fprintf(w, "%s: %s\n", file, describeBundle(bundle))
		cli.PrintOmissions(w, bundle.Omissions)
		if export.DryRun {
			fmt.Fprintln(w, "nothing was written (--dry-run)")
		} else {
			fmt.Fprintln(w, "wrote", cli.AbsolutePath(file))
		}
	})
	return cli.ExitUnless(bundle.Failed == 0, exitCodeOf(bundle.Failures), err)
}

// exitCodeOf returns the exit code for a bundle that lacks some of the selected images.
func exitCodeOf(failures []transfer.Failure) int {
	for _, failure := range failures {
		if errors.Is(failure.Err, model.ErrNoQuorum) {
			return cli.ExitNoQuorum
		}
	}
	return cli.ExitFailure
}

func checkExportArgs(file string, patterns []string) error {
	selection := transfer.Selection{Patterns: patterns}
	if err := selection.Check(); err != nil {
		return cli.UsageError("%w", err)
	}

	switch {
	case file == "-":
		return cli.UsageError("a bundle can't be written to standard output; name a file")
	case !pattern.Pattern(file).IsLiteral():
		return cli.UsageError("the first argument looks like a pattern; name the file first, and then the patterns")
	case strings.HasSuffix(file, "gz"):
		return cli.UsageError("a bundle isn't compressed, because its layers already are; use a file name that ends in .tar")
	}

	return cli.CheckDestination(file)
}

func describeBundle(r transfer.Exported) string {
	text := cli.Counted(r.Added+r.Moved, "tag")
	if r.Untagged > 0 {
		text += ", " + cli.Counted(r.Untagged, "untagged image")
	}
	if r.Referrers > 0 {
		text += " and " + cli.Counted(r.Referrers, "referrer")
	}

	if r.After == "" {
		return text + ", " + cli.FormatSize(r.Bytes)
	}

	return fmt.Sprintf("%s changed, %s; import it after %s", text, cli.FormatSize(r.Bytes), r.After)
}

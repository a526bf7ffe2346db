package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/images/transfer"
	"pier/internal/pattern"
)

func newExport() *cobra.Command {
	s := &controlOptions{}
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
			"If an image can't be read, it is left out and the exit code is 1.",
		Example: "  pier export monday.tar 'factory/**'\n  pier export tuesday.tar 'factory/**' --since monday.tar",
		Args:    cobra.MinimumNArgs(2),
		RunE: func(_ *cobra.Command, args []string) error {
			digests, err := readDigests(digestsFile, "")
			if err != nil {
				return err
			}

			export.Digests = digests
			export.Patterns = args[1:]
			return exportBundle(s, args[0], export)
		},
	}

	s.addFlags(cmd)
	addDigests(cmd, &digestsFile)
	cmd.Flags().StringVar(&export.Since, "since", "",
		"earlier bundle file; export only what has changed since that bundle")
	cmd.Flags().BoolVar(&export.DryRun, "dry-run", false, "show what the bundle would contain without writing it")

	return cmd
}

func exportBundle(s *controlOptions, file string, export transfer.ExportOptions) error {
	if err := checkExportArgs(file, export.Patterns); err != nil {
		return err
	}

	bar := newProgress(s.cmd)
	export.Progress = copyProgress(bar)
	bundle, err := transfer.Export(s.Context(), s.client(), file, export)
	bar.clear()
	if err != nil {
		return s.endEarly(&bundle, &bundle.Omissions, orInterrupted(s.cmd, err, "no bundle was written"))
	}

	err = s.print(bundle, func(w io.Writer) {
		fmt.Fprintf(w, "%s: %s\n", file, describeBundle(bundle))
		printOmissions(w, bundle.Omissions)
		if export.DryRun {
			fmt.Fprintln(w, "nothing was written (--dry-run)")
		} else {
			fmt.Fprintln(w, "wrote", absolutePath(file))
		}
	})
	return exitUnless(bundle.Failed == 0, exitFailure, err)
}

func checkExportArgs(file string, patterns []string) error {
	selection := transfer.Selection{Patterns: patterns}
	if err := selection.Check(); err != nil {
		return usageError("%w", err)
	}

	switch {
	case file == "-":
		return usageError("a bundle can't be written to standard output; name a file")
	case !pattern.Pattern(file).IsLiteral():
		return usageError("the first argument looks like a pattern; name the file first, and then the patterns")
	case strings.HasSuffix(file, "gz"):
		return usageError("a bundle isn't compressed, because its layers already are; use a file name that ends in .tar")
	}

	return checkDestination(file)
}

func describeBundle(r transfer.Exported) string {
	text := counted(r.Added+r.Moved, "tag")
	if r.Untagged > 0 {
		text += ", " + counted(r.Untagged, "untagged image")
	}
	if r.Referrers > 0 {
		text += " and " + counted(r.Referrers, "referrer")
	}

	if r.After == "" {
		return text + ", " + size(r.Bytes)
	}

	return fmt.Sprintf("%s changed, %s; import it after %s", text, size(r.Bytes), r.After)
}

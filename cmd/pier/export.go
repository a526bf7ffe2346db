package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/images/transfer"
)

func newExport() *cobra.Command {
	o, export := &controlOptions{}, transfer.ExportOptions{}
	cmd := &cobra.Command{
		Use: "export FILE PATTERN...", Short: "Write images to a bundle, for a site without a network",
		Args: cobra.MinimumNArgs(2),
		Long: "A PATTERN selects repositories or tags, such as 'factory/**' or 'factory/app:v*'. Signatures and other\n" +
			"referrers come along. The bundle is an OCI layout in a tar archive; `pier import` reads it.\n\n" +
			"With --since, the bundle has only what has changed since an earlier one. Import bundles in their order.\n" +
			"An image that can't be read is left out; the exit code is then 1.",
		Example: "  pier export monday.tar 'factory/**'\n  pier export tuesday.tar 'factory/**' --since monday.tar",
		RunE: func(cmd *cobra.Command, args []string) error {
			export.Patterns = args[1:]
			if err := (transfer.Selection{Patterns: export.Patterns}).Check(); err != nil {
				return usageError("%w", err)
			} else if args[0] == "-" {
				return usageError("a bundle can't go to standard output; name a file")
			} else if strings.Contains(args[0], "*") {
				return usageError("name the file first, and then the patterns")
			} else if strings.HasSuffix(args[0], "gz") {
				return usageError("a bundle isn't compressed, since its layers are; name it *.tar")
			}
			bar := newProgress(cmd)
			export.Progress = copyProgress(bar)
			r, err := transfer.Export(cmd.Context(), o.client(), args[0], export)
			if bar.clear(); err != nil {
				return orInterrupted(cmd, err, "no bundle was written")
			}
			return exitUnless(r.Failed == 0, 1, o.print(cmd, r, func(w io.Writer) {
				fmt.Fprintf(w, "%s: %s\n", args[0], describeBundle(r))
				if printFailures(w, r.Result); export.DryRun {
					fmt.Fprintln(w, "nothing was written (--dry-run)")
				}
			}))
		},
	}
	o.addFlags(cmd)
	cmd.Flags().StringVar(&export.Since, "since", "", "earlier bundle; leave out what it and its predecessors have")
	cmd.Flags().BoolVar(&export.DryRun, "dry-run", false, "count what the bundle would have; write nothing")
	return cmd
}

func describeBundle(r transfer.Exported) string {
	text := counted(r.Added+r.Moved, "tag")
	if r.Referrers > 0 {
		text += " and " + counted(r.Referrers, "referrer")
	}
	if r.After == "" {
		return text + ", " + size(r.Bytes)
	}
	return fmt.Sprintf("%s changed, %s; import it after %s", text, size(r.Bytes), r.After)
}

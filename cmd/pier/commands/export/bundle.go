package export

import (
	"fmt"
	"io"
	"strings"

	"pier/cmd/pier/cli"
	"pier/images/transfer"
	"pier/internal/pattern"
)

func (o *exportOptions) exportBundle(file string) error {
	if err := checkBundleName(file); err != nil {
		return err
	}

	bar := cli.NewProgress(o.Cmd)
	bundle, err := transfer.Export(o.Context(), o.Client(), file, transfer.ExportOptions{
		Patterns: o.selection.Patterns,
		Digests:  o.selection.Digests,
		Since:    o.since,
		DryRun:   o.DryRun,
		Progress: cli.CopyProgress(bar),
	})
	bar.Clear()
	if transfer.SourceLacks(err) {
		err = cli.NoSuchImage("%v", err)
	}
	if err != nil {
		return o.EndEarly(&bundle, &bundle.Omissions, cli.OrInterrupted(o.Cmd, err, "no bundle was written"))
	}

	err = o.Print(bundle, func(w io.Writer) {
		fmt.Fprintf(w, "%s: %s\n", file, describeBundle(bundle))
		cli.PrintOmissions(w, bundle.Omissions)
		if o.DryRun {
			fmt.Fprintln(w, "nothing was written (--dry-run)")
		} else {
			fmt.Fprintln(w, "wrote", cli.AbsolutePath(file))
		}
	})
	return cli.ExitUnless(bundle.Failed == 0, exitCodeOf(bundle.Failures), err)
}

func checkBundleName(file string) error {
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

package export

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/replicate"
	"pier/images/remote"
	"pier/images/transfer"
)

// isURL reports whether a destination is a registry. Anything else is a file, even if it looks like HOST:PORT.
func isURL(destination string) bool {
	return strings.HasPrefix(destination, "https://") || strings.HasPrefix(destination, "http://")
}

func (o *exportOptions) exportToRegistry(url string) error {
	open := transfer.OpenOptions{Version: o.Cmd.Root().Version}
	if err := o.registry.Load(o.Cmd, &open); err != nil {
		return err
	}

	connect := func(ctx context.Context) (*remote.Client, error) { return transfer.Connect(ctx, url, open) }
	if o.follow {
		return o.keepCurrent(url, connect)
	}

	destination, err := connect(o.Context())
	if err != nil {
		return cli.OrInterrupted(o.Cmd, err, "nothing was changed")
	}
	defer destination.CloseIdleConnections()

	options := transfer.ReplicateOptions{Selection: o.selection, DryRun: o.DryRun}
	replicator := transfer.NewReplicator(o.Client().Strict(), destination, options)

	bar := cli.NewProgress(o.Cmd)
	result, err := replicator.Copy(o.Context(), cli.CopyProgress(bar))
	bar.Clear()
	if transfer.SourceLacks(err) {
		err = cli.NoSuchImage("%v", err)
	}
	if err != nil {
		err = cli.OrInterrupted(o.Cmd, err, "run the command again to copy the rest")
		return o.EndEarly(&result, &result.Omissions, err)
	}

	err = o.Print(result, func(w io.Writer) {
		cli.PrintCopied(w, result, o.DryRun)
		if result.Untagged > 0 {
			fmt.Fprintf(w, "%s; the destination's own rules may remove images without a tag\n",
				cli.Outcome(cli.Counted(result.Untagged, "untagged image"), "included", o.DryRun))
		}
		if o.DryRun {
			fmt.Fprintln(w, "nothing was changed (--dry-run)")
		}
	})
	return cli.ExitUnless(result.Failed == 0, exitCodeOf(result.Failures), err)
}

// keepCurrent implements --follow.
func (o *exportOptions) keepCurrent(url string, connect func(context.Context) (*remote.Client, error)) error {
	follow := replicate.Options{
		Selection: o.selection,
		Every:     o.every,
		Connect:   connect,
		OnAttempt: o.printAttempt,
		OnCurrent: func(time.Time) {},
		// Unlike o.Warn, this repeats a warning, which matters in the log of a service.
		Warn: func(text string) { fmt.Fprintln(o.Cmd.ErrOrStderr(), "warning:", text) },
	}

	if o.metricsListen != "" {
		name, _ := remote.ParseName(url)
		metrics, err := serveMetrics(o.metricsListen, string(name))
		if err != nil {
			return err
		}
		defer metrics.close()
		follow.OnCurrent = metrics.setCurrent
	}

	err := replicate.Follow(o.Context(), o.Client(), follow)
	if o.Context().Err() != nil {
		return nil // An interrupt is the normal way to end --follow.
	}
	return err
}

func (o *exportOptions) printAttempt(attempt replicate.Attempt) {
	if o.Format == "json" {
		_ = json.NewEncoder(o.Cmd.OutOrStdout()).Encode(attempt)
		return
	}

	out := o.Cmd.OutOrStdout()
	for _, tag := range attempt.AddedTags {
		fmt.Fprintln(out, tag, "added")
	}
	for _, previous := range attempt.MovedTags {
		fmt.Fprintln(out, previous, "replaced")
	}

	if unnamed := attempt.Added + attempt.Moved - len(attempt.AddedTags) - len(attempt.MovedTags); unnamed > 0 {
		fmt.Fprintf(out, "%s: %s copied\n", attempt.Repository, cli.Counted(unnamed, "more tag"))
	}
	if attempt.Referrers > 0 {
		fmt.Fprintf(out, "%s: %s added\n", attempt.Repository, cli.Counted(attempt.Referrers, "referrer"))
	}

	// Each comparison makes the same notes again, and o.Warn prints each of them once.
	for _, note := range attempt.Notes {
		o.Warn(strings.TrimPrefix(note.Image+": "+note.Text, ": "))
	}
	cli.PrintOmissions(o.Cmd.ErrOrStderr(), transfer.Omissions{Failed: attempt.Failed, Failures: attempt.Failures})
}

package upstream

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/shell"
	"pier/internal/wait"
)

// syncPollInterval is how often a command polls for the progress of a sync run.
const syncPollInterval = 300 * time.Millisecond

func newSync(s *cli.Session) *cobra.Command {
	var dryRun bool

	cmd := &cobra.Command{
		Use:   "sync NAME",
		Short: "Sync the repositories that --ahead selects now, and show the progress",
		Long: "The sync runs in the cluster, so it continues if you interrupt this command. Images that the cluster\n" +
			"already has are not downloaded again. If a sync is already running, a new one starts after it.\n" +
			"The summary shows how many tags are mirrored in total, and what the new run did.\n\n" +
			"The exit code is 0 if all images were synced, and 1 if some are missing. It is also 1 if the sync\n" +
			"skipped a selected repository because that repository was pushed to this registry.\n\n" + dryRunHelp,
		Example: "  pier upstream sync old.lan:5000\n  pier upstream sync old.lan:5000 --dry-run",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if dryRun {
				return planSync(s, args[0])
			}
			return syncAndReport(s, args[0])
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show how much would be synced without changing anything")

	return cmd
}

// planSync prints what a sync run would copy with the upstream's current settings.
func planSync(s *cli.Session, name string) error {
	return planUpstream(s, client.PlanRequest{Name: name})
}

func syncAndReport(s *cli.Session, name string) error {
	upstream, err := syncUpstream(s, name)
	if err != nil {
		return err
	}

	result := upstream.LastPass
	err = s.Print(result, func(w io.Writer) { printSyncResult(w, upstream) })
	return cli.ExitUnless(result.Complete(), cli.ExitFailure, err)
}

// printSyncResult prints how much is mirrored from an upstream, and then what its latest sync run did. The totals come
// first, because a run in the background may have left nothing for the requested run to copy.
func printSyncResult(w io.Writer, u client.Upstream) {
	fmt.Fprintf(w, "%s: the mirror now has %s in %s\n", u.Name, cli.Counted(u.Tags, "tag"),
		cli.Counted(u.Repositories, "repository"))
	fmt.Fprintf(w, "the latest sync run checked %s\n", syncSummary(*u.LastPass))
	printSyncProblems(w, *u.LastPass)
}

// syncUpstream requests a sync run, and shows the progress until the run ends. The result is the upstream's new status,
// whose LastPass field describes the run and is never nil.
func syncUpstream(s *cli.Session, name string) (client.Upstream, error) {
	if _, err := s.Call(client.SyncUpstream, client.UpstreamName{Name: name}); err != nil {
		return client.Upstream{}, err
	}

	bar := cli.NewProgress(s.Cmd)
	defer bar.Clear()

	advice := "the sync continues, and `pier upstream ls " + shell.Quote(name) + "` shows its progress"

	for {
		if err := wait.Sleep(s.Context(), syncPollInterval); err != nil {
			return client.Upstream{}, cli.OrInterrupted(s.Cmd, err, advice)
		}

		upstream, err := s.Call(client.GetUpstream, client.NameRequest{Name: name})
		switch {
		case err != nil || s.Context().Err() != nil:
			return client.Upstream{}, cli.OrInterrupted(s.Cmd, err, advice)
		case !upstream.CopiesAhead():
			return client.Upstream{}, fmt.Errorf("the sync of %s was canceled, because the upstream no longer has --ahead set",
				name)
		case !upstream.Due && upstream.LastPass != nil:
			return upstream, nil
		}

		showSyncProgress(bar, upstream.Copying)
	}
}

// showSyncProgress shows the progress of a sync run on the bar. run is nil until the leader has started it.
func showSyncProgress(bar *cli.Progress, run *client.Pass) {
	switch {
	case run == nil:
		bar.Update(0, 1, "waiting for the leader to begin")
	case run.Tags == 0:
		bar.Update(0, 1, "listing the tags")
	default:
		text := fmt.Sprintf("%d of %s, %s", run.Done, cli.Counted(run.Tags, "tag"), cli.FormatSize(run.Bytes))
		bar.Update(int64(run.Done), int64(run.Tags), text)
	}
}

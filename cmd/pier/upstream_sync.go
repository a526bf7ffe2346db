package main

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/wait"
)

// syncPollInterval is how often a command asks for the progress of a pass.
const syncPollInterval = 300 * time.Millisecond

func newUpstreamSync(o *controlOptions) *cobra.Command {
	dryRun := false
	cmd := &cobra.Command{
		Use: "sync NAME", Short: "Copy what --ahead selects now, and show the progress", Args: cobra.ExactArgs(1),
		Long: "The cluster makes the copy, so it goes on if you interrupt this command. What is here already is\n" +
			"not copied again. If a copy is under way, another one follows it, and the summary is about that.\n\n" +
			"Exit code: 0 all images are here, 1 some are missing.",
		Example: "  pier upstream sync old.lan:5000\n  pier upstream sync old.lan:5000 --dry-run",
		RunE: func(cmd *cobra.Command, args []string) error {
			if dryRun {
				return o.planUpstream(cmd, client.PlanRequest{UpstreamRequest: client.UpstreamRequest{Name: args[0]}})
			}
			u, err := o.syncUpstream(cmd, args[0])
			if err != nil {
				return err
			}
			return exitUnless(u.LastPass.Complete(), 1, o.print(cmd, u.LastPass, func(w io.Writer) {
				fmt.Fprintf(w, "%s: %s\n", u.Name, syncSummary(*u.LastPass))
				printSyncProblems(w, *u.LastPass)
			}))
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "count what would be copied; change nothing")
	return cmd
}

// syncUpstream asks for a pass and shows its progress. It returns the upstream after that pass, with a LastPass.
func (o *controlOptions) syncUpstream(cmd *cobra.Command, name string) (u client.Upstream, err error) {
	if _, err := callAPI(cmd, o, client.SyncUpstream, client.UpstreamName{Name: name}); err != nil {
		return u, err
	}
	bar := newProgress(cmd)
	defer bar.clear()
	for wait.Sleep(cmd.Context(), syncPollInterval) == nil {
		u, err = callAPI(cmd, o, client.GetUpstream, client.NameRequest{Name: name})
		switch p := u.Copying; {
		case cmd.Context().Err() != nil:
		case err != nil:
			return u, err
		case !u.CopiesAhead():
			return u, fmt.Errorf("%s no longer copies ahead", name)
		case !u.Due && u.LastPass != nil:
			return u, nil
		case p != nil && p.Tags == 0:
			bar.update(0, 1, "listing the tags")
		case p != nil:
			bar.update(int64(p.Done), int64(p.Tags),
				fmt.Sprintf("%d of %s, %s%s", p.Done, counted(p.Tags, "tag"), size(p.Bytes), timeLeft(*p)))
		default:
			bar.update(0, 1, "waiting for the leader to begin")
		}
	}
	return u, &exitError{exitInterrupted,
		fmt.Errorf("interrupted; the copy goes on, and `pier upstream ls %s` shows how far it is", name)}
}

func newUpstreamRemove(o *controlOptions) *cobra.Command {
	force, dryRun := false, false
	cmd := &cobra.Command{
		Use: "rm NAME", Short: "Remove an upstream, and keep its copies as ordinary repositories", Args: cobra.ExactArgs(1),
		Long: "An upstream with --ahead first copies once more, and stays if an image is missing. Stop the pushes\n" +
			"to it before you run this. If you interrupt the command, the upstream stays.\n\n" +
			"Other upstreams copy nothing more. They need --force if a tag's layers were evicted or never pulled.\n" +
			"Platforms that were never pulled stay missing.",
		Example: "  pier upstream rm quay.io\n  pier upstream rm old.lan:5000 --force",
		RunE: func(cmd *cobra.Command, args []string) error {
			u, err := callAPI(cmd, o, client.GetUpstream, client.NameRequest{Name: args[0]})
			switch {
			case err != nil:
				return err
			case dryRun && u.CopiesAhead():
				return o.planUpstream(cmd, client.PlanRequest{UpstreamRequest: client.UpstreamRequest{Name: u.Name}})
			case dryRun:
				return o.show(cmd, u, "would remove %s, and keep %s\nnothing was changed (--dry-run)", u.Name,
					counted(u.Tags, "tag"))
			case u.CopiesAhead():
				if u, err = o.syncUpstream(cmd, u.Name); err != nil {
					return err
				}
			}
			return o.removeUpstream(cmd, u, force)
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "remove the upstream even if some of its images can't be copied")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "count what would still be copied; change nothing")
	return cmd
}

func (o *controlOptions) removeUpstream(cmd *cobra.Command, u client.Upstream, force bool) error {
	if p := u.LastPass; p != nil && !p.Complete() && !force {
		if err := o.print(cmd, u, func(w io.Writer) { printSyncProblems(w, *p) }); err != nil {
			return err
		}
		return fmt.Errorf("%s stays, since not all of its images are here; --force removes it anyway", u.Name)
	}
	if _, err := callAPI(cmd, o, client.RemoveUpstream, client.UpstreamName{Name: u.Name, Force: force}); err != nil {
		return err
	}
	return o.print(cmd, u, func(w io.Writer) {
		if u.Offline() {
			fmt.Fprintf(w, "removed %s; its repositories stay\n", u.Name)
			return
		}
		fmt.Fprintf(w, "removed %s; you now own %s in %s, with unchanged digests\n", u.Name, counted(u.Tags, "tag"),
			counted(u.Repositories, "repository"))
		if u.LastPass != nil {
			printSyncProblems(w, *u.LastPass)
		}
	})
}

package upstream

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newRemove(s *cli.Session) *cobra.Command {
	var force bool

	cmd := &cobra.Command{
		Use:   "rm NAME",
		Short: "Remove an upstream, and turn its mirrored repositories into ordinary ones",
		Long: "This is the last step when you migrate from another registry. An upstream with --ahead is synced one\n" +
			"final time, so stop pushing to the old registry first. The upstream is not removed if an image is\n" +
			"still missing, or if you interrupt the command.\n\n" +
			"A pull-through cache without --ahead fetches nothing more. Removing it requires --force if the\n" +
			"layers of a tag were evicted or never pulled. Platforms that were never pulled remain missing.",
		Example: "  pier upstream rm quay.io\n  pier upstream rm old.lan:5000 --force",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return syncAndRemove(s, args[0], force)
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "remove the upstream even if some of its images can't be copied")

	return s.AsksFirst(cmd)
}

// syncAndRemove implements `pier upstream rm`. An upstream with a scheduled sync is synced once more before it is
// removed.
func syncAndRemove(s *cli.Session, name string, force bool) error {
	upstream, err := s.Call(client.GetUpstream, client.NameRequest{Name: name})
	if err != nil {
		return err
	}

	if s.DryRun && upstream.CopiesAhead() {
		return planSync(s, upstream.Name)
	}
	if proceed, err := s.Confirm(upstreamRemoval(upstream)); !proceed {
		return err
	}

	if upstream.CopiesAhead() {
		upstream, err = syncUpstream(s, upstream.Name)
		if err != nil {
			return err
		}
	}

	return removeUpstream(s, upstream, force)
}

// removeUpstream removes an upstream. Without force, it refuses if the last sync run couldn't copy every image.
func removeUpstream(s *cli.Session, u client.Upstream, force bool) error {
	isIncomplete := u.LastPass != nil && !u.LastPass.Complete()
	if isIncomplete && !force {
		if err := s.Print(u, func(w io.Writer) { printSyncProblems(w, *u.LastPass) }); err != nil {
			return err
		}
		return fmt.Errorf("upstream %s was not removed, because some of its images couldn't be synced; "+
			"--force removes it anyway", u.Name)
	}

	if _, err := s.Call(client.RemoveUpstream, client.UpstreamRemoval{Name: u.Name, Force: force}); err != nil {
		return err
	}

	if u.LastPass != nil {
		s.Warn("a sync copies no untagged images; if deployments pin digests, copy those with `pier import --digests`")
	}
	return s.Print(u, func(w io.Writer) { printUpstreamRemoved(w, u) })
}

func printUpstreamRemoved(w io.Writer, u client.Upstream) {
	if u.Offline() {
		fmt.Fprintf(w, "removed %s; its repositories stay\n", u.Name)
		return
	}

	fmt.Fprintf(w, "removed %s; you now own %s in %s, with unchanged digests\n", u.Name, cli.Counted(u.Tags, "tag"),
		cli.Counted(u.Repositories, "repository"))
	if u.LastPass != nil {
		printSyncProblems(w, *u.LastPass)
	}
}

func upstreamRemoval(u client.Upstream) cli.Effect {
	return cli.Effect{
		Summary: fmt.Sprintf("would remove %s, and keep %s in %s; images that aren't stored here could no longer be pulled",
			u.Name, cli.Counted(u.Tags, "tag"), cli.Counted(u.Repositories, "repository")),
		Question: cli.AskToRemove,
		Preview:  u,
	}
}

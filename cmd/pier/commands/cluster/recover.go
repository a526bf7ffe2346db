package cluster

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
	"pier/cmd/pier/repair"
)

const forcedWarning = "warning: this state doesn't match its checksum, so tags and permissions may have changed; " +
	"check them before you rely on them"

func newRecover(s *cli.Session) *cobra.Command {
	var accept repair.Accept

	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Rebuild the cluster from one node after a permanent loss of quorum",
		Long: "  1. Stop the surviving nodes, and run this command with --dry-run on each.\n" +
			"  2. Choose the node with the highest term. If several have it, choose the one with the highest entry.\n" +
			"  3. Run this command without --dry-run on that node. It becomes a new cluster of one node, and\n" +
			"     keeps its images, users and permissions.\n" +
			"  4. Run `pier cluster rejoin` on the other surviving nodes.\n" +
			"  5. Start all of them with their usual settings. Leave out --voter=false and --capacity 0 on the\n" +
			"     recovered node until the others have joined it.\n\n" +
			"Changes that reached none of the surviving nodes are lost. Never start the lost nodes again with\n" +
			"their old disks: clients that reach them would see the old cluster.\n\n" +
			"The command leaves out the changes that can't be applied, such as one that has halted the nodes,\n" +
			"and names them. Use --force only if every node's state is damaged.",
		Example: "  pier cluster recover --data-dir /var/lib/pier --dry-run\n  pier cluster recover --data-dir /var/lib/pier",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return recoverCluster(s, accept)
		},
	}
	cmd.Flags().BoolVar(&accept.WrongChecksum, "force", false,
		"accept a state with a wrong checksum if its records are consistent")
	cmd.Flags().BoolVar(&accept.OlderState, "accept-older", false,
		"replace a damaged state even if the Raft log rebuilds only an older one")
	cmd.MarkFlagsMutuallyExclusive("force", "accept-older")
	s.AsksFirst(cmd)

	return cmd
}

// recoverCluster turns the stopped node in the data directory into a new single-node cluster.
func recoverCluster(s *cli.Session, accept repair.Accept) error {
	survivor, err := repair.Examine(s.DataDir, accept)
	if err != nil {
		return err
	}

	position := fmt.Sprintf("term %d, entry %d of %s: %s",
		survivor.Term, survivor.Entry, cli.FormatTime(survivor.Time),
		cli.DescribeContents(survivor.Repositories, survivor.Tags))
	if survivor.Cache {
		position += " (it is a cache node, so most layers must come from other nodes or a backup)"
	}

	planned := cli.Effect{
		Summary:  describeCaveats(survivor) + "this node has all changes up to " + position,
		Question: "Changes after that are lost. Continue?",
		Preview:  survivor,
	}
	if proceed, err := s.Confirm(planned); !proceed {
		return err
	}

	recovered, err := repair.Recover(s.DataDir, accept)
	if err != nil {
		return err
	}

	return s.Print(recovered, func(w io.Writer) { printRecovered(w, recovered) })
}

// describeCaveats returns a line for each way in which a state may differ from what its log says.
func describeCaveats(s repair.Survivor) string {
	var lines strings.Builder
	if s.Forced {
		fmt.Fprintln(&lines, forcedWarning)
	}
	if s.LostEntries > 0 {
		fmt.Fprintf(&lines, "warning: the rebuilt state lacks this node's last %s, and the node will delete their layers\n",
			cli.Counted(int(s.LostEntries), "change"))
	}
	for _, reason := range s.LeftOut {
		fmt.Fprintln(&lines, "left out a change that can't be applied:", reason)
	}

	return lines.String()
}

func printRecovered(w io.Writer, s repair.Survivor) {
	fmt.Fprint(w, describeCaveats(s))
	if s.KeptFile != "" {
		fmt.Fprintln(w, "kept the replaced state as", s.KeptFile)
	}

	fmt.Fprintln(w, "this node is a cluster of its own now; start it, then run `pier cluster rejoin` on the others")
	if s.Cache || s.NonVoter {
		fmt.Fprintln(w, "start it without --voter=false and --capacity 0 until the others have joined it")
	}
}

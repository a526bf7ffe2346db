package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/cmd/pier/repair"
)

func newRecover(o *controlOptions) *cobra.Command {
	confirm, dry := confirmFlags{}, false
	cmd := &cobra.Command{
		Use: "recover", Short: "Rebuild the cluster from one node after losing the majority", Args: cobra.NoArgs,
		Long: "  1. Stop the surviving nodes, and run this command with --dry-run on each.\n" +
			"  2. Choose the node with the highest term. If several have it, choose the one with the highest entry.\n" +
			"  3. Run this command without --dry-run on that node. It becomes a new cluster of one node, and\n" +
			"     keeps its images, users and permissions.\n" +
			"  4. Run `pier cluster rejoin` on the other surviving nodes.\n" +
			"  5. Start all of them with their usual settings. Leave out --voter=false and --capacity 0 on the\n" +
			"     recovered node until the others have joined it.\n\n" +
			"Changes that reached none of the surviving nodes are lost. Never start the lost nodes again with\n" +
			"their old disks: clients that reach them would see the old cluster.",
		Example: "  pier cluster recover --data-dir /var/lib/pier --dry-run\n  pier cluster recover --data-dir /var/lib/pier",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := repair.Examine(o.dataDir)
			if err != nil {
				return err
			}
			what := fmt.Sprintf("term %d, entry %d of %s: %s",
				s.Term, s.Entry, localTime(s.Time), describeContents(s.Repositories, s.Tags))
			if s.Cache {
				what += " (it is a cache, so most layers must come from other nodes or a backup)"
			}
			if dry {
				return o.show(cmd, s, "this node has all changes up to %s", what)
			}
			question := fmt.Sprintf("This node has all changes up to %s. Changes after that are lost. Go on?", what)
			if err := confirm.ask(cmd, question); err != nil {
				return err
			}
			if s, err = repair.Recover(o.dataDir); err != nil {
				return err
			}
			return o.print(cmd, s, func(w io.Writer) {
				for _, reason := range s.LeftOut {
					fmt.Fprintf(w, "an image was not restored from the trash: %s; push it again\n", reason)
				}
				fmt.Fprintln(w, "this node is a cluster of its own now; start it, then run `pier cluster rejoin` on the others")
				if s.Cache || s.NonVoter {
					fmt.Fprintln(w, "start it without --voter=false and --capacity 0 until the others have joined it")
				}
			})
		},
	}
	confirm.add(cmd)
	cmd.Flags().BoolVar(&dry, "dry-run", false, "show this node's last term and entry, and change nothing")
	return cmd
}

func newRejoin(o *controlOptions) *cobra.Command {
	confirm := confirmFlags{}
	cmd := &cobra.Command{
		Use: "rejoin", Short: "Reset a stopped node so that it joins again; it keeps its layers", Args: cobra.NoArgs,
		Long: "At its next start, the node joins its former cluster, or the nodes that --join names. It copies only\n" +
			"the layers that it lacks. It serves no clients until it has joined.\n\n" +
			"Use this after `pier cluster recover` on another node, or if this node's state is damaged.",
		Example: "  pier cluster rejoin --data-dir /var/lib/pier",
		RunE: func(cmd *cobra.Command, _ []string) error {
			question := "This node forgets its tags, users and permissions, and gets those of the cluster that it joins. Go on?"
			if err := confirm.ask(cmd, question); err != nil {
				return err
			}
			if err := repair.Rejoin(o.dataDir); err != nil {
				return err
			}
			return o.show(cmd, struct{}{}, "start the node with its usual settings; it joins the cluster as a new node")
		},
	}
	confirm.add(cmd)
	return cmd
}

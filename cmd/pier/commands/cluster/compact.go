package cluster

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/wait"
)

func newCompact(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "compact",
		Short: "Shrink the state file of one node",
		Long: "Rewrites the state file of the node that the command connects to, without its unused space. The\n" +
			"node keeps serving pulls and pushes, and it is safe to interrupt the command. Nodes also compact\n" +
			"their state files automatically after large deletions.",
		Example: "  pier cluster compact",
		Args:    cobra.NoArgs,
		RunE:    func(*cobra.Command, []string) error { return runCompact(s) },
	}
}

func runCompact(s *cli.Session) error {
	node := s.Client()
	bar := cli.NewProgress(s.Cmd)
	stopWatching := wait.InBackground(s.Context(), func(ctx context.Context) { watchCompaction(ctx, node, bar) })

	result, err := s.Call(client.CompactState, client.None{})
	stopWatching()
	if err != nil {
		return err
	}

	return s.Print(result, func(w io.Writer) {
		fmt.Fprintf(w, "compacted the state file of %s from %s to %s\n",
			result.Node, cli.FormatSize(result.Before), cli.FormatSize(result.After))
	})
}

// watchCompaction shows the progress of a node's compaction until ctx is canceled.
func watchCompaction(ctx context.Context, node *client.Client, bar *cli.Progress) {
	defer bar.Clear()

	for wait.Sleep(ctx, time.Second) == nil {
		current, err := client.GetCompaction.Do(ctx, node, client.None{})
		if err == nil && current.Total > 0 {
			bar.Bytes(current.Copied, current.Total)
		}
	}
}

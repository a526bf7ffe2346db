package cluster

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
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
	ctx, stopWatching := context.WithCancel(s.Context())
	node := s.Client()

	var watching sync.WaitGroup
	watching.Go(func() { watchCompaction(ctx, node, cli.NewProgress(s.Cmd)) })

	result, err := s.Call(client.CompactState, client.None{})
	stopWatching()
	watching.Wait()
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

	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Second):
		}

		current, err := client.GetCompaction.Do(ctx, node, client.None{})
		if err == nil && current.Total > 0 {
			bar.Bytes(current.Copied, current.Total)
		}
	}
}

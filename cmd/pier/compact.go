package main

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newCompact(s *controlOptions) *cobra.Command {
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

func runCompact(s *controlOptions) error {
	ctx, stopWatching := context.WithCancel(s.Context())
	node := s.client()

	var watching sync.WaitGroup
	watching.Go(func() { watchCompaction(ctx, node, newProgress(s.cmd)) })

	result, err := callAPI(s, client.CompactState, client.None{})
	stopWatching()
	watching.Wait()
	if err != nil {
		return err
	}

	return s.print(result, func(w io.Writer) {
		fmt.Fprintf(w, "compacted the state file of %s from %s to %s\n",
			result.Node, size(result.Before), size(result.After))
	})
}

// watchCompaction shows the progress of a node's compaction until ctx is canceled.
func watchCompaction(ctx context.Context, node *client.Client, bar *progress) {
	defer bar.clear()

	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Second):
		}

		current, err := client.GetCompaction.Do(ctx, node, client.None{})
		if err == nil && current.Total > 0 {
			bar.bytes(current.Copied, current.Total)
		}
	}
}

package admin

import (
	"context"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
)

// compaction serves the calls that compact this node's state file and report the progress.
type compaction struct {
	node  httpguard.Node
	state *fsm.State
}

func (c compaction) routes() []route {
	return []route{
		callRoute(client.CompactState, c.compact),
		callRoute(client.GetCompaction, c.progress),
	}
}

func (c compaction) compact(ctx context.Context, _ *httpguard.Session, _ client.None) (client.Compaction, error) {
	nodes, err := c.state.Nodes()
	if err != nil {
		return client.Compaction{}, err
	}

	result := client.Compaction{Node: string(c.node.ID), Before: c.state.Size()}
	for _, node := range nodes {
		if node.ID == c.node.ID {
			result.Node = node.Name
		}
	}

	if err := c.state.CompactOnline(ctx); err != nil {
		return client.Compaction{}, Conflict(
			"can't compact the state file of %s: %v", result.Node, err)
	}

	result.After = c.state.Size()
	return result, nil
}

func (c compaction) progress(context.Context, *httpguard.Session, client.None) (client.CompactionProgress, error) {
	stats := c.state.CompactionStats()
	return client.CompactionProgress{Copied: stats.Copied, Total: max(stats.Total, stats.Copied)}, nil
}

package admin

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"pier/api/access"
	"pier/api/client"
	"pier/blobsync"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/peerrpc"
)

// scrub serves the calls that start a scrub and report its progress. In a scrub, each node verifies all its blob files.
type scrub struct {
	node  access.Node
	state *fsm.State
	blobs *blobsync.Sync
}

func (s scrub) routes() []route {
	return []route{
		callRoute(client.GetScrub, s.askAll("/scrub")),
		callRoute(client.StartScrub, s.askAll("/scrub/now")),
		peerRoute("/scrub", func(*http.Request) (client.Scrub, error) { return s.own(false), nil }),
		peerRoute("/scrub/now", func(*http.Request) (client.Scrub, error) { return s.own(true), nil }),
	}
}

// askAll returns a handler that requests path from every node, and returns their progress sorted by node name. If a
// node doesn't respond, its entry has the Error field set.
func (s scrub) askAll(path string) handler[client.None, []client.Scrub] {
	return func(ctx context.Context, _ *access.Session, _ client.None) ([]client.Scrub, error) {
		nodes, err := s.state.Nodes()
		if err != nil {
			return nil, err
		}

		results := make([]client.Scrub, len(nodes))
		peerrpc.Each(nodes, func(i int, node model.Node) {
			results[i] = s.askNode(ctx, node.ID, path)
			results[i].Node = node.Name
		})

		slices.SortFunc(results, func(x, y client.Scrub) int { return cmp.Compare(x.Node, y.Node) })
		return results, nil
	}
}

func (s scrub) askNode(ctx context.Context, id model.NodeID, path string) client.Scrub {
	if id == s.node.ID {
		return s.own(path == "/scrub/now")
	}

	var result client.Scrub
	if err := s.node.RPC().Call(ctx, id, path, nil, &result); err != nil {
		result.Error = err.Error()
	}
	return result
}

// own returns the progress of this node's scrub. If start is true, it first starts a new scrub.
func (s scrub) own(start bool) client.Scrub {
	progress := s.blobs.Scrub(start)
	return client.Scrub{
		Done:    progress.Done,
		Checked: progress.Checked,
		Files:   progress.Files,
		Damaged: progress.Damaged,
		Missing: s.blobs.Stats().Missing,
	}
}

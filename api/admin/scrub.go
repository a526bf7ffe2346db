package admin

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"sync"

	"pier/api/access"
	"pier/api/client"
	"pier/blobsync"
	"pier/fsm"
)

// scrub starts the check of all files on each node, and reports its progress.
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

// askAll returns a handler that gets path from each node. For a node that doesn't answer, Error is set.
func (s scrub) askAll(path string) handler[client.None, []client.Scrub] {
	return func(ctx context.Context, _ *access.Session, _ client.None) ([]client.Scrub, error) {
		nodes, err := s.state.Nodes()
		if err != nil {
			return nil, err
		}
		out := make([]client.Scrub, len(nodes))
		var all sync.WaitGroup
		for i, n := range nodes {
			all.Go(func() {
				if n.ID == s.node.ID {
					out[i] = s.own(path == "/scrub/now")
				} else if err := getFromPeer(ctx, s.node, n.ID, path, &out[i]); err != nil {
					out[i].Error = err.Error()
				}
				out[i].Node = n.Name
			})
		}
		all.Wait()
		slices.SortFunc(out, func(x, y client.Scrub) int { return cmp.Compare(x.Node, y.Node) })
		return out, nil
	}
}

// own returns the progress of this node's scrub. If now is true, it first starts a new scrub.
func (s scrub) own(now bool) client.Scrub {
	progress := s.blobs.Scrub(now)
	return client.Scrub{
		Done:    progress.Done,
		Checked: progress.Checked,
		Files:   progress.Files,
		Damaged: progress.Damaged,
		Missing: s.blobs.Stats().Missing,
	}
}

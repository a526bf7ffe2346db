package admin

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/blobsync"
	"pier/fsm"
	"pier/images/bucket"
	"pier/internal/model"
	"pier/internal/outcome"
	"pier/internal/peerrpc"
)

// scrub serves the calls that start a scrub and report its progress. In a scrub, each node verifies all its blob files.
type scrub struct {
	node   httpguard.Node
	state  *fsm.State
	blobs  *blobsync.Sync
	bucket *bucket.Bucket
}

func (s scrub) routes() []route {
	return []route{
		callRoute(client.GetScrub, s.get),
		callRoute(client.StartScrub, s.start),
		peerRoute("/scrub", func(*http.Request) (client.Scrub, error) { return s.own(nil), nil }),
		peerRoute("/scrub/now", func(r *http.Request) (client.Scrub, error) {
			return s.own(&client.ScrubRequest{ReadBucket: r.URL.Query().Get("read") == "true"}), nil
		}),
	}
}

func (s scrub) get(ctx context.Context, _ *httpguard.Session, _ client.None) ([]client.Scrub, error) {
	return s.askAll(ctx, "/scrub", nil)
}

func (s scrub) start(ctx context.Context, _ *httpguard.Session, in client.ScrubRequest) ([]client.Scrub, error) {
	if _, err := s.bucket.Current(); in.ReadBucket && err != nil {
		return nil, err
	}
	return s.askAll(ctx, fmt.Sprint("/scrub/now?read=", in.ReadBucket), &in)
}

// askAll requests path from the other nodes, and calls own on this one. It returns their progress sorted by node name.
// If a node doesn't respond, its entry has the Error field set.
func (s scrub) askAll(ctx context.Context, path string, start *client.ScrubRequest) ([]client.Scrub, error) {
	nodes, err := s.state.Nodes()
	if err != nil {
		return nil, err
	}

	results := make([]client.Scrub, len(nodes))
	peerrpc.Each(nodes, func(i int, node model.Node) {
		if node.ID == s.node.ID {
			results[i] = s.own(start)
		} else if err := s.node.RPC().Call(ctx, node.ID, path, nil, &results[i]); err != nil {
			results[i].Error = err.Error()
		}
		results[i].Node = node.Name
	})

	slices.SortFunc(results, func(x, y client.Scrub) int { return cmp.Compare(x.Node, y.Node) })
	return results, nil
}

// own returns the progress of this node's scrub. Unless start is nil, it first starts a new scrub.
func (s scrub) own(start *client.ScrubRequest) client.Scrub {
	progress := s.blobs.Scrub(start != nil)
	result := client.Scrub{
		Done:    progress.Done,
		Checked: progress.Checked,
		Files:   progress.Files,
		Damaged: progress.Damaged,
		Missing: s.blobs.Stats().Missing,
	}

	for _, failure := range s.node.Outcomes.Failures() {
		if failure.Work == outcome.Scrub {
			result.Failure = describeError(failure.Err)
		}
	}

	if s.bucket.Mode() == model.NoBucket {
		return result
	}

	if start != nil {
		s.bucket.ScrubIfLeading(start.ReadBucket)
	}
	result.Bucket = new(client.BucketScrub(s.bucket.Scrub()))
	return result
}

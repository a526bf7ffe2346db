package blobsync

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"time"

	"pier/blobsync/placement"
	"pier/internal/blobbatch"
	"pier/internal/model"
	"pier/internal/wait"
)

// secondCopyTimeout is how long the response to an upload waits for a second node. It is long enough for the requests
// to a dead node to fail, and well below the 30 seconds for which containerd waits for a response.
const secondCopyTimeout = ensureTimeout / 3

// AwaitSecondCopy asks other nodes to copy the blob b, which the upload u has just become, and waits until one of them
// has it. No client repeats an acknowledged upload, so a push could not otherwise outlive this node.
// The blob needn't be linked yet. The copy may not be durable, so a manifest must still call Ensure.
//
// AwaitSecondCopy doesn't wait if the write quorum is 1. It gives up after ten seconds, and then returns nil if a node
// is still working on its copy. Otherwise it returns ErrNodesFull or ErrNoSecondCopy. It also fails if ctx ends.
func (s *Sync) AwaitSecondCopy(ctx context.Context, u *Upload, b model.Blob) error {
	layout := s.layout()
	if layout.Quorum() == 1 {
		return nil
	}

	request := &replicationRequest{
		s:                 s,
		blobs:             []model.Blob{b},
		isSecondCopy:      true,
		present:           []model.NodeID{s.peers.ID()},
		first:             s.likelyFirstCopier(layout, u, b),
		replacesLateNodes: true,
		hedging:           newHedging(1),
		full:              make(map[model.NodeID]bool),
		enough:            func(_ *placement.Layout, _, replicas []model.NodeID) bool { return len(replicas) > 1 },
	}
	if b.Size <= blobbatch.MaxBlobSize {
		request.content, _ = s.store.ReadUnverified(b.Digest, make([]byte, b.Size))
	}

	bounded, cancel := context.WithTimeout(ctx, secondCopyTimeout)
	defer cancel()

	err := request.run(bounded)
	_, bucketFreesSpace := s.cfg.Bucket.Progress()

	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case bounded.Err() != nil && request.hasWorkingNode():
		return nil
	case !errors.Is(err, ErrNodesFull):
		return ErrNoSecondCopy
	case bucketFreesSpace:
		return nil // The manifest waits for that space.
	default:
		return err
	}
}

// likelyFirstCopier returns the node that reads a new blob directly from this one, or "" if that node is in doubt.
// Asking only that node at first leaves the further copies to the background, where they compete less with clients.
func (s *Sync) likelyFirstCopier(layout *placement.Layout, u *Upload, b model.Blob) model.NodeID {
	var readers []model.NodeID
	if s.isWorthTailing(b.Size) {
		readers = layout.Tailers(u.State().Name, b.Origin)
	} else {
		readers = slices.DeleteFunc(layout.Holders(b.Digest), func(id model.NodeID) bool {
			ahead, _ := layout.Sources(id, b)
			return len(ahead) != 1
		})
	}

	if len(readers) == 0 || slices.Contains(s.lastResorts(), readers[0]) {
		return ""
	}
	return readers[0]
}

// hasWorkingNode reports whether any of the nodes that were asked can still be expected to store its blobs.
func (r *replicationRequest) hasWorkingNode() bool {
	for id, isWorking := range r.working {
		if isWorking && !r.full[id] {
			return true
		}
	}

	return false
}

const (
	// secondCopyEndpoint is like ensureEndpoint, but doesn't wait for an fsync. The manifest's blobs share one later.
	secondCopyEndpoint = "ensure?second=1"
	// inlineEndpoint also saves a round trip, because the bytes of the only blob follow the JSON list in the request.
	inlineEndpoint = secondCopyEndpoint + "&inline=1"
)

// open sends a request for replicas to another node, and returns the response body, which the caller must close.
func (a *replicationAttempt) open(
	ctx context.Context, id model.NodeID, endpoint string, blobs []model.Blob,
) (io.ReadCloser, error) {
	if !a.isSecondCopy || endpoint != ensureEndpoint {
		return a.s.rpc().Open(ctx, id, endpoint, blobs)
	}

	if a.first != "" && id != a.first {
		headStart := a.s.cfg.PeerStats.Of(a.first).HedgeDelay()
		if err := wait.Sleep(ctx, headStart-time.Since(a.began)); err != nil {
			return nil, err
		}
	}

	if len(a.content) == 0 || a.copiesFromNeighbor(id, blobs[0]) {
		return a.s.rpc().Open(ctx, id, secondCopyEndpoint, blobs)
	}

	list, err := json.Marshal(blobs)
	if err != nil {
		return nil, err
	}

	a.s.served.Add(int64(len(a.content)))
	return a.s.rpc().Open(ctx, id, inlineEndpoint, slices.Concat(list, a.content))
}

// copiesFromNeighbor reports whether a node in another zone gets a blob from within its zone. Even a small blob should
// enter each zone only once.
func (a *replicationAttempt) copiesFromNeighbor(id model.NodeID, b model.Blob) bool {
	ahead, _ := a.layout.Sources(id, b)
	return !a.layout.SameZone(id, b.Origin) && len(ahead) > 0 && a.layout.SameZone(id, ahead[0])
}

// readEnsureRequest returns the blobs that a request lists, and the content that follows the list, if any.
func readEnsureRequest(r *http.Request) (blobs []model.Blob, content []byte, err error) {
	body := io.LimitReader(r.Body, maxMessageSize)

	decoder := json.NewDecoder(body)
	if err := decoder.Decode(&blobs); err != nil {
		return nil, nil, err
	}
	if !r.URL.Query().Has("inline") {
		return blobs, nil, nil
	}

	if len(blobs) != 1 || blobs[0].Size < 0 || blobs[0].Size > blobbatch.MaxBlobSize {
		return nil, nil, errors.New("a request can carry the content of only one small blob")
	}

	content = make([]byte, blobs[0].Size)
	_, err = io.ReadFull(io.MultiReader(decoder.Buffered(), body), content)
	return blobs, content, err
}

// storeInline stores a blob that has arrived inside a request, and reports whether that worked. Like a batch, this is
// only a shortcut. An ordinary download deals with full disks, existing files and nodes that aren't holders.
func (f *fetcher) storeInline(ctx context.Context, b model.Blob, content []byte) bool {
	if b.Digest.Validate() != nil || b.Digest.Algorithm().FromBytes(content) != b.Digest {
		return false
	}

	layout := f.layout()
	if !f.hasSpaceFor(layout, b.Size+fileOverhead) || !f.takesWithoutDownload(layout, b) {
		return false
	}
	if err := f.throttle(ctx, len(content)); err != nil {
		return false
	}

	return f.store.AddVerified(b.Digest, content) == nil
}

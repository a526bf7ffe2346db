package blobsync

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// surplusBlobs are the blobs on this disk that only other nodes should hold. Such a blob is released (moved to
// removed/) once all its holders have promised to keep it.
type surplusBlobs struct {
	*cluster
	// deciding is held while this node promises to keep blobs, and while it releases one. Otherwise two nodes with
	// different views of the members could each release a blob because of the other's promise.
	deciding sync.Mutex
	blobs    sync.Map // digest → Blob
}

// release releases the blobs that all their holders have.
func (s *surplusBlobs) release(ctx context.Context) {
	var list []model.Blob
	s.blobs.Range(func(_, b any) bool {
		list = append(list, b.(model.Blob))
		return true
	})
	for page := range slices.Chunk(list, pageSize) {
		if ctx.Err() == nil {
			s.releasePage(ctx, page)
		}
	}
}

func (s *surplusBlobs) releasePage(ctx context.Context, page []model.Blob) {
	nodes := s.peers.Nodes()
	draining := func(n model.Node) bool { return n.ID == s.peers.ID() && n.Draining }
	if len(nodes) == 0 || slices.ContainsFunc(nodes, draining) {
		return // the state can't be read, or this node will soon hold them again
	}
	unpromised := make(map[digest.Digest]int, len(page)) // holders that have not promised to keep a blob
	questions := make(map[model.NodeID][]model.Blob)
	for _, b := range page {
		_, err := s.index.Blob(b.Digest)
		if errors.Is(err, ErrUnwanted) || s.holdsHere(b.Digest, nodes) || !s.store.Has(b.Digest, b.Size) {
			s.blobs.Delete(b.Digest)
			continue
		}
		holders := s.holders(b.Digest, nodes)
		unpromised[b.Digest] = len(holders)
		for _, id := range holders {
			questions[id] = append(questions[id], b)
		}
	}
	for id, blobs := range questions {
		promised, err := s.askKeeps(ctx, id, blobs)
		if err != nil {
			s.cfg.Logger.Debug("can't ask a node which blobs it keeps", "peer", id, "err", err)
		}
		for _, d := range slices.Compact(slices.Sorted(slices.Values(promised))) { // a digest counts once for each node
			unpromised[d]--
		}
	}
	for _, b := range page {
		if n, asked := unpromised[b.Digest]; asked && n == 0 {
			s.releaseBlob(b)
		}
	}
}

// releaseBlob moves a blob to removed/, unless this node has meanwhile become one that should hold it.
func (s *surplusBlobs) releaseBlob(b model.Blob) {
	s.deciding.Lock()
	defer s.deciding.Unlock()
	nodes := s.peers.Nodes()
	if len(nodes) == 0 || s.holdsHere(b.Digest, nodes) {
		return // an empty list of nodes means that the state can't be read
	}
	if err := s.store.Release(b.Digest); err != nil {
		s.cfg.Logger.Warn("can't remove a blob", "digest", b.Digest, "err", err)
		return
	}
	s.blobs.Delete(b.Digest)
}

// askKeeps returns those of the blobs that a node has and will keep. A node with another value of --replicas promises
// nothing: the two nodes disagree on how many copies there should be.
func (c *cluster) askKeeps(ctx context.Context, id model.NodeID, blobs []model.Blob) ([]digest.Digest, error) {
	return c.askList(ctx, id, fmt.Sprintf("keeps?replicas=%d", c.cfg.Replicas), blobs)
}

func (s *surplusBlobs) serveKeeps(w http.ResponseWriter, r *http.Request) {
	if asked := r.URL.Query().Get("replicas"); asked != strconv.Itoa(s.cfg.Replicas) {
		http.Error(w, fmt.Sprintf("this node has --replicas %d, not %s", s.cfg.Replicas, asked), http.StatusConflict)
		return
	}
	serveList(s.heldHere)(w, r)
}

// heldHere returns those of the blobs that this node has and should hold.
func (s *surplusBlobs) heldHere(blobs []model.Blob) []digest.Digest {
	s.deciding.Lock()
	defer s.deciding.Unlock()
	nodes := s.peers.Nodes()
	return digestsOf(blobs, func(b model.Blob) bool {
		return !s.leaving.Load() && s.holdsHere(b.Digest, nodes) && s.store.HasCopy(b.Digest, b.Size)
	})
}

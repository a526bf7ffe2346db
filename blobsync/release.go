package blobsync

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/internal/model"
	"pier/internal/wait"
)

// The pause between two tries to release a blob doubles from minReleaseBackoff to maxReleaseBackoff.
const (
	minReleaseBackoff = time.Second
	maxReleaseBackoff = 5 * time.Minute
)

// surplusBlobs are the copies on this disk that only other nodes should hold. Such a copy is released to the cache when
// the blob has all its replicas on nodes that come earlier in its order: on its holders, or on their substitutes.
type surplusBlobs struct {
	*cluster
	added chan struct{} // wakes run
	// releasing has the digests that this node is about to release. Other nodes can't rely on these copies. Otherwise two
	// nodes could each release a blob because the other one has it.
	releasing sync.Map

	mu    sync.Mutex
	blobs map[digest.Digest]*surplusBlob
}

type surplusBlob struct {
	model.Blob
	due     time.Time
	backoff time.Duration
}

// add notes a copy as surplus, and schedules a try to release it.
func (s *surplusBlobs) add(b model.Blob) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.blobs[b.Digest] = &surplusBlob{Blob: b, backoff: minReleaseBackoff}
	select {
	case s.added <- struct{}{}:
	default:
	}
}

func (s *surplusBlobs) remove(d digest.Digest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.blobs, d)
}

func (s *surplusBlobs) count() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return int64(len(s.blobs))
}

// run releases copies until ctx ends.
func (s *surplusBlobs) run(ctx context.Context) {
	for wait.Sleep(ctx, minReleaseBackoff) == nil {
		due, next := s.takeDue()
		for page := range slices.Chunk(due, pageSize) {
			s.release(ctx, page)
		}
		select {
		case <-ctx.Done():
		case <-s.added:
		case <-time.After(time.Until(next)):
		}
	}
}

// takeDue returns the blobs to try now, and the time of the next try.
func (s *surplusBlobs) takeDue() (due []model.Blob, next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	next = now.Add(maxReleaseBackoff)
	for _, b := range s.blobs {
		if !b.due.After(now) {
			due = append(due, b.Blob)
			b.due, b.backoff = now.Add(b.backoff), min(2*b.backoff, maxReleaseBackoff)
		}
		if b.due.Before(next) {
			next = b.due
		}
	}
	return due, next
}

// release moves the copies that aren't needed to the cache. It asks twice, so that other nodes can rely on the needed
// copies all the time. The first time, a node that would be left with the last replica verifies it.
func (s *surplusBlobs) release(ctx context.Context, blobs []model.Blob) {
	unneeded := s.unneeded(ctx, blobs, true)
	for _, b := range unneeded {
		s.releasing.Store(b.Digest, true)
	}
	defer s.releasing.Clear()
	for _, b := range s.unneeded(ctx, unneeded, false) {
		if err := s.store.Cache.Add(b.Digest, b.Size); err != nil {
			s.cfg.Logger.Warn("can't move a blob to the cache", "digest", b.Digest, "err", err)
			continue
		}
		s.remove(b.Digest)
		if s.layout().Holds(s.peers.ID(), b.Digest) { // the nodes have changed meanwhile
			_ = s.store.Cache.Keep(b.Digest) // the next comparison tries again
		}
	}
}

// unneeded returns the blobs that have all their replicas on better nodes than this one. It asks the holders first, and
// the other nodes only about the rest.
func (s *surplusBlobs) unneeded(ctx context.Context, blobs []model.Blob, verify bool) []model.Blob {
	self, layout := s.peers.ID(), s.layout()
	if n := layout.Node(self); n.ID == "" || n.Draining && !layout.IsCache(self) {
		return nil // the state can't be read, or this node will soon hold the blobs again
	}
	blobs = slices.DeleteFunc(slices.Clone(blobs), func(b model.Blob) bool {
		_, err := s.index.Blob(b.Digest)
		gone := errors.Is(err, ErrUnwanted) || layout.Holds(self, b.Digest) || !s.keepsFile(b)
		if gone {
			s.remove(b.Digest)
		}
		return gone
	})
	copies := make(map[digest.Digest][]model.NodeID, len(blobs))
	needed := func(b model.Blob) bool { return isNeeded(layout, self, b.Digest, copies[b.Digest]) }
	for _, holders := range []bool{true, false} {
		questions := make(map[model.NodeID][]model.Blob)
		for _, b := range blobs {
			asked := layout.Holders(b.Digest)
			if !holders && needed(b) {
				asked = without(layout.Active(), append(asked, self))
			} else if !holders {
				continue
			}
			for _, id := range asked {
				questions[id] = append(questions[id], b)
			}
		}
		s.collectKeeps(ctx, layout, questions, copies)
	}

	if verify && layout.Replicas() == 1 {
		blobs = slices.DeleteFunc(blobs, needed)
		for _, b := range blobs { // all other nodes that have the blob will release it too
			copies[b.Digest] = layout.Targets(b.Digest, func(n model.Node) bool {
				return slices.Contains(copies[b.Digest], n.ID)
			})
		}
		s.dropDamagedLastReplicas(ctx, blobs, copies)
	}

	return slices.DeleteFunc(blobs, needed)
}

// isNeeded reports whether a node is a target of a blob when only it and the others have the blob.
func isNeeded(layout *placement.Layout, self model.NodeID, d digest.Digest, others []model.NodeID) bool {
	targets := layout.Targets(d, func(n model.Node) bool { return n.ID == self || slices.Contains(others, n.ID) })
	return len(targets) < layout.Replicas() || slices.Contains(targets, self)
}

// collectKeeps asks each node that is up about its blobs, and adds the node to the copies of those that it keeps.
func (s *surplusBlobs) collectKeeps(
	ctx context.Context, layout *placement.Layout,
	questions map[model.NodeID][]model.Blob, copies map[digest.Digest][]model.NodeID,
) {
	for id, blobs := range questions {
		if !layout.Node(id).Up {
			continue
		}
		kept, err := s.askKeeps(ctx, id, blobs)
		if err != nil {
			s.cfg.Logger.Debug("can't ask a node which blobs it keeps", "peer", id, "err", err)
		}
		for _, d := range kept {
			copies[d] = append(copies[d], id)
		}
	}
}

// askKeeps returns those of the blobs that a node has and won't release without asking again. A node with another value
// of --replicas keeps nothing: the two nodes disagree on how many copies there should be.
func (c *cluster) askKeeps(ctx context.Context, id model.NodeID, blobs []model.Blob) ([]digest.Digest, error) {
	return c.askList(ctx, id, fmt.Sprintf("keeps?replicas=%d", c.cfg.Replication().Replicas), blobs)
}

func (s *surplusBlobs) serveKeeps(w http.ResponseWriter, r *http.Request) {
	replicas := s.cfg.Replication().Replicas
	if asked := r.URL.Query().Get("replicas"); asked != strconv.Itoa(replicas) {
		http.Error(w, fmt.Sprintf("this node keeps %d replicas, not %s", replicas, asked), http.StatusConflict)
		return
	}

	serveList(func(blobs []model.Blob) []digest.Digest { return digestsOf(blobs, s.keeps) })(w, r)
}

// keeps reports whether other nodes may rely on this node's copy of a blob.
func (s *surplusBlobs) keeps(b model.Blob) bool {
	_, releasing := s.releasing.Load(b.Digest)
	return !releasing && !s.leaving.Load() && s.store.HasReplica(b.Digest, b.Size)
}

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

// releaseBackoff spaces the attempts to release a surplus replica.
var releaseBackoff = wait.Backoff{First: time.Second, Longest: 5 * time.Minute}

// surplusBlobs tracks the replicas that are on this disk although only other nodes should hold them. Such a replica is
// released, that is, marked as cached, once the blob is fully replicated on nodes that rank higher than this node.
// Those nodes are the blob's holders, or substitutes for holders that are down or full. A replica is
// also surplus once the bucket has its blob.
type surplusBlobs struct {
	*cluster
	added chan struct{} // signals to run that a blob was added

	mu    sync.Mutex
	blobs map[digest.Digest]*surplusBlob
}

type surplusBlob struct {
	model.Blob
	due     time.Time // when to make the next attempt to release the replica
	backoff time.Duration
}

// add records a replica as surplus, and schedules an attempt to release it.
func (s *surplusBlobs) add(b model.Blob) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.blobs[b.Digest] = &surplusBlob{Blob: b, backoff: releaseBackoff.First}
	signal(s.added)
}

// retryAll schedules an attempt to release each surplus replica, and resets its backoff.
func (s *surplusBlobs) retryAll() {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, b := range s.blobs {
		b.due = time.Time{}
		b.backoff = releaseBackoff.First
		signal(s.added)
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

// run releases surplus replicas until ctx ends.
func (s *surplusBlobs) run(ctx context.Context) {
	for {
		if err := wait.Sleep(ctx, releaseBackoff.First); err != nil {
			return
		}
		if err := s.cfg.WaitChecked(ctx); err != nil {
			continue
		}

		due, next := s.takeDue()
		for page := range slices.Chunk(due, pageSize) {
			s.release(ctx, page)
		}

		select {
		case <-ctx.Done():
			return
		case <-s.added:
		case <-time.After(time.Until(next)):
		}
	}
}

// takeDue returns the blobs that are due for a release attempt, and schedules their retries in case the attempt fails.
// It also returns the time at which the next blob will be due.
func (s *surplusBlobs) takeDue() (due []model.Blob, next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	now := time.Now()
	next = now.Add(releaseBackoff.Longest)
	for _, b := range s.blobs {
		if !b.due.After(now) {
			due = append(due, b.Blob)
			b.due = now.Add(b.backoff)
			b.backoff = releaseBackoff.After(b.backoff)
		}

		if b.due.Before(next) {
			next = b.due
		}
	}

	return due, next
}

// release checks which of the given replicas the cluster no longer needs, and marks those as cached.
//
// It asks the other nodes twice. The first round finds the candidates, while other nodes can still rely on all of this
// node's replicas. This node then stops confirming the candidates, and the second round makes the final decision.
func (s *surplusBlobs) release(ctx context.Context, blobs []model.Blob) {
	if s.cfg.Bucket.Mode() != model.NoBucket {
		stored := s.pruneStale(s.layout(), filterBlobs(blobs, s.objectAllowsRelease))
		s.moveToCache(stored, func() []model.Blob { return s.coveredByBucket(ctx, stored) })

		blobs = filterBlobs(blobs, func(b model.Blob) bool { return !s.objectState(b).RelievesHolders() })
	}

	candidates := s.unneeded(ctx, blobs, true)
	s.moveToCache(candidates, func() []model.Blob { return s.unneeded(ctx, candidates, false) })
}

// moveToCache hides the replicas of the candidates, and then releases those that confirm returns.
func (s *surplusBlobs) moveToCache(candidates []model.Blob, confirm func() []model.Blob) {
	for _, b := range candidates {
		s.store.Releasing.Store(b.Digest, true)
	}
	defer s.store.Releasing.Clear()

	for _, b := range confirm() {
		if err := s.store.Cache.Add(b.Digest, b.Size); err != nil {
			s.cfg.Logger.Warn("can't move a blob to the cache", "digest", b.Digest, "err", err)
			continue
		}
		s.remove(b.Digest)

		// Undo the release if this node has become a holder in the meantime. If that fails, the next comparison of the
		// disk with the state finds the replica missing.
		if s.mustKeep(s.layout(), b) {
			_ = s.store.Cache.Keep(b.Digest)
		} else if !s.store.Cache.Has(b.Digest) {
			s.add(b) // A push has already taken the blob out of the cache again.
		}
	}
}

// unneeded returns the blobs that have all their replicas on nodes that rank higher than this one. If verify is true, a
// node that would be left with a blob's only replica must first verify it.
func (s *surplusBlobs) unneeded(ctx context.Context, blobs []model.Blob, verify bool) []model.Blob {
	self := s.peers.ID()
	layout := s.layout()

	// A draining storage node keeps its replicas, because it will hold them again after its restart.
	node := layout.Node(self)
	stateUnreadable := node.ID == ""
	willHoldAgain := node.Draining && !layout.IsCache(self)
	if stateUnreadable || willHoldAgain {
		return nil
	}

	blobs = s.pruneStale(layout, blobs)
	replicas := make(map[digest.Digest][]model.NodeID, len(blobs))
	needed := func(b model.Blob) bool { return isNeeded(layout, self, b.Digest, replicas[b.Digest]) }

	// Ask the holders first, and the other nodes only about the blobs for which that wasn't enough.
	holders := func(b model.Blob) []model.NodeID { return layout.Holders(b.Digest) }
	s.collectKeeps(ctx, layout, blobs, holders, replicas)

	others := func(b model.Blob) []model.NodeID { return without(layout.Active(), append(holders(b), self)) }
	s.collectKeeps(ctx, layout, filterBlobs(blobs, needed), others, replicas)

	if verify && layout.Replicas() == 1 {
		blobs = slices.DeleteFunc(blobs, needed)

		// Only the highest-ranking replica will remain, because the other nodes will release theirs too.
		for _, b := range blobs {
			hasReplica := func(n model.Node) bool { return slices.Contains(replicas[b.Digest], n.ID) }
			replicas[b.Digest] = layout.Targets(b.Digest, hasReplica)
		}
		s.dropDamagedLastReplicas(ctx, blobs, replicas)
	}

	return slices.DeleteFunc(blobs, needed)
}

// pruneStale stops tracking the blobs that no longer have a surplus replica on this node, and returns the other blobs.
func (s *surplusBlobs) pruneStale(layout *placement.Layout, blobs []model.Blob) []model.Blob {
	var surplus []model.Blob
	for _, b := range blobs {
		_, err := s.index.Blob(b.Digest)
		deleted := errors.Is(err, ErrUnwanted)

		if deleted || s.mustKeep(layout, b) || !s.keepsFile(b) {
			s.remove(b.Digest)
		} else {
			surplus = append(surplus, b)
		}
	}

	return surplus
}

// isNeeded reports whether the node self must keep its replica of a blob, given the other nodes that have one. The
// replica is needed if the blob has too few replicas, or if self is among the highest-ranking of these nodes.
func isNeeded(layout *placement.Layout, self model.NodeID, d digest.Digest, others []model.NodeID) bool {
	hasReplica := func(n model.Node) bool { return n.ID == self || slices.Contains(others, n.ID) }
	targets := layout.Targets(d, hasReplica)

	return len(targets) < layout.Replicas() || slices.Contains(targets, self)
}

// collectKeeps finds out which nodes keep a replica of each blob, and records them in replicas. For each blob, it asks
// the nodes that nodesOf returns, unless they are down.
func (s *surplusBlobs) collectKeeps(
	ctx context.Context, layout *placement.Layout, blobs []model.Blob, nodesOf func(model.Blob) []model.NodeID,
	replicas map[digest.Digest][]model.NodeID,
) {
	requests := make(map[model.NodeID][]model.Blob)
	for _, b := range blobs {
		for _, id := range nodesOf(b) {
			requests[id] = append(requests[id], b)
		}
	}

	for id, list := range requests {
		if !layout.Node(id).Up {
			continue
		}

		kept, err := s.askKeeps(ctx, id, list)
		if err != nil {
			s.cfg.Logger.Debug("can't ask a node which blobs it keeps", "peer", id, "err", err)
		}

		for _, d := range kept {
			replicas[d] = append(replicas[d], id)
		}
	}
}

// askKeeps returns the digests of the blobs that a node has, and won't release without first checking with the other
// nodes. askKeeps fails if that node and this node disagree on the number of replicas, since their decisions could then
// conflict. It also fails if that node is drained.
func (c *cluster) askKeeps(ctx context.Context, id model.NodeID, blobs []model.Blob) ([]digest.Digest, error) {
	return c.askList(ctx, id, fmt.Sprintf("keeps?replicas=%d", c.cfg.Replication().Replicas), blobs)
}

// serveKeeps handles the request that askKeeps sends.
func (s *surplusBlobs) serveKeeps(w http.ResponseWriter, r *http.Request) {
	ours := s.cfg.Replication().Replicas
	theirs := r.URL.Query().Get("replicas")
	if theirs != strconv.Itoa(ours) {
		message := fmt.Sprintf("the replicas setting is %d on this node, but %s on the requesting node", ours, theirs)
		http.Error(w, message, http.StatusConflict)
		return
	}

	// A drained node may be removed at any moment, and a caller that lags behind doesn't know that.
	if s.layout().Node(s.peers.ID()).Draining {
		http.Error(w, "this node is drained", http.StatusConflict)
		return
	}

	pick := func(blobs []model.Blob) []digest.Digest { return digestsOf(blobs, s.keeps) }
	serveList(pick)(w, r)
}

// keeps reports whether other nodes may rely on this node's replica of a blob.
func (s *surplusBlobs) keeps(b model.Blob) bool {
	return !s.leaving.Load() && s.store.HasReplica(b.Digest, b.Size)
}

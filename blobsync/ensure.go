package blobsync

import (
	"bufio"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/internal/wait"
)

// Ensure returns once each blob has as many checked and fsynced copies as a push needs, on nodes that should hold it.
// If such a node is down, doesn't answer or has no space, Ensure asks another node instead. That node keeps its copy
// until all nodes that should hold the blob have one. It repeats requests that fail, and returns as soon as there are
// enough copies. If no node receives bytes of the blobs for 30 s, it returns a *ShortError. If all nodes say
// that they lack a blob, it returns a *LostError.
func (s *Sync) Ensure(ctx context.Context, blobs []model.Blob) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := time.AfterFunc(ensureTimeout, cancel)
	defer timeout.Stop()
	grown := func() { timeout.Reset(ensureTimeout) }
	full := make(map[model.NodeID]bool) // nodes without space for one of the blobs
	for {
		err := s.ensure(ctx, blobs, full, grown)
		if _, short := errors.AsType[*ShortError](err); !short || ctx.Err() != nil {
			return err
		}
		s.refreshFull(ctx, s.peers.Nodes()) // a node may have stopped answering
	}
}

// ensure is one try of Ensure, and takes at most a third of ensureTimeout. The next try chooses the nodes again, since
// one of them may have failed. ensure ends early when it adds a node to full, and calls grown while bytes arrive.
func (s *Sync) ensure(ctx context.Context, blobs []model.Blob, full map[model.NodeID]bool, grown func()) error {
	ctx, cancel := context.WithTimeout(ctx, ensureTimeout/3)
	var asked sync.WaitGroup
	defer asked.Wait()
	defer cancel()
	nodes := s.full.silentAsDown(s.peers.Nodes())
	need := 0                                          // copies that each blob needs
	missing := make(map[digest.Digest]int, len(blobs)) // copies that each blob still lacks
	lists := make(map[model.NodeID][]model.Blob)
	for _, b := range blobs {
		if _, twice := missing[b.Digest]; twice {
			continue
		}
		need = s.copies(len(nodes), len(s.holders(b.Digest, nodes)))
		missing[b.Digest] = need
		for _, id := range s.pushTargets(b.Digest, nodes, full) {
			lists[id] = append(lists[id], b)
		}
	}
	answers := make(chan ensureAnswer, 64)
	for id, list := range lists {
		if id == s.peers.ID() { // an fsync can't be canceled, and a slow one must not delay the push
			go s.ensureOn(ctx, id, list, nodes, answers)
		} else {
			asked.Go(func() { s.ensureOn(ctx, id, list, nodes, answers) })
		}
	}
	late, lost := time.After(lostCheck), make(chan []digest.Digest, 1)
	for len(missing) > 0 {
		select {
		case <-late:
			left := slices.DeleteFunc(slices.Clone(blobs), func(b model.Blob) bool { return missing[b.Digest] == 0 })
			asked.Go(func() { lost <- s.missing.lostOf(ctx, left) })
		case digests := <-lost:
			if len(digests) > 0 {
				return &LostError{Digests: digests}
			}
		case a := <-answers:
			switch a.digest {
			case growingAnswer:
				grown()
			case fullAnswer:
				if !full[a.node] {
					full[a.node] = true
					cancel()
				}
			default:
				if missing[a.digest]--; missing[a.digest] <= 0 {
					delete(missing, a.digest)
				}
			}
		case <-ctx.Done():
			return &ShortError{Digests: slices.Collect(maps.Keys(missing)), Need: need}
		}
	}
	return nil
}

// lostCheck is how long a push waits for copies before it asks whether any node has its blobs.
const lostCheck = time.Second

// growingAnswer says, in place of a digest, that a node is receiving bytes of a missing blob.
const growingAnswer = "growing"

// ensureAnswer says that a node has a copy of a blob. With fullAnswer in place of a digest, it says that the node has
// no space for one of the blobs.
type ensureAnswer struct {
	node   model.NodeID
	digest digest.Digest
}

// ensureOn reports each blob of the list once, when the node has it. It retries until ctx ends.
func (s *Sync) ensureOn(
	ctx context.Context, id model.NodeID, list []model.Blob, nodes []model.Node, answers chan<- ensureAnswer,
) {
	left := make(map[digest.Digest]bool, len(list))
	for _, b := range list {
		left[b.Digest] = true
	}
	report := func(d digest.Digest) {
		if !left[d] && d != fullAnswer && d != growingAnswer {
			return // reported before, and a node has only one copy
		}
		delete(left, d)
		select {
		case answers <- ensureAnswer{id, d}:
		case <-ctx.Done():
		}
	}
	_ = wait.Backoff(ctx, firstPause, lastEnsurePause, func() bool {
		if id == s.peers.ID() {
			s.fetches.fetchForPush(ctx, list, report)
		} else if err := s.ensureOnPeer(ctx, id, list, nodes, report); err != nil && ctx.Err() == nil {
			s.cfg.Logger.Debug("can't ask a node to copy the blobs of a push", "peer", id, "err", err)
		}
		list = slices.DeleteFunc(list, func(b model.Blob) bool { return !left[b.Digest] })
		return len(list) == 0
	})
}

// confirmation is a node's answer that it has a blob. It is cached for confirmationAge, since images share layers and
// each push would ask for them again. It is ignored while the node is down. It is also ignored after the node has
// restarted or the blob was uploaded again, since the node's copy may be gone by then. A node that shouldn't hold the
// blob may delete its copy at any time, so its answer isn't cached.
type confirmation struct {
	node   model.NodeID
	epoch  uint64 // of the node
	digest digest.Digest
	since  uint64 // of the blob's last upload
}

const (
	confirmationAge  = time.Minute
	maxConfirmations = 10_000
)

func (s *Sync) ensureOnPeer(
	ctx context.Context, id model.NodeID, list []model.Blob, nodes []model.Node, report func(digest.Digest),
) error {
	var node model.Node
	if i := slices.IndexFunc(nodes, func(n model.Node) bool { return n.ID == id }); i >= 0 {
		node = nodes[i]
	}
	unknown := make(map[digest.Digest]model.Blob)
	for _, b := range list {
		at, known := s.confirmed.Get(confirmation{id, node.Epoch, b.Digest, b.Since})
		if known && node.Up && time.Since(at.(time.Time)) < confirmationAge {
			report(b.Digest)
		} else {
			unknown[b.Digest] = b
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	resp, err := s.post(ctx, id, "ensure", slices.Collect(maps.Values(unknown)))
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		d := digest.Digest(lines.Text())
		if b, asked := unknown[d]; asked && slices.Contains(s.holders(d, nodes), id) {
			s.confirmed.Add(confirmation{id, node.Epoch, d, b.Since}, time.Now())
		}
		report(d)
	}
	return lines.Err()
}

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

	"pier/blobsync/placement"
	"pier/internal/model"
	"pier/internal/wait"
)

// Ensure returns once each blob has the checked and fsynced copies that a push needs, see Layout.Durable. It asks the
// blob's holders, and a substitute for each holder that is down, doesn't answer or has no space. Copies of a large blob
// on other nodes count too, such as the origin's. All these nodes keep their copies until better nodes have the blob.
// Ensure repeats requests that fail. If no node receives bytes of the blobs for 30 s, it returns a *ShortError. If all
// nodes say that they lack a blob, it returns a *LostError. If too few nodes have room, it returns ErrNodesFull.
func (s *Sync) Ensure(ctx context.Context, blobs []model.Blob) error {
	durable := func(layout *placement.Layout, _, copies []model.NodeID) bool { return layout.Durable(copies) }
	return (&replicationRequest{s: s, blobs: blobs, enough: durable, full: make(map[model.NodeID]bool)}).run(ctx)
}

// displace makes a substitute keep the copy that this node has no room for. It reports whether the blob has all its
// replicas on other nodes now.
func (s *Sync) displace(ctx context.Context, b model.Blob) bool {
	if layout := s.layout(); len(layout.Active()) <= layout.Replicas() {
		return false
	}
	complete := false
	allTargets := func(layout *placement.Layout, targets, copies []model.NodeID) bool {
		complete = len(without(copies, []model.NodeID{s.peers.ID()})) >= layout.Replicas()
		return len(without(targets, copies)) == 0
	}
	r := &replicationRequest{s: s, blobs: []model.Blob{b}, enough: allTargets, full: map[model.NodeID]bool{s.peers.ID(): true}}
	if r.run(ctx) != nil || !complete {
		return false
	}

	s.surveyor.noteDisplaced()
	return true
}

// replicationRequest asks nodes to copy blobs.
type replicationRequest struct {
	s     *Sync
	blobs []model.Blob
	// enough reports whether a blob has enough copies. targets are the best nodes that can take it.
	enough func(layout *placement.Layout, targets, copies []model.NodeID) bool
	full   map[model.NodeID]bool // nodes without space for one of the blobs
	grown  func()                // is called while bytes arrive
}

func (r *replicationRequest) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := time.AfterFunc(ensureTimeout, cancel)
	defer timeout.Stop()
	r.grown = func() { timeout.Reset(ensureTimeout) }
	for {
		err := r.try(ctx)
		if _, short := errors.AsType[*ShortError](err); !short || ctx.Err() != nil {
			return err
		}
		r.s.refreshFull(ctx, r.s.layout()) // a node may have stopped answering
	}
}

// shortBlob is a blob that has too few copies yet.
type shortBlob struct {
	model.Blob
	targets, asked, replicas []model.NodeID
}

// choose returns the blobs with the nodes to ask. Holders that seem to be down are asked too, since gossip may be
// wrong. So are full nodes, which may have the blob already.
func (r *replicationRequest) choose(layout *placement.Layout) map[digest.Digest]*shortBlob {
	nodes := layout.Nodes()
	up := len(slices.DeleteFunc(slices.Clone(nodes), func(n model.Node) bool { return !n.Up || layout.IsCache(n.ID) }))
	anyNode := up < layout.Quorum() // too few nodes seem to be up, so this node's view doesn't help
	usable := func(n model.Node) bool { return (n.Up || anyNode) && !r.full[n.ID] }
	short := make(map[digest.Digest]*shortBlob, len(r.blobs))
	for _, b := range r.blobs {
		targets := layout.Targets(b.Digest, usable)
		asked := slices.Concat(targets, layout.Holders(b.Digest), slices.Collect(maps.Keys(r.full)))
		slices.Sort(asked)
		short[b.Digest] = &shortBlob{Blob: b, targets: targets, asked: slices.Compact(asked)}
	}
	return short
}

// try takes at most a third of ensureTimeout. The next try chooses the nodes again, since one of them may have failed.
// A try ends early when it finds a full node.
func (r *replicationRequest) try(ctx context.Context) error {
	s := r.s
	ctx, cancel := context.WithTimeout(ctx, ensureTimeout/3)
	var asked sync.WaitGroup
	defer asked.Wait()
	defer cancel()
	layout := s.silentAsDown(s.peers.Nodes())
	short, answers := r.choose(layout), make(chan ensureResponse, 64)
	ask := func(question string, nodes func(*shortBlob) []model.NodeID) {
		for id, list := range byNode(short, nodes) {
			if id == s.peers.ID() { // an fsync can't be canceled, and a slow one must not delay the push
				go s.ensureOn(ctx, layout, id, question, list, answers)
			} else {
				asked.Go(func() { s.ensureOn(ctx, layout, id, question, list, answers) })
			}
		}
	}
	ask(ensureEndpoint, func(b *shortBlob) []model.NodeID { return b.asked })
	late, lost := time.After(lostCheckDelay), make(chan []digest.Digest, 1)
	for len(short) > 0 {
		select {
		case <-late:
			ask(arrivedEndpoint, func(b *shortBlob) []model.NodeID { return b.bystanders(layout) })
			left := slices.DeleteFunc(slices.Clone(r.blobs), func(b model.Blob) bool { return short[b.Digest] == nil })
			asked.Go(func() { lost <- s.missing.lostOf(ctx, left) })
		case digests := <-lost:
			if len(digests) > 0 {
				return &LostError{Digests: digests}
			}
		case a := <-answers:
			switch b := short[a.digest]; {
			case a.digest == growingResponse:
				r.grown()
			case a.digest == fullResponse && !r.full[a.node]:
				r.full[a.node] = true
				cancel()
			case b != nil:
				if b.replicas = append(b.replicas, a.node); r.enough(layout, b.targets, b.replicas) {
					delete(short, a.digest)
				}
			}
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.DeadlineExceeded) && r.blockedByFullDisks(layout, short) {
				return ErrNodesFull
			}
			return &ShortError{Digests: slices.Collect(maps.Keys(short)), Need: layout.Quorum()}
		}
	}
	return nil
}

// blockedByFullDisks reports whether full disks keep a blob from ever getting enough copies.
func (r *replicationRequest) blockedByFullDisks(layout *placement.Layout, short map[digest.Digest]*shortBlob) bool {
	roomy := without(layout.Storing(), slices.Collect(maps.Keys(r.full)))
	for _, b := range short {
		if len(r.full) > 0 && !layout.Durable(slices.Concat(roomy, b.replicas)) {
			return true
		}
	}
	return false
}

// bystanders returns the nodes that weren't asked to copy a large blob. Its origin and the followers of its upload may
// be among them.
func (b *shortBlob) bystanders(layout *placement.Layout) []model.NodeID {
	if b.Size < largeBlob {
		return nil
	}
	return slices.DeleteFunc(without(layout.Active(), b.asked), func(id model.NodeID) bool { return !layout.Node(id).Up })
}

// byNode returns for each node the blobs that it is to be asked for.
func byNode(short map[digest.Digest]*shortBlob, nodes func(*shortBlob) []model.NodeID) map[model.NodeID][]model.Blob {
	lists := make(map[model.NodeID][]model.Blob)
	for _, b := range short {
		for _, id := range nodes(b) {
			lists[id] = append(lists[id], b.Blob)
		}
	}
	return lists
}

// The questions of a push: ensureEndpoint makes a node download the blobs, and arrivedEndpoint doesn't.
const (
	ensureEndpoint  = "ensure"
	arrivedEndpoint = "ensure?arrived=1"
)

// lostCheckDelay is how long a push waits for copies before it asks whether any node has its blobs.
const lostCheckDelay = time.Second

// growingResponse says, in place of a digest, that a node is receiving bytes of a missing blob.
const growingResponse = "growing"

// ensureResponse says that a node has a copy of a blob. With fullResponse in place of a digest, it says that the node has
// no space for one of the blobs.
type ensureResponse struct {
	node   model.NodeID
	digest digest.Digest
}

// ensureOn reports each blob of the list once, when the node has it. It retries until ctx ends.
func (s *Sync) ensureOn(
	ctx context.Context, layout *placement.Layout, id model.NodeID, question string, list []model.Blob,
	answers chan<- ensureResponse,
) {
	left := make(map[digest.Digest]bool, len(list))
	for _, b := range list {
		left[b.Digest] = true
	}
	report := func(d digest.Digest) {
		if !left[d] && d != fullResponse && d != growingResponse {
			return // reported before, and a node has only one copy
		}
		delete(left, d)
		select {
		case answers <- ensureResponse{id, d}:
		case <-ctx.Done():
		}
	}
	_ = wait.Backoff(ctx, minBackoff, maxEnsureBackoff, func() bool {
		if id == s.peers.ID() && question == arrivedEndpoint {
			s.fetches.fetchForPush(ctx, s.arrived(list), report)
		} else if id == s.peers.ID() {
			s.fetches.fetchForPush(ctx, list, report)
		} else if err := s.ensureOnPeer(ctx, layout, id, question, list, report); err != nil && ctx.Err() == nil {
			s.cfg.Logger.Debug("can't ask a node to copy the blobs of a push", "peer", id, "err", err)
		}
		list = slices.DeleteFunc(list, func(b model.Blob) bool { return !left[b.Digest] })
		return len(list) == 0
	})
}

// confirmation is a node's answer that it has a blob. It is cached for confirmationTTL, since images share layers and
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
	confirmationTTL  = time.Minute
	maxConfirmations = 10_000
)

func (s *Sync) ensureOnPeer(
	ctx context.Context, layout *placement.Layout, id model.NodeID, question string, list []model.Blob,
	report func(digest.Digest),
) error {
	node := layout.Node(id)
	unknown := make(map[digest.Digest]model.Blob)
	for _, b := range list {
		at, known := s.confirmed.Get(confirmation{id, node.Epoch, b.Digest, b.Since})
		if known && node.Up && time.Since(at) < confirmationTTL {
			report(b.Digest)
		} else {
			unknown[b.Digest] = b
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	resp, err := s.post(ctx, id, question, slices.Collect(maps.Values(unknown)))
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		d := digest.Digest(lines.Text())
		if b, asked := unknown[d]; asked && layout.Holds(id, d) {
			s.confirmed.Add(confirmation{id, node.Epoch, d, b.Since}, time.Now())
		}
		report(d)
	}
	return lines.Err()
}

// arrived returns those of the blobs that are on this disk, or are being downloaded.
func (s *Sync) arrived(blobs []model.Blob) []model.Blob {
	return slices.DeleteFunc(slices.Clone(blobs), func(b model.Blob) bool { return !s.IsArriving(b) })
}

// countsHere reports whether a push may count this node's copy. The copies of a leaving node never count. Those of a
// draining node count only if too few other nodes can take the blob. Get the layout after storing the file: an older
// one may not show that this node has begun to drain, and the drain could miss the file.
func (c *cluster) countsHere(layout *placement.Layout, d digest.Digest) bool {
	self := c.peers.ID()
	if !layout.Node(self).Draining || layout.Holds(self, d) {
		return !c.leaving.Load()
	}

	// This node must judge the other nodes as the push does, or the push would wait for it in vain.
	c.refreshFull(context.Background(), layout)
	roomy, _ := c.full.split(layout.Storing())
	targets := c.silentAsDown(layout.Nodes()).Targets(d, func(n model.Node) bool {
		return n.Up && slices.Contains(roomy, n.ID)
	})

	return slices.Contains(targets, self) && !c.leaving.Load()
}

// counted lists the blobs on this disk that a push may count, and the others.
func (c *cluster) counted(blobs []model.Blob) (here []digest.Digest, others []model.Blob) {
	held := make([]bool, len(blobs))
	for i, b := range blobs {
		held[i] = c.store.HasReplica(b.Digest, b.Size)
	}
	layout := c.layout()
	for i, b := range blobs {
		if held[i] && c.countsHere(layout, b.Digest) {
			here = append(here, b.Digest)
		} else {
			others = append(others, b)
		}
	}
	return here, others
}

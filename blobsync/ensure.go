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
	"pier/internal/peerstats"
	"pier/internal/timing"
	"pier/internal/wait"
)

// Ensure consists of three nested loops, from the outside in:
//
//  1. awaitSpace may repeat the whole request while uploads to a bucket free up space on full nodes.
//  2. replicationRequest.run makes attempts. Each attempt chooses its nodes from the current layout.
//  3. ensureOn repeats the call to one node until that node has confirmed its blobs or the attempt ends.

// Ensure waits until each blob has enough verified and fsynced replicas for a push to be acknowledged, as defined by
// placement.Layout.Durable. A blob whose object counts needs no replicas.
//
// Ensure asks each blob's holders (the nodes that should store it) to fetch the blob, and retries failed requests. If a
// holder is unusable, late or full, Ensure also asks another node. For a large blob, existing replicas on other
// nodes count too, such as the replica on the node that received the upload. Each of these nodes keeps its replica
// until the nodes that placement prefers have the blob.
//
// Ensure returns a *TooFewReplicasError if ctx ends or replication makes no progress for 30 seconds, a *LostError if no
// node has one of the blobs, and ErrNodesFull if too few nodes have free space.
func (s *Sync) Ensure(ctx context.Context, blobs []model.Blob) error {
	defer timing.Track(ctx, timing.Replicas)()

	request := &replicationRequest{
		s:                 s,
		blobs:             blobs,
		replacesLateNodes: true,
		hedging:           newHedging(len(blobs)),
		full:              make(map[model.NodeID]bool),
		enough: func(layout *placement.Layout, _, replicas []model.NodeID) bool {
			return layout.Durable(replicas)
		},
	}

	return s.awaitSpace(ctx, func() error { return request.run(ctx) })
}

// displace asks another node to keep a replica that this node has no space for. It reports whether the blob now has all
// its replicas on other nodes.
func (s *Sync) displace(ctx context.Context, b model.Blob) bool {
	layout := s.layout()
	hasSpareNodes := len(layout.Active()) > layout.Replicas()
	if !hasSpareNodes {
		return false
	}

	self := s.peers.ID()
	fullyReplicated := false
	request := &replicationRequest{
		s:     s,
		blobs: []model.Blob{b},
		full:  map[model.NodeID]bool{self: true},
		enough: func(layout *placement.Layout, targets, replicas []model.NodeID) bool {
			elsewhere := without(replicas, []model.NodeID{self})
			fullyReplicated = len(elsewhere) >= layout.Replicas()

			return len(without(targets, replicas)) == 0
		},
	}

	err := request.run(ctx)
	if err != nil || !fullyReplicated {
		return false
	}

	s.surveyor.noteDisplaced()
	return true
}

// replicationRequest asks nodes to fetch blobs, and waits until enough of them have confirmed their replicas.
type replicationRequest struct {
	s     *Sync
	blobs []model.Blob

	// isSecondCopy is true for the request of AwaitSecondCopy, whose copy needn't be durable yet. Only such a request
	// uses the next three fields.
	isSecondCopy bool

	present []model.NodeID // the nodes that count as having the blobs, without being asked
	content []byte         // the bytes of the only blob, if the requests should carry them
	first   model.NodeID   // the node that gets a head start, if any

	// enough reports whether the confirmed replicas of a blob are sufficient. targets are the highest-ranking nodes that
	// can store the blob.
	enough func(layout *placement.Layout, targets, replicas []model.NodeID) bool

	full    map[model.NodeID]bool // the nodes that had no space for one of the blobs
	working map[model.NodeID]bool // for each node that was asked, false if its latest news is a failed request
	timeout *time.Timer           // ends the request, and is reset whenever a node reports progress

	began time.Time

	// replacesLateNodes makes the request ask a substitute for each node that fails or is late, because a client is
	// waiting. Otherwise, the request waits for the nodes that it has chosen.
	replacesLateNodes bool
	hedging           hedging
}

// run makes attempts until the blobs have enough replicas, or the request fails or times out.
func (r *replicationRequest) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	r.began = time.Now()
	r.working = make(map[model.NodeID]bool)
	r.timeout = time.AfterFunc(ensureTimeout, cancel)
	defer r.timeout.Stop()

	for {
		err := r.try(ctx)

		_, tooFewReplicas := errors.AsType[*TooFewReplicasError](err)
		if !tooFewReplicas || ctx.Err() != nil {
			return err
		}
	}
}

// shortBlob is a blob that doesn't have enough confirmed replicas yet.
type shortBlob struct {
	model.Blob
	targets  []model.NodeID // the highest-ranking nodes that can store the blob
	asked    []model.NodeID // the nodes that are asked to fetch the blob, which include the targets
	replicas []model.NodeID // the nodes that have confirmed a replica
}

// unusableAsDown returns a layout in which the unusable nodes are marked as down.
func (c *cluster) unusableAsDown(nodes []model.Node) *placement.Layout {
	marked := slices.Clone(nodes)

	var up []model.NodeID
	for i, n := range marked {
		marked[i].Up = c.cfg.PeerStats.Usable(n)
		if marked[i].Up {
			up = append(up, n.ID)
		}
	}

	// If too few nodes would remain for a push, ignore the probes, because this node may be the slow one.
	layout := c.layoutOf(marked)
	if !layout.Durable(up) {
		return c.layoutOf(nodes)
	}

	return layout
}

// choose decides which nodes to ask for a replica of each blob.
func (a *replicationAttempt) choose() {
	storageNodesUp := 0
	for _, n := range a.layout.Nodes() {
		if n.Up && !a.layout.IsCache(n.ID) {
			storageNodesUp++
		}
	}

	// If too few nodes seem to be up for a quorum, the push can succeed only if gossip is wrong.
	a.ignoreGossip = storageNodesUp < a.layout.Quorum()

	for _, b := range a.blobs {
		if a.s.objectState(b).ReplacesReplicas() {
			continue
		}

		targets := a.layout.Targets(b.Digest, a.canStore)

		// Also ask holders that seem to be down, because gossip may be wrong, and full nodes, because they may already
		// have the blob.
		asked := slices.AppendSeq(slices.Concat(targets, a.layout.Holders(b.Digest), a.present), maps.Keys(a.full))
		asked = append(asked, a.hedging.substitutes[b.Digest]...)
		slices.Sort(asked)

		a.short[b.Digest] = &shortBlob{
			Blob:     b,
			targets:  targets,
			asked:    slices.Compact(asked),
			replicas: slices.Clone(a.present),
		}
	}
}

func (a *replicationAttempt) canStore(n model.Node) bool {
	return (n.Up || a.ignoreGossip) && !a.full[n.ID]
}

// replicationAttempt is one attempt of a replicationRequest, with a fixed layout.
type replicationAttempt struct {
	*replicationRequest
	layout       *placement.Layout
	short        map[digest.Digest]*shortBlob // the blobs that the attempt is still waiting for
	stored       map[model.NodeID]int64       // the total size of the blobs that each node has confirmed
	ignoreGossip bool

	responses chan ensureResponse
	requests  sync.WaitGroup
	cancel    context.CancelFunc
}

// try makes one attempt to replicate the blobs. It returns a *TooFewReplicasError after a third of ensureTimeout, or as
// soon as a node turns out to be full, so that the next attempt can choose other nodes.
func (r *replicationRequest) try(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, ensureTimeout/3)

	attempt := &replicationAttempt{
		replicationRequest: r,
		layout:             r.s.unusableAsDown(r.s.peers.Nodes()),
		short:              make(map[digest.Digest]*shortBlob, len(r.blobs)),
		stored:             make(map[model.NodeID]int64),
		responses:          make(chan ensureResponse, 64),
		cancel:             cancel,
	}
	defer attempt.requests.Wait()
	defer cancel()

	attempt.choose()
	attempt.ask(ctx, ensureEndpoint, func(b *shortBlob) []model.NodeID { return b.asked })
	return attempt.wait(ctx)
}

// ask starts requests for the blobs that still lack replicas, to the nodes that nodesOf returns for each blob.
func (a *replicationAttempt) ask(ctx context.Context, endpoint string, nodesOf func(*shortBlob) []model.NodeID) {
	for id, blobs := range byNode(a.short, nodesOf) {
		if slices.Contains(a.present, id) {
			continue
		}
		if _, wasAsked := a.working[id]; !wasAsked && endpoint == ensureEndpoint {
			a.working[id] = true
		}

		ensure := func() { a.ensureOn(ctx, id, endpoint, blobs) }

		if id == a.s.peers.ID() {
			// Nothing waits for this goroutine: a local fsync can't be canceled, and a slow one must not delay the push.
			go ensure()
		} else {
			a.requests.Go(ensure)
		}
	}
}

// wait collects the nodes' responses until every blob has enough replicas, or the attempt fails.
func (a *replicationAttempt) wait(ctx context.Context) error {
	var checkHedge <-chan time.Time
	if a.replacesLateNodes {
		checkHedge = time.After(peerstats.MinHedgeDelay)
	}

	takingLong := time.After(lostCheckDelay)
	lost := make(chan []digest.Digest, 1)

	for len(a.short) > 0 {
		select {
		case response := <-a.responses:
			a.record(ctx, response)

		case <-checkHedge:
			checkHedge = time.After(a.hedgeIfOverdue(ctx))

		case <-takingLong:
			// Look for replicas on the nodes that weren't asked, and check that the blobs still exist at all.
			a.ask(ctx, arrivedEndpoint, func(b *shortBlob) []model.NodeID { return b.bystanders(a.layout) })

			remaining := filterBlobs(a.blobs, func(b model.Blob) bool { return a.short[b.Digest] != nil })
			a.requests.Go(func() { lost <- a.s.missing.lostOf(ctx, remaining) })

		case digests := <-lost:
			if len(digests) > 0 {
				return &LostError{Digests: digests}
			}

		case <-ctx.Done():
			timedOut := errors.Is(ctx.Err(), context.DeadlineExceeded)
			if timedOut && a.blockedByFullDisks() {
				return ErrNodesFull
			}
			return &TooFewReplicasError{Digests: slices.Collect(maps.Keys(a.short)), Need: a.layout.Quorum()}
		}
	}

	return nil
}

// record updates the attempt with one response from a node.
func (a *replicationAttempt) record(ctx context.Context, response ensureResponse) {
	switch response.kind {
	case downloadGrowing:
		a.working[response.node] = true
		a.timeout.Reset(ensureTimeout)

	case nodeFailed:
		a.working[response.node] = false
		a.replaceFailed(ctx, response.node)

	case nodeUnusable:
		a.replaceFailed(ctx, response.node)

	case diskFull:
		// End the attempt, so that the next one chooses a substitute for the node.
		if !a.full[response.node] {
			a.full[response.node] = true
			a.cancel()
		}

	case replicaConfirmed:
		b := a.short[response.digest]
		if b == nil {
			return
		}

		// A quick response says nothing about the node's speed, because the node may have had the blob already.
		a.stored[response.node] += b.Size
		if elapsed := time.Since(a.began); b.Size > smallBlob && elapsed > peerstats.MinHedgeDelay {
			a.s.cfg.PeerStats.NoteTransfer(response.node, a.stored[response.node], elapsed)
		}

		b.replicas = append(b.replicas, response.node)
		if a.enough(a.layout, b.targets, b.replicas) {
			delete(a.short, response.digest)
			a.hedging.noteProgress(len(a.short))
		}
	}
}

// blockedByFullDisks reports whether a blob would have too few replicas even if every node with free space stored it.
func (a *replicationAttempt) blockedByFullDisks() bool {
	if len(a.full) == 0 {
		return false
	}

	notFull := without(a.layout.Storing(), slices.Collect(maps.Keys(a.full)))
	for _, b := range a.short {
		if !a.layout.Durable(slices.Concat(notFull, b.replicas)) {
			return true
		}
	}

	return false
}

// bystanders returns the running nodes that weren't asked to fetch a large blob. They may have the blob anyway, because
// they received or tailed its upload. For a smaller blob, bystanders returns nil.
func (b *shortBlob) bystanders(layout *placement.Layout) []model.NodeID {
	if b.Size < largeBlob {
		return nil
	}

	notAsked := without(layout.Active(), b.asked)
	return slices.DeleteFunc(notAsked, func(id model.NodeID) bool { return !layout.Node(id).Up })
}

// byNode groups blobs by the nodes that nodesOf returns for them, so that each node needs only one request.
func byNode(short map[digest.Digest]*shortBlob, nodesOf func(*shortBlob) []model.NodeID) map[model.NodeID][]model.Blob {
	lists := make(map[model.NodeID][]model.Blob)
	for _, b := range short {
		for _, id := range nodesOf(b) {
			lists[id] = append(lists[id], b.Blob)
		}
	}

	return lists
}

const (
	// ensureEndpoint makes a node download the listed blobs, and confirm each replica.
	ensureEndpoint = "ensure"
	// arrivedEndpoint makes a node confirm only the blobs that it already has or is already downloading.
	arrivedEndpoint = "ensure?arrived=1"
)

// lostCheckDelay is how long a push waits for replicas before it checks whether any node has its blobs at all.
const lostCheckDelay = time.Second

// responseKind says what a waiting push has learned about a node.
type responseKind string

// Nodes send the values of downloadGrowing and diskFull to each other, so those must not change.
const (
	replicaConfirmed responseKind = "confirmed" // the node has a replica that the push may count
	downloadGrowing  responseKind = "growing"   // one of the node's downloads is making progress
	diskFull         responseKind = "full"      // the node's disk has refused a blob
	nodeFailed       responseKind = "failed"    // a request has failed; never sent
	nodeUnusable     responseKind = "unusable"  // a probe is late, or has found the node unusable; never sent
)

// ensureResponse is one piece of news about a node for a waiting push.
type ensureResponse struct {
	kind   responseKind
	digest digest.Digest // set only for replicaConfirmed
	node   model.NodeID  // filled in by ensureOn
}

func confirmReplica(d digest.Digest) ensureResponse {
	return ensureResponse{kind: replicaConfirmed, digest: d}
}

// line returns the response as nodes send it: the digest for a confirmation, and otherwise the kind.
func (r ensureResponse) line() string {
	if r.kind == replicaConfirmed {
		return string(r.digest)
	}
	return string(r.kind)
}

// parseEnsureResponse is the inverse of ensureResponse.line. The caller must ignore digests that it hasn't asked for.
func parseEnsureResponse(line string) ensureResponse {
	if kind := responseKind(line); kind == downloadGrowing || kind == diskFull {
		return ensureResponse{kind: kind}
	}
	return confirmReplica(digest.Digest(line))
}

// ensureOn asks a node, possibly this one, to replicate the blobs, and sends the node's replies to the responses
// channel. It retries until the node has confirmed all blobs or ctx ends. It modifies the blobs slice.
func (a *replicationAttempt) ensureOn(ctx context.Context, id model.NodeID, endpoint string, blobs []model.Blob) {
	s := a.s

	unconfirmed := make(map[digest.Digest]bool, len(blobs))
	for _, b := range blobs {
		unconfirmed[b.Digest] = true
	}

	send := func(response ensureResponse) {
		response.node = id
		select {
		case a.responses <- response:
		case <-ctx.Done():
		}
	}

	// Forward each digest only once, so that the node's replica can't be counted twice.
	report := func(response ensureResponse) {
		if response.kind != replicaConfirmed || unconfirmed[response.digest] {
			delete(unconfirmed, response.digest)
			send(response)
		}
	}

	stop := s.cfg.PeerStats.AfterUnusable(id, func() { send(ensureResponse{kind: nodeUnusable}) })
	defer stop()

	_ = wait.Backoff{First: minBackoff, Longest: 4 * time.Second}.Retry(ctx, func() bool {
		switch {
		case id != s.peers.ID():
			err := a.ensureOnPeer(ctx, id, endpoint, blobs, report)
			if err != nil && ctx.Err() == nil {
				s.cfg.Logger.Debug("can't ask a node to replicate the blobs of a push", "peer", id, "err", err)
			}
		case endpoint == arrivedEndpoint:
			s.fetches.fetchForPush(ctx, s.arrived(blobs), report)
		default:
			s.fetches.fetchForPush(ctx, blobs, report)
		}

		blobs = slices.DeleteFunc(blobs, func(b model.Blob) bool { return !unconfirmed[b.Digest] })

		// A node hasn't failed if the end of the attempt has cut its request short.
		if len(blobs) > 0 && endpoint == ensureEndpoint && ctx.Err() == nil {
			send(ensureResponse{kind: nodeFailed})
		}

		return len(blobs) == 0
	})
}

// confirmation is the cache key for a node's statement that it has a replica of a blob. These statements are cached
// because images share layers, and every push would otherwise ask about the same layers again.
//
// The key changes when the node restarts or the blob is uploaded again, since the replica may be gone by then.
type confirmation struct {
	node   model.NodeID
	epoch  uint64 // the node's model.Node.Epoch, which increases with each restart
	digest digest.Digest
	since  uint64 // the log index of the blob's last upload
}

func newConfirmation(n model.Node, b model.Blob) confirmation {
	return confirmation{node: n.ID, epoch: n.Epoch, digest: b.Digest, since: b.Since}
}

// These constants limit the age and the number of cached confirmations.
const (
	confirmationTTL  = time.Minute
	maxConfirmations = 10_000
)

// ensureOnPeer sends one request for replicas to another node, and calls report with each line of the response. If the
// node is up, blobs that it has confirmed recently are reported without asking it again.
func (a *replicationAttempt) ensureOnPeer(
	ctx context.Context, id model.NodeID, endpoint string, blobs []model.Blob, report func(ensureResponse),
) error {
	s := a.s
	node := a.layout.Node(id)

	// With a bucket, even a holder may release its replica at any time.
	trustsCache := node.Up && s.cfg.Bucket.Mode() == model.NoBucket

	unconfirmed := make(map[digest.Digest]model.Blob)
	for _, b := range blobs {
		confirmedAt, cached := s.confirmed.Get(newConfirmation(node, b))
		if cached && trustsCache && time.Since(confirmedAt) < confirmationTTL {
			report(confirmReplica(b.Digest))
		} else {
			unconfirmed[b.Digest] = b
		}
	}
	if len(unconfirmed) == 0 {
		return nil
	}

	body, err := a.open(ctx, id, endpoint, slices.Collect(maps.Values(unconfirmed)))
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }()

	lines := bufio.NewScanner(body)
	for lines.Scan() {
		response := parseEnsureResponse(lines.Text())

		// Cache only the confirmations of holders. Any other node may release its replica at any time. Garbage
		// collection may also remove a blob that isn't linked yet.
		b, asked := unconfirmed[response.digest]
		if isLinked := b.Since != 0; asked && isLinked && a.layout.Holds(id, b.Digest) {
			s.confirmed.Add(newConfirmation(node, b), time.Now())
		}

		report(response)
	}

	return lines.Err()
}

// arrived returns the blobs that this node already has or is downloading.
func (s *Sync) arrived(blobs []model.Blob) []model.Blob {
	return filterBlobs(blobs, s.IsArriving)
}

// countsHere reports whether a push may count this node's replica of a blob. The replicas of a leaving node never
// count. Those of a draining node count only if too few other nodes can store the blob.
//
// The caller must get the layout after the file was stored. An older layout may not show that this node has begun to
// drain, and the drain could then miss the file.
func (c *cluster) countsHere(layout *placement.Layout, d digest.Digest) bool {
	self := c.peers.ID()
	if !layout.Node(self).Draining || layout.Holds(self, d) {
		return !c.leaving.Load()
	}

	// Choose the targets in the same way as the node that handles the push, so that the push doesn't wait for a replica
	// that this node will never confirm.
	c.refreshFull(context.Background(), layout)
	notFull, _ := c.full.split(layout.Storing())
	targets := c.unusableAsDown(layout.Nodes()).Targets(d, func(n model.Node) bool {
		return n.Up && slices.Contains(notFull, n.ID)
	})

	return slices.Contains(targets, self) && !c.leaving.Load()
}

// counted splits blobs into two lists: present contains the blobs whose local replica a push may count, and others
// contains the rest.
func (c *cluster) counted(blobs []model.Blob) (present []digest.Digest, others []model.Blob) {
	hasReplica := make([]bool, len(blobs))
	for i, b := range blobs {
		hasReplica[i] = c.store.HasReplica(b.Digest, b.Size)
	}

	// countsHere needs a layout that was read after the files were checked.
	layout := c.layout()
	for i, b := range blobs {
		if hasReplica[i] && c.countsHere(layout, b.Digest) {
			present = append(present, b.Digest)
		} else {
			others = append(others, b)
		}
	}

	return present, others
}

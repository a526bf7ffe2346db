package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pier/cluster"
	"pier/cluster/health"
	"pier/cmd/pier/datadir"
	"pier/internal/logqueue"
	"pier/internal/wait"
)

// This file decides when automation may stop the next node, which /readyz?for=restart reports. Pier promises that
// restarting or replacing one node at a time loses no image.
//
// A node is ready once it has caught up, however long that takes. Kubernetes also routes clients by that probe, so
// there is one exception: a node stands in if another node is catching up too, or if it finds no majority and may serve
// pulls nevertheless.
//
// The exception doesn't apply to a node that is behind: one that started with an empty disk, and has never caught up.
// Only such a node also waits for the other nodes, because the cluster may have lost a disk. A file records that the
// node is behind, so that a restart changes nothing. Once it waits for nothing but a silent member, it stands in if no
// other node is ready.
//
// A node that most peers can't dial hasn't caught up either, because a rollout would spread its fault. It stands in
// only if no other node is ready.

const (
	// standInDelay is how long the other nodes must have been unable to spare this one before it stands in.
	standInDelay = time.Minute

	// undialableStandInDelay replaces standInDelay for a node that its peers can't dial. Clients have no ready node
	// during this time, so it is just long enough for two rounds of followCatchUp.
	undialableStandInDelay = 20 * time.Second

	// usualCatchUp is how long a node that lacks no blobs waits before it asks how the others are doing. It keeps an
	// ordinary restart from sending requests to every member.
	usualCatchUp = 10 * time.Second
)

// catchUp is a node's progress since its start.
type catchUp struct {
	// done stays set, because another node's failure must not take this one out of service.
	done atomic.Bool
	// behind is true if datadir.BehindFile existed when this node started.
	behind bool

	mu sync.Mutex
	// spared is when the other nodes last served the clients without this one, or else when this node started.
	spared time.Time
	// replicas is what the cluster's status last said about the replicas that this node waits for.
	replicas error
	// members is what the same status said about silent members.
	members error
}

// beginCatchUp continues where the previous start left off. members is the number of nodes that the state lists.
func (p *parts) beginCatchUp(members int) error {
	dir := p.cfg.DataDir
	isNew := p.state.AppliedIndex() == 0
	isRestored := !isNew && members < 2 && p.disks.isNewStore

	var err error
	switch {
	case p.disks.capacity == 0 || isRestored:
		datadir.ClearBehind(dir)
	case isNew:
		err = datadir.MarkBehind(dir)
	}

	p.catchUp.behind = datadir.IsBehind(dir)
	p.catchUp.spared = time.Now()
	p.catchUp.replicas = errors.New("this node is still counting the replicas")
	p.catchUp.members = errors.New("this node is still asking the other members")
	return err
}

// checkRestart returns nil if this node has caught up or stands in. Otherwise, the error says what it is waiting for.
// It doesn't contact other nodes.
func (p *parts) checkRestart() error {
	c := &p.catchUp
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.done.Load() {
		return nil
	}

	catchUpErr := p.checkCaughtUp()
	dialErr := p.cluster.CheckDialable()

	err := cmp.Or(catchUpErr, dialErr)
	if err == nil {
		datadir.ClearBehind(p.cfg.DataDir)
		c.done.Store(true)
		return nil
	}

	delay := standInDelay
	if errors.Is(dialErr, cluster.ErrUndialable) {
		err = dialErr // This is the likely cause of any other error.
		delay = undialableStandInDelay
	}

	mayStandIn := !c.behind || catchUpErr == nil || errors.Is(catchUpErr, health.ErrSilentMember)
	isOnOperatorsWord := p.cluster.ServesStale() && p.cluster.Leaderless() >= cluster.ElectionTimeout
	if standsIn := mayStandIn && (time.Since(c.spared) >= delay || isOnOperatorsWord); standsIn {
		return nil
	}

	return err
}

// checkCaughtUp returns nil if this node has nothing more to wait for. The caller must hold p.catchUp.mu.
func (p *parts) checkCaughtUp() error {
	if err := p.checkOwnProgress(); err != nil {
		return err
	}

	counts, err := p.state.Counts()
	if err != nil {
		return err
	}

	c := &p.catchUp
	hasBlobs := counts.Blobs > 0
	waitsForReplicas := hasBlobs && (c.behind || p.blobs.Stats().Overdue)
	if waitsForReplicas && c.replicas != nil {
		return c.replicas
	}

	// A cluster that has just formed doesn't have to wait for a status.
	mayBeSilent := func(m health.Member) bool { return m.State != "alive" }
	if c.behind && (hasBlobs || slices.ContainsFunc(p.cluster.Members(), mayBeSilent)) {
		return c.members
	}

	return nil
}

// checkOwnProgress returns nil if this node's state is current, it votes if it should, and it has no more blobs to
// fetch for the moment.
func (p *parts) checkOwnProgress() error {
	if err := p.cluster.CheckRejoined(); err != nil {
		return err
	}

	// A rolling restart must not stop the next node while this one may still turn out to be damaged.
	if !p.state.Checked() {
		return errors.New("this node is still checking its state file")
	}

	return p.blobs.CheckCaughtUp()
}

// followCatchUp runs until this node has caught up, and logs what it is waiting for.
func (p *parts) followCatchUp(ctx context.Context) error {
	began := time.Now()
	var reasons logqueue.Repeats

	return wait.Backoff{First: 100 * time.Millisecond, Longest: 2 * time.Second}.Retry(ctx, func() bool {
		err := p.checkRestart()
		if p.catchUp.done.Load() {
			return true
		}

		if err != nil && time.Since(began) > usualCatchUp && reasons.Allow(logqueue.WithoutNumbers(err.Error())) {
			p.opts.Logger.Info("not ready for the next restart yet", "reason", err)
		}

		p.consultAboutPort(ctx)
		p.consultMembers(ctx)
		return false
	})
}

// consultAboutPort asks the peers to dial this node. If they can't, any ready peer keeps this node from standing in.
// That needs no leader, because such a node may never hear from one.
func (p *parts) consultAboutPort(ctx context.Context) {
	p.cluster.DialBack(ctx)

	isUndialable := errors.Is(p.cluster.CheckDialable(), cluster.ErrUndialable)
	if !isUndialable || !p.cluster.FindReadyPeer(ctx) {
		return
	}

	p.catchUp.mu.Lock()
	defer p.catchUp.mu.Unlock()
	p.catchUp.spared = time.Now()
}

// consultMembers updates the fields of p.catchUp that depend on the cluster's status. No other goroutine changes them
// while the node runs, so it reads them without the lock.
func (p *parts) consultMembers(ctx context.Context) {
	c := &p.catchUp

	// The order matters: only a status from after this node has done its own part can vouch for the replicas.
	ownErr := p.checkOwnProgress()
	lacksBlobs := p.blobs.Stats().Overdue

	isSlow := lacksBlobs || time.Since(c.spared) > usualCatchUp
	isDue := ownErr == nil || (isSlow && !c.behind)
	if _, hasLeader := p.cluster.Leader(); !hasLeader || !isDue {
		return
	}

	// Without a quorum, the status says nothing about the replicas, so the previous result stands.
	status, err := p.cluster.Status(ctx)
	if err != nil || !status.Quorum {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	needsOnlyOnePeer := c.behind || p.cluster.CheckDialable() != nil
	isSpared := status.OthersCaughtUp() || (needsOnlyOnePeer && status.HasReadyPeer())
	if isSpared {
		c.spared = time.Now()
	}

	switch {
	case ownErr != nil:
		c.replicas = ownErr
	case c.behind:
		c.replicas = status.CheckReplicated()
		c.members = status.CheckSilentMembers()
	default:
		c.replicas = status.CheckCopied()
	}
}

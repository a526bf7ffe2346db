package cluster

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"pier/cluster/raftnet"
	"pier/internal/model"
)

// A node answers clients from its own state only while it holds a lease. The lease proves that the state contains every
// revocation whose command has returned, because such a command waits for the leases that began before it; see
// lease_revocation.go. DESIGN.md has the whole argument.

const (
	// leaseMargin is how much earlier than model.LeaseTime a node gives up its lease, so that its clock may run slower
	// than those of the nodes that wait for the lease to end.
	leaseMargin = 250 * time.Millisecond
	// renewInterval is the age at which a lease is renewed. What remains of the lease must outlast ElectionTimeout.
	renewInterval = 3 * time.Second
	// renewRetryInterval is the pause after a renewal has failed, unless the leader changes.
	renewRetryInterval = time.Second

	// ElectionTimeout is how long a node may be without a leader before it refuses the requests that need one. Until then,
	// they wait, because most outages are shorter.
	ElectionTimeout = 10 * time.Second
)

// lease is this node's right to answer clients from its own state. It is never stored, so a node starts without one. It
// is safe for concurrent use.
type lease struct {
	// began is the start of the latest read that has proved the state to be current, or nil before the first one.
	began atomic.Pointer[time.Time]
	// behind is the result of the last renewal, if that has found a node with a newer state.
	behind atomic.Pointer[BehindError]
	// atStandstill is set when the voters renew the lease without a leader, until a renewal fails.
	atStandstill atomic.Bool
	// hasFailed is true once an attempt to renew the lease has failed.
	hasFailed atomic.Bool
	// overridden is set by Cluster.ServeStale, until this node reaches a quorum again.
	overridden atomic.Bool

	// attempted is notified after each attempt to renew the lease, and needed when a request finds no lease.
	attempted, needed raftnet.Signal
}

// extend records that the state contains everything that was acknowledged before the given time.
func (l *lease) extend(began time.Time) {
	if current := l.began.Load(); current == nil || began.After(*current) {
		l.began.Store(&began)
	}
}

// isYoungerThan reports whether there is a lease, and it began less than the given time ago.
func (l *lease) isYoungerThan(age time.Duration) bool {
	began := l.began.Load()
	if began == nil {
		return false
	}

	now := time.Now()
	return elapsed(now.Sub(*began), now.Round(0).Sub(*began)) < age
}

// elapsed combines two measurements of the same span. The monotonic clock stands still while the machine is suspended,
// and the wall clock can be set back, so only the longer of the two is safe.
func elapsed(monotonic, wall time.Duration) time.Duration { return max(monotonic, wall) }

// HoldsLease reports whether this node has proved recently that its state is current. The only voter of a cluster needs
// no proof, because no change can be acknowledged without it.
func (n *node) HoldsLease() bool {
	if n.identity.isRemoved() {
		return false
	}
	return n.lease.isYoungerThan(model.LeaseTime-leaseMargin) || n.isOnlyVoter()
}

func (n *node) isOnlyVoter() bool {
	voters := votersOf(n.raft.Servers())
	return len(voters) == 1 && voters[0] == n.id
}

// ServesStale reports whether the operator lets this node answer clients from a state that may be outdated, through
// Config.ServeStale or Cluster.ServeStale.
func (n *node) ServesStale() bool { return n.cfg.ServeStale || n.lease.overridden.Load() }

// ServeStale lets this node answer clients from its own state until it reaches a quorum again. It writes nothing, so it
// also works on a halted node. If the node reaches a quorum now, ServeStale changes nothing. It returns ErrNotMember if
// this node was removed.
func (c *Cluster) ServeStale(ctx context.Context) error {
	if _, err := c.reader.reads.wait(ctx); err == nil {
		return nil
	}
	if err := cmp.Or(ctx.Err(), c.MembershipError()); err != nil {
		return err
	}

	c.lease.overridden.Store(true)
	c.lease.attempted.Notify()
	c.cfg.Logger.Warn("this node serves its own state until it reaches a quorum again; " +
		"its tags and permissions may be outdated")
	return nil
}

// EndServingStale undoes ServeStale.
func (c *Cluster) EndServingStale() { c.lease.overridden.Store(false) }

// noteQuorum ends the effect of ServeStale, because a leader has been confirmed by a majority.
func (n *node) noteQuorum() {
	if n.lease.overridden.Load() && n.lease.overridden.Swap(false) {
		n.cfg.Logger.Info("this node reaches a quorum again, and no longer serves an outdated state")
	}
}

// CheckLease returns nil if this node may answer clients from its own state. It doesn't block, and fails with:
//
//   - *BehindError if the requests can be relayed to the node that the error names.
//   - ErrNotMember if this node was removed from the cluster.
//   - *model.UnavailableError otherwise, which tells the operator what to do.
func (n *node) CheckLease() error {
	if n.HoldsLease() {
		return nil
	}
	if err := n.MembershipError(); err != nil {
		return err
	}

	// Another node's current answer is better than a stale one.
	if behind := n.lease.behind.Load(); behind != nil {
		return behind
	}

	// A node that has just started catches up first if it can, because it may have missed deletions while it was down.
	hasTriedToCatchUp := n.lease.began.Load() != nil || n.lease.hasFailed.Load()
	if n.lease.overridden.Load() || (n.cfg.ServeStale && hasTriedToCatchUp) {
		return nil
	}

	return Unproven(n.state.Halted())
}

// servesWithoutQuorum reports whether this node can serve tags although its ReadIndex fails.
func (n *node) servesWithoutQuorum() bool {
	return n.ServesStale() || n.isOnlyVoter() || n.lease.atStandstill.Load() || n.lease.behind.Load() != nil
}

// AwaitLease is like CheckLease, but first waits for a renewal, unless this node has already been without a leader for
// ElectionTimeout. It returns the error of ctx if that is canceled first.
func (n *node) AwaitLease(ctx context.Context) error {
	if n.HoldsLease() {
		return nil
	}

	timeout := time.NewTimer(ElectionTimeout)
	defer timeout.Stop()

	n.lease.needed.Notify()
	for {
		attempted := n.lease.attempted.Wait()

		err := n.CheckLease()
		isFinal := err == nil || errors.Is(err, ErrBehind) || errors.Is(err, ErrNotMember)
		if isFinal || n.Leaderless() >= ElectionTimeout {
			return err
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-timeout.C:
			return n.CheckLease()
		case <-attempted:
		}
	}
}

// leaseKeeper renews this node's lease when no client's read has done so.
type leaseKeeper struct {
	node    *node
	reads   *reader
	holders *leaseHolders

	// isRefusing is true after the log has said that this node has lost its lease.
	isRefusing bool
}

// run renews the lease until ctx is canceled.
func (k *leaseKeeper) run(ctx context.Context) error {
	l := &k.node.lease

	for ctx.Err() == nil {
		needed := l.needed.Wait()
		leaderChanged := k.node.raft.LeaderChange.Wait()

		k.holders.observe()
		err := k.renew(ctx)
		l.attempted.Notify()
		k.logChange(err)

		pause := renewRetryInterval
		if err == nil {
			pause = renewInterval - time.Since(*l.began.Load())
		} else {
			needed = nil // Clients must not make a failing node ask again and again.
		}

		select {
		case <-ctx.Done():
		case <-needed:
		case <-leaderChanged:
		case <-time.After(pause):
		}
	}

	return nil
}

// renew extends the lease if that is due. If another node has a state that this one can't catch up with, renew records
// that node as the target for relayed requests.
func (k *leaseKeeper) renew(ctx context.Context) error {
	l := &k.node.lease
	if l.isYoungerThan(renewInterval) {
		l.behind.Store(nil)
		return nil
	}

	err := k.reads.read(ctx)
	if err != nil && !errors.Is(err, ErrNotMember) && ctx.Err() == nil {
		err = k.reads.readAtStandstill(ctx, err, nil)
	}

	behind, isBehind := errors.AsType[*BehindError](err)
	if !isBehind || behind.Leader == "" {
		behind = nil
	}
	l.behind.Store(behind)

	if err != nil {
		l.hasFailed.Store(true)
		l.atStandstill.Store(false)
	}
	return err
}

// logChange tells the operator when this node begins and ceases to refuse clients. Behind a proxy, the clients may
// never see the node's own message. cause is the error of the last renewal.
func (k *leaseKeeper) logChange(cause error) {
	n := k.node
	isStarting := n.lease.began.Load() == nil && time.Since(n.started) < model.LeaseTime
	if isStarting || !n.inCluster() || n.identity.isRemoved() {
		return
	}

	err := n.CheckLease()
	isRefusing := err != nil && !errors.Is(err, ErrBehind)

	switch {
	case isRefusing && !k.isRefusing:
		n.cfg.Logger.Error("this node refuses clients, because it can't confirm that its tags and permissions are current",
			"remedy", model.StaleRemedy, "err", cause)
	case !isRefusing && k.isRefusing:
		n.cfg.Logger.Info("this node serves clients again")
	}
	k.isRefusing = isRefusing
}

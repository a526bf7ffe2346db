package propose

import (
	"context"
	"errors"
	"time"

	"pier/cluster"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	// quorumTimeout limits each attempt to confirm with a quorum that the local state is up to date.
	quorumTimeout = 5 * time.Second

	// ElectionTimeout is how long a node may be without a leader before it rejects pushes. Until then, pushes wait for a
	// new leader, because most outages are shorter.
	ElectionTimeout = 10 * time.Second

	// CatchUpTimeout limits how long a node that can reach a majority waits for its own slow disk to catch up.
	// catchUpInterval is the delay between attempts.
	CatchUpTimeout  = 30 * time.Second
	catchUpInterval = 100 * time.Millisecond
)

// Freshness is the consistency level of a read: it says how up to date the local state must be.
type Freshness int

const (
	// Latest requires every change that was acknowledged before the call, which makes the read linearizable.
	Latest Freshness = iota

	// LatestOrStale is like Latest, but falls back to the local state if there is no quorum, or if this node takes too
	// long to catch up.
	LatestOrStale

	// LatestUnlessCutOff is like Latest, but falls back to the local state if no other node could give a newer answer:
	// either there is no quorum, or this node is the leader and its disk rejects writes. Tags are read at this level.
	LatestUnlessCutOff

	// SinceStart requires every change that was acknowledged before this node started, because the node may have missed
	// deletions while it was down. It falls back to the local state in the same cases as LatestOrStale.
	SinceStart
)

// Wait blocks until the local state is as up to date as freshness requires, and then authorizes the caller again. If it
// falls back to a state that may be outdated, it returns the reason in stale.
//
// err is model.ErrUnavailable if the node can't catch up and freshness allows no fallback, cluster.ErrNotMember if this
// node was removed from the cluster, or the error of Permissions.Recheck.
func (g *GuardedLog) Wait(ctx context.Context, caller Caller, freshness Freshness) (stale, err error) {
	if freshness == SinceStart && g.caughtUp.Load() {
		return nil, caller.Permissions.Recheck()
	}

	// Waiting for a slow disk is worthwhile only if the read must be current and can't be forwarded to the leader.
	acceptsLag := freshness == LatestOrStale || freshness == SinceStart
	shouldRetry := func(behind *cluster.BehindError) bool { return !acceptsLag && behind.Leader == "" }

	if err := g.catchUp(ctx, shouldRetry); err != nil {
		if g.allowsStaleRead(freshness, err) {
			return err, caller.Permissions.Recheck()
		}
		return nil, err
	}

	g.caughtUp.Store(true)
	return nil, caller.Permissions.Recheck()
}

// allowsStaleRead reports whether a read may use the local state, although catching up has failed with err.
func (g *GuardedLog) allowsStaleRead(freshness Freshness, err error) bool {
	if freshness == Latest || !errors.Is(err, model.ErrUnavailable) {
		return false
	}

	if freshness == LatestUnlessCutOff && errors.Is(err, cluster.ErrBehind) {
		// A leader whose disk rejects writes can neither catch up nor forward the read.
		return disk.IsRefused(err) && g.log.Leading()
	}
	return true
}

// WaitLatest is like Wait with Latest, for use before a change. It waits for a slow disk even if there is a leader,
// because a change, unlike a pull, isn't handed over to the leader when this node lags. Like a proposal, it also waits
// up to ElectionTimeout for a new leader.
func (g *GuardedLog) WaitLatest(ctx context.Context, caller Caller) error {
	shouldRetry := func(behind *cluster.BehindError) bool {
		return behind.Leader == "" || !errors.Is(behind, disk.ErrHangs)
	}
	start := time.Now()

	for {
		err := g.catchUp(ctx, shouldRetry)
		if err == nil {
			break
		}
		if !g.MayBeElecting(err) || time.Since(start) >= ElectionTimeout {
			return err
		}

		if err := wait.Sleep(ctx, catchUpInterval); err != nil {
			return err
		}
	}

	g.caughtUp.Store(true)
	return caller.Permissions.Recheck()
}

// MayBeElecting reports whether err, an error of Wait or Current, means that the quorum was lost so recently that an
// election may still restore it. A push must then wait instead of failing.
func (g *GuardedLog) MayBeElecting(err error) bool {
	return errors.Is(err, cluster.ErrNoQuorum) && !errors.Is(err, cluster.ErrBehind) && g.Leaderless() < ElectionTimeout
}

// catchUp brings the local state up to date. If this node can reach a majority but lags behind, catchUp keeps trying
// for up to CatchUpTimeout, as long as shouldRetry returns true.
func (g *GuardedLog) catchUp(ctx context.Context, shouldRetry func(*cluster.BehindError) bool) error {
	start := time.Now()

	for {
		err := g.Current(ctx)
		behind, isBehind := errors.AsType[*cluster.BehindError](err)
		if !isBehind {
			return err
		}

		// A disk that rejects writes won't catch up, so the only thing worth waiting for is the election of a leader.
		isFutile := disk.IsRefused(err) && (behind.Leader != "" || g.log.Leading())
		if isFutile || !shouldRetry(behind) || time.Since(start) >= CatchUpTimeout {
			return err
		}

		if err := wait.Sleep(ctx, catchUpInterval); err != nil {
			return err
		}
	}
}

// Current calls Log.Current, and gives up with model.ErrUnavailable after quorumTimeout.
func (g *GuardedLog) Current(ctx context.Context) error {
	bounded, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()

	err := g.log.Current(bounded)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case bounded.Err() != nil && !errors.Is(err, model.ErrUnavailable):
		return &model.UnavailableError{Reason: "no quorum answered in time", Err: err}
	default:
		return err
	}
}

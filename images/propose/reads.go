package propose

import (
	"context"
	"errors"
	"time"

	"pier/cluster"
	"pier/fsm"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/wait"
)

const (
	// quorumTimeout limits each attempt to confirm with a quorum that the local state is up to date.
	quorumTimeout = 5 * time.Second

	// ElectionTimeout is how long a node may be without a leader before it refuses the requests that need one.
	ElectionTimeout = cluster.ElectionTimeout

	// CatchUpTimeout limits how long a node that can reach a majority waits for its own slow disk to catch up.
	// catchUpInterval is the delay between attempts.
	CatchUpTimeout  = 30 * time.Second
	catchUpInterval = 100 * time.Millisecond
)

// Freshness says whether a read that catches up first may do without a leader. A read that doesn't catch up, such as a
// pull by digest, relies on the node's lease; see Log.AwaitLease.
type Freshness int

const (
	// Latest requires every change that was acknowledged before the call, as confirmed by a leader. The grounds of a
	// change are read at this level.
	Latest Freshness = iota

	// LatestOrStale is like Latest, but accepts the local state in two cases: no node can write and a majority confirms
	// that none has applied more, or the operator has asked for it. The operator asks by using the control socket, or by
	// letting the node serve a stale state.
	LatestOrStale
)

// Wait blocks until the local state is as up to date as freshness requires, and then authorizes the caller again. It
// waits out an election. If it falls back to a state that may be outdated, it returns the reason in stale.
//
// err is model.ErrUnavailable if the node can't catch up and may not fall back, cluster.ErrNotMember if this node was
// removed from the cluster, or the error of Permissions.Recheck. If another node can serve the read, err is also a
// *cluster.BehindError that names it.
func (g *GuardedLog) Wait(ctx context.Context, caller Caller, freshness Freshness) (stale, err error) {
	return g.read(ctx, caller, readRules{freshness: freshness})
}

// WaitForTags is like Wait with LatestOrStale, for reading one tag of a repository, or all its tags and referrers if
// tag is empty. Only the operator's word lets it fall back: while no node can write, it makes sure that none of the
// waiting commands could change the result. It also prefers a node that can serve the read to a stale state.
func (g *GuardedLog) WaitForTags(ctx context.Context, caller Caller, repo oci.Repo, tag oci.Tag) (stale, err error) {
	affects := func(cmd []byte) bool { return fsm.MayChangeTags(cmd, repo, tag) }
	return g.read(ctx, caller, readRules{freshness: LatestOrStale, affects: affects})
}

// WaitLatest is like Wait with Latest, for use before a change. It waits for a slow disk even if there is a leader,
// because a change, unlike a read, isn't handed over to the leader when this node lags.
func (g *GuardedLog) WaitLatest(ctx context.Context, caller Caller) error {
	_, err := g.read(ctx, caller, readRules{freshness: Latest, isForChange: true})
	return err
}

// readRules says how one read deals with a failure to catch up.
type readRules struct {
	freshness   Freshness
	isForChange bool
	// mayRelay is true if the leader could serve the request instead.
	mayRelay bool
	// affects is set for a read of tags; see Log.CurrentAtStandstill.
	affects func(cmd []byte) bool
}

// read implements the Wait methods.
func (g *GuardedLog) read(ctx context.Context, caller Caller, rules readRules) (stale, err error) {
	start := time.Now()
	rules.mayRelay = !rules.isForChange && !caller.IsOperator

	for {
		err := g.Current(ctx)
		if !errors.Is(err, model.ErrUnavailable) {
			if err != nil {
				return nil, err
			}
			return nil, caller.Permissions.Recheck()
		}

		if rules.freshness == LatestOrStale {
			stale, err = g.readWithoutLeader(ctx, caller, rules, err)
			if err == nil {
				return stale, caller.Permissions.Recheck()
			}
		} else if rules.mayRelay {
			err = g.withRelayTarget(ctx, err)
		}

		if !g.isWorthWaiting(err, rules, time.Since(start)) {
			return nil, refusal(err, rules)
		}
		if err := wait.Sleep(ctx, catchUpInterval); err != nil {
			return nil, err
		}
	}
}

// readWithoutLeader decides whether a read at the level LatestOrStale may use the local state, although catching up has
// failed with cause. If so, err is nil, and stale is nil only if the result is proven to be current.
func (g *GuardedLog) readWithoutLeader(
	ctx context.Context, caller Caller, rules readRules, cause error,
) (stale, err error) {
	isForTags := rules.affects != nil

	err = cause
	if cluster.RelayTarget(cause) == "" {
		err = g.log.CurrentAtStandstill(ctx, cause, rules.affects)
	}

	switch {
	case err == nil && isForTags:
		return nil, nil
	case err == nil:
		return cause, nil // A push may have been acknowledged that no node has applied yet.
	case cluster.RelayTarget(err) != "" && (isForTags || !caller.IsOperator):
		return nil, err
	case caller.IsOperator || g.log.ServesStale():
		return cause, nil
	default:
		return nil, err
	}
}

// withRelayTarget returns the error of a read that has failed with cause. A halted node doesn't ask who leads when it
// tries to catch up, so withRelayTarget does that now.
func (g *GuardedLog) withRelayTarget(ctx context.Context, cause error) error {
	if errors.Is(cause, cluster.ErrNoQuorum) || errors.Is(cause, cluster.ErrBehind) {
		return cause
	}

	if err := g.log.CurrentAtStandstill(ctx, cause, nil); cluster.RelayTarget(err) != "" {
		return err
	}
	return cause
}

// isWorthWaiting reports whether a read that has failed with err, after the given time, should try again.
func (g *GuardedLog) isWorthWaiting(err error, rules readRules, waited time.Duration) bool {
	behind, isBehind := errors.AsType[*cluster.BehindError](err)
	if !isBehind {
		// A halted node has an error of its own, but can relay the request once there is a leader.
		needsLeader := rules.mayRelay || errors.Is(err, cluster.ErrNoQuorum)
		return needsLeader && g.Leaderless() < ElectionTimeout && waited < ElectionTimeout
	}

	// A disk that rejects writes won't catch up, so the only thing worth waiting for is another leader. A leader with such
	// a disk hands over if it can, which helps a read, but not a change.
	if disk.IsRefused(err) && g.log.Leading() {
		return rules.freshness == LatestOrStale && waited < ElectionTimeout
	}
	if (disk.IsRefused(err) && behind.Leader != "") || waited >= CatchUpTimeout {
		return false
	}

	// Waiting for a slow disk is worthwhile only if no other node can take over.
	return behind.Leader == "" || (rules.isForChange && !errors.Is(err, disk.ErrHangs))
}

// refusal returns the error for a read that has failed with err. If the operator could allow the read, it says how.
func refusal(err error, rules readRules) error {
	if rules.freshness == Latest || errors.Is(err, cluster.ErrBehind) {
		return err
	}
	return cluster.Unproven(err)
}

// MayBeElecting reports whether err, an error of Wait or Current, means that the quorum was lost so recently that an
// election may still restore it. A request must then wait instead of failing.
func (g *GuardedLog) MayBeElecting(err error) bool {
	return errors.Is(err, cluster.ErrNoQuorum) && !errors.Is(err, cluster.ErrBehind) && g.Leaderless() < ElectionTimeout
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

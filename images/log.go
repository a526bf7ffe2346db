package images

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"pier/fsm"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/pattern"
	"pier/internal/wait"
)

const (
	// quorumTimeout bounds the wait for a quorum.
	quorumTimeout = 5 * time.Second
	// catchUpTimeout bounds the wait for a slow disk while a majority can be reached.
	catchUpTimeout  = 30 * time.Second
	catchUpInterval = 100 * time.Millisecond
	// retryTimeout limits how long a change is repeated while permissions keep changing.
	retryTimeout = 10 * time.Second
)

// Log is the replicated log. Proposer implements it with Raft.
type Log interface {
	// Propose returns the state's answer once a majority has the command. It also waits a few seconds until the local
	// state has the command, except for the layers and manifests of a push. The state refuses a command with the errors
	// of fsm. If no leader decides in time, the error is model.ErrUnavailable.
	Propose(ctx context.Context, cmd fsm.Command) (fsm.Answer, error)
	// Current returns nil once the local state has everything that was acknowledged before the call. Without a majority
	// the error is model.ErrUnavailable. If this node reaches a majority but lags behind, it also matches ErrBehind.
	Current(ctx context.Context) error
	// CheckLevel returns the error of model.NeedsUpgrade unless every member runs a version with at least the given
	// command level.
	CheckLevel(ctx context.Context, level int) error
	// Leading reports whether this node is the leader.
	Leading() bool
	// Leaderless returns for how long this node has known no leader, or 0 if it knows one.
	Leaderless() time.Duration
}

// Freshness says how recent the local state must be.
type Freshness int

const (
	// Latest needs everything that was acknowledged before the call.
	Latest Freshness = iota
	// LatestOrStale is Latest, but accepts the local state if there is no quorum, or if this node needs too long to catch
	// up.
	LatestOrStale
	// LatestUnlessCutOff is Latest, but accepts the local state if no node can be asked for a newer one: there is no
	// quorum, or this node leads and its disk takes no writes. Answers about tags use it.
	LatestUnlessCutOff
	// SinceStart needs everything that was acknowledged before this node started, since it may have missed deletions
	// while it was down. It accepts the local state if there is no quorum.
	SinceStart
)

// GuardedLog is a Log for callers. It checks a caller's rights again whenever the permissions may have changed. It is
// safe for concurrent use.
type GuardedLog struct {
	log      Log
	caughtUp atomic.Bool // this node has had the latest state once since it started
}

// NewGuardedLog returns a GuardedLog for log.
func NewGuardedLog(log Log) *GuardedLog { return &GuardedLog{log: log} }

// Wait returns once the local state is fresh enough. If it accepts a state that may be old, stale is the reason. err is
// model.ErrUnavailable if there is no quorum for Latest, cluster.ErrNotMember if this node was removed, or the error of
// Rights.Recheck.
func (g *GuardedLog) Wait(ctx context.Context, caller Caller, f Freshness) (stale, err error) {
	if f == SinceStart && g.caughtUp.Load() {
		return nil, caller.Rights.Recheck()
	}
	// A node doesn't wait long for its disk if the leader can answer a pull in its place.
	err = g.catchUp(ctx, func(b *BehindError) bool { return f != LatestOrStale && f != SinceStart && b.Leader == "" })
	lags := errors.Is(err, ErrBehind) && !(disk.IsRefused(err) && g.log.Leading())
	if errors.Is(err, model.ErrUnavailable) && f != Latest && !(f == LatestUnlessCutOff && lags) {
		return err, nil
	}
	if err != nil {
		return nil, err
	}
	g.caughtUp.Store(true)
	return nil, caller.Rights.Recheck()
}

// waitLatest is Wait with Latest for a change, which no other node can make in this node's place.
func (g *GuardedLog) waitLatest(ctx context.Context, caller Caller) error {
	patient := func(b *BehindError) bool { return b.Leader == "" || !errors.Is(b, disk.ErrHangs) }
	if err := g.catchUp(ctx, patient); err != nil {
		return err
	}
	g.caughtUp.Store(true)
	return caller.Rights.Recheck()
}

// catchUp calls current. It repeats the call for catchUpTimeout while a slow disk is the only obstacle, and patient
// returns true.
func (g *GuardedLog) catchUp(ctx context.Context, patient func(*BehindError) bool) error {
	for began := time.Now(); ; {
		err := g.current(ctx)
		behind, ok := errors.AsType[*BehindError](err)
		if !ok || disk.IsRefused(err) && (behind.Leader != "" || g.log.Leading()) || !patient(behind) ||
			time.Since(began) >= catchUpTimeout {
			return err
		}
		if err := wait.Sleep(ctx, catchUpInterval); err != nil {
			return err
		}
	}
}

// current is Log.Current, for at most quorumTimeout.
func (g *GuardedLog) current(ctx context.Context) error {
	bounded, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	err := g.log.Current(bounded)
	switch {
	case err != nil && ctx.Err() != nil:
		return ctx.Err()
	case err != nil && bounded.Err() != nil && !errors.Is(err, model.ErrUnavailable):
		return &model.UnavailableError{Reason: "no quorum answered in time", Err: err}
	}
	return err
}

// Propose makes a change, and continues if ctx ends. The state refuses the change if permissions have changed since the
// caller was authorized; this node then waits for the new ones and decides again. So a node with outdated permissions
// can't use them. The errors are those of Log.Propose and of Rights, and fsm.ErrAccessChanged.
func (g *GuardedLog) Propose(ctx context.Context, caller Caller, cmd fsm.Command) (fsm.Answer, error) {
	ctx = context.WithoutCancel(ctx) // the audit log needs the result
	for deadline := time.Now().Add(retryTimeout); ; {
		version, err := caller.Rights.Version()
		if err != nil {
			return nil, err
		}
		answer, err := g.log.Propose(ctx, fsm.Guarded{Access: version, By: caller.Name, Command: cmd})
		if !errors.Is(err, fsm.ErrAccessChanged) || caller.Relayed || time.Now().After(deadline) {
			return answer, err
		}
		if err := g.waitLatest(ctx, caller); err != nil {
			return nil, err
		}
	}
}

// lookUp returns what look finds in the local state. If it finds nothing, it looks again in the latest state. If there
// is no quorum for that, the error is model.ErrUnavailable.
func lookUp[T any](ctx context.Context, log *GuardedLog, caller Caller, look func() (T, error)) (found T, err error) {
	for _, f := range []Freshness{SinceStart, Latest} {
		if _, err := log.Wait(ctx, caller, f); err != nil {
			return found, err
		}
		if found, err = look(); !IsUnknown(err) {
			return found, err
		}
	}
	return found, err
}

// CheckPatterns returns the error of model.NeedsUpgrade if a member still runs version 0.1.0 and would misread one of
// the repository patterns. Call it before storing patterns that every node matches for itself.
func (g *GuardedLog) CheckPatterns(ctx context.Context, patterns []string) error {
	const levelOfInnerDoubleStar = 2

	for _, text := range patterns {
		if pattern.Pattern(text).HasInnerDoubleStar() {
			return g.log.CheckLevel(ctx, levelOfInnerDoubleStar)
		}
	}

	return nil
}

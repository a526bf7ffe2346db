package propose

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"pier/cluster"
	"pier/fsm"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/wait"
)

const (
	// quorumTimeout limits each attempt to confirm with a quorum that the local state is up to date.
	quorumTimeout = 5 * time.Second

	// CatchUpTimeout limits how long a node that can reach a majority waits for its own slow disk to catch up.
	// catchUpInterval is the delay between attempts.
	CatchUpTimeout  = 30 * time.Second
	catchUpInterval = 100 * time.Millisecond

	// retryTimeout limits how long a proposal is retried while permissions keep changing.
	retryTimeout = 10 * time.Second
)

// Log is the replicated log through which all changes to the state are made. Proposer implements it with Raft.
type Log interface {
	// Propose appends a command to the log, and returns its result once a majority has stored it. Except for the layers
	// and manifests of a push, it also waits up to a few seconds for this node to apply the command. It returns an error
	// from package fsm if the command is rejected, and model.ErrUnavailable if no leader commits it in time.
	Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error)

	// Current waits until the local state includes every change that was acknowledged before the call, or else returns
	// model.ErrUnavailable. If this node can reach a majority but lags behind, the error also matches
	// cluster.ErrBehind.
	Current(ctx context.Context) error

	// Leading reports whether this node is the leader.
	Leading() bool

	// Leaderless returns how long this node has been without a leader, or 0 if it has a leader.
	Leaderless() time.Duration
}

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

// GuardedLog accesses a Log on behalf of a Caller, and authorizes the caller again whenever permissions may have
// changed. It is safe for concurrent use.
type GuardedLog struct {
	log      Log
	caughtUp atomic.Bool // whether the local state has been up to date at least once since the node started
}

// ContentFunc is like GuardedLog.ProposeIf, but also accepts the commands that add content to a repository.
type ContentFunc func(ctx context.Context, caller Caller, cmd fsm.Command, check func() error) (fsm.Result, error)

// NewGuardedLog returns a GuardedLog for log, and the only function that can add content through it. Only images.Gate
// may get that function, so that no caller can skip the Gate's rules.
func NewGuardedLog(log Log) (*GuardedLog, ContentFunc) {
	guarded := &GuardedLog{log: log}
	return guarded, guarded.proposeChecked
}

// Leaderless calls Log.Leaderless.
func (g *GuardedLog) Leaderless() time.Duration { return g.log.Leaderless() }

// Wait blocks until the local state is as up to date as freshness requires, and then authorizes the caller again. If it
// falls back to a state that may be outdated, it returns the reason in stale, and err is nil.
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
			return err, nil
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
// because a change, unlike a pull, isn't handed over to the leader when this node lags.
func (g *GuardedLog) WaitLatest(ctx context.Context, caller Caller) error {
	shouldRetry := func(behind *cluster.BehindError) bool {
		return behind.Leader == "" || !errors.Is(behind, disk.ErrHangs)
	}
	if err := g.catchUp(ctx, shouldRetry); err != nil {
		return err
	}

	g.caughtUp.Store(true)
	return caller.Permissions.Recheck()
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

// Propose makes a change on behalf of the caller and returns its result. It continues even if ctx is canceled.
//
// The state machine rejects the change if permissions have changed since the caller was authorized, so that outdated
// permissions can never be used. Propose then waits for the new permissions, authorizes the caller again, and retries.
//
// Propose returns the errors of Log.Propose and Permissions. It gives up with fsm.ErrAccessChanged if permissions keep
// changing for ten seconds. For a relayed request, it returns that error without retrying. It refuses commands that add
// content to a repository, because those must pass Gate.Enter.
func (g *GuardedLog) Propose(ctx context.Context, caller Caller, cmd fsm.Command) (fsm.Result, error) {
	return g.ProposeIf(ctx, caller, cmd, func() error { return nil })
}

// ProposeIf is like Propose, but calls check before each attempt, and gives up if check returns an error.
func (g *GuardedLog) ProposeIf(
	ctx context.Context, caller Caller, cmd fsm.Command, check func() error,
) (fsm.Result, error) {
	if AddsContent(cmd) {
		return nil, fmt.Errorf("the command %T must be proposed with Gate.Enter", cmd)
	}
	return g.proposeChecked(ctx, caller, cmd, check)
}

// AddsContent reports whether a command makes a blob, a manifest or a tag appear in a repository.
func AddsContent(cmd fsm.Command) bool {
	switch cmd.(type) {
	case fsm.LinkBlob, fsm.MountBlob, fsm.PutManifest, fsm.ImportManifest, fsm.CopyBlob, fsm.CopyManifest,
		fsm.Attach, fsm.LinkAttachmentBlob,
		fsm.RestoreManifest, fsm.UndeleteManifest, fsm.UndeleteTags, fsm.RestoreRepository, fsm.RenameRepository:
		return true
	}
	return false
}

// proposeChecked implements Propose, and calls check before each attempt.
func (g *GuardedLog) proposeChecked(
	ctx context.Context, caller Caller, cmd fsm.Command, check func() error,
) (fsm.Result, error) {
	ctx = context.WithoutCancel(ctx) // The audit log needs the result even if the client disconnects.
	deadline := time.Now().Add(retryTimeout)

	for {
		version, err := caller.Permissions.Version()
		if err != nil {
			return nil, err
		}

		if err := check(); err != nil {
			return nil, err
		}

		result, err := AuditedLog{g.log}.Propose(ctx, fsm.Guarded{Access: version, By: caller.Name, Command: cmd})
		if !errors.Is(err, fsm.ErrAccessChanged) || caller.Relayed || time.Now().After(deadline) {
			return result, err
		}

		if err := g.WaitLatest(ctx, caller); err != nil {
			return nil, err
		}
	}
}

// RecordRobotUses stores when robots have authenticated, which needs no permission. It returns the errors of
// Log.Propose.
func (g *GuardedLog) RecordRobotUses(ctx context.Context, uses []fsm.RobotUse) error {
	_, err := g.log.Propose(ctx, fsm.RecordRobotUses{Uses: uses})
	return err
}

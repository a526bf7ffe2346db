package propose

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pier/fsm"
	"pier/internal/late"
	"pier/internal/limits"
)

// retryTimeout limits how long a proposal is retried while permissions keep changing.
const retryTimeout = 10 * time.Second

// These are the numbers of costly changes that may be in the Raft queue at a time, and that may wait for their turn.
const (
	maxCostlyChanges = 4
	maxWaiting       = 4096
)

// Log is the replicated log through which all changes to the state are made. Proposer implements it with Raft.
type Log interface {
	// Propose appends a command to the log, and returns its result once a majority has stored it. Except for the layers
	// and manifests of a push, it also waits up to a few seconds for this node to apply the command. It returns an error
	// from package fsm if the command is rejected, and model.ErrUnavailable if no leader commits it in time.
	// Before each attempt, it runs the late.Checks of ctx, and returns their errors.
	Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error)

	// Current waits until the local state includes every change that was acknowledged before the call, or else returns
	// model.ErrUnavailable. If this node can reach a majority but lags behind, the error also matches
	// cluster.ErrBehind.
	Current(ctx context.Context) error

	// CurrentAtStandstill is for a read whose Current has failed with cause. It returns nil if no node can write, and a
	// majority confirms that the local state is current nevertheless. See cluster.Cluster.ReadAtStandstill.
	CurrentAtStandstill(ctx context.Context, cause error, affects func(cmd []byte) bool) error

	// AwaitLease returns nil if this node may answer a client from its own state, and waits out an election for that. Its
	// errors are those of Current.
	AwaitLease(ctx context.Context) error

	// ServesStale reports whether the operator lets this node answer from a state that may be outdated.
	ServesStale() bool

	// Leading reports whether this node is the leader.
	Leading() bool

	// Leaderless returns how long this node has been without a leader, or 0 if it has a leader.
	Leaderless() time.Duration
}

// GuardedLog accesses a Log on behalf of a Caller, and authorizes the caller again whenever permissions may have
// changed. It is safe for concurrent use.
type GuardedLog struct {
	log   Log
	turns limits.Pool // lets each client make one costly change at a time
}

// ContentFunc is like GuardedLog.ProposeIf, but also accepts the commands that add content to a repository.
type ContentFunc func(ctx context.Context, caller Caller, cmd fsm.Command, check func() error) (fsm.Result, error)

// NewGuardedLog returns a GuardedLog for log, and the only function that can add content through it. Only images.Gate
// may get that function, so that no caller can skip the Gate's rules.
func NewGuardedLog(log Log) (*GuardedLog, ContentFunc) {
	guarded := &GuardedLog{
		log:   log,
		turns: limits.Pool{Size: maxCostlyChanges, Share: 1, Queue: maxWaiting, Wait: limits.QueueWait},
	}
	return guarded, guarded.proposeChecked
}

// Leaderless calls Log.Leaderless.
func (g *GuardedLog) Leaderless() time.Duration { return g.log.Leaderless() }

// Leading calls Log.Leading.
func (g *GuardedLog) Leading() bool { return g.log.Leading() }

// AwaitLease calls Log.AwaitLease.
func (g *GuardedLog) AwaitLease(ctx context.Context) error { return g.log.AwaitLease(ctx) }

// Propose makes a change on behalf of the caller and returns its result. A client's costly changes take turns, and can
// fail with the errors of limits.Pool. It continues even if ctx is canceled, but it returns late.ErrAbandoned instead
// of sending a command whose client has left.
//
// The state machine rejects the change if permissions have changed since the caller was authorized, so that outdated
// permissions can never be used. Propose then waits for the new permissions, authorizes the caller again, and retries.
//
// Propose returns the errors of Log.Propose and Permissions. It gives up with fsm.ErrAccessChanged if permissions keep
// changing for ten seconds. For a relayed request, it returns that error without retrying. It refuses commands that add
// content to a repository, because those must pass Gate.ProposeContent.
func (g *GuardedLog) Propose(ctx context.Context, caller Caller, cmd fsm.Command) (fsm.Result, error) {
	return g.ProposeIf(ctx, caller, cmd, func() error { return nil })
}

// ProposeIf is like Propose, but calls check before each attempt, and gives up if check returns an error.
func (g *GuardedLog) ProposeIf(
	ctx context.Context, caller Caller, cmd fsm.Command, check func() error,
) (fsm.Result, error) {
	if fsm.TraitsOf(cmd).Has(fsm.AddsContent) {
		return nil, fmt.Errorf("the command %T must be proposed with Gate.ProposeContent", cmd)
	}
	return g.proposeChecked(ctx, caller, cmd, check)
}

// ProposeWhile is like ProposeIf, for a deletion whose grounds the state machine can't check. It catches up before it
// calls check, and does both again if the command is held up; see RecheckIfLate.
func (g *GuardedLog) ProposeWhile(
	ctx context.Context, caller Caller, cmd fsm.Command, check func() error,
) (fsm.Result, error) {
	checked := g.RecheckIfLate(ctx, caller, check)
	if err := g.WaitLatest(ctx, caller); err != nil {
		return nil, err
	}

	return g.ProposeIf(checked, caller, cmd, check)
}

// RecheckIfLate returns the context for one proposal whose grounds the caller is about to check. Whenever a pause, a
// network cut or an election holds that proposal up, the node catches up and calls check. The proposal ends with the
// first error of check, although an earlier attempt may then have succeeded.
//
// check may run on another goroutine, but never twice at once, and only during the proposal.
func (g *GuardedLog) RecheckIfLate(ctx context.Context, caller Caller, check func() error) context.Context {
	isFirst := true
	var refusal error

	return late.WithCheck(ctx, time.Now(), func(ctx context.Context, afterGap bool) error {
		isOnTime := isFirst && !afterGap
		isFirst = false

		// After a refusal that the leader has asked for, this node makes another attempt, which must fail too.
		if isOnTime || refusal != nil {
			return refusal
		}

		if err := g.WaitLatest(late.WithoutChecks(ctx), caller); err != nil {
			return err
		}

		refusal = check()
		return refusal
	})
}

// proposeChecked implements Propose, and calls check before each attempt.
func (g *GuardedLog) proposeChecked(
	ctx context.Context, caller Caller, cmd fsm.Command, check func() error,
) (fsm.Result, error) {
	ctx = context.WithoutCancel(ctx) // The audit log needs the result even if the client disconnects.

	// A costly command can touch thousands of records, or change permissions, which makes all pushes in progress start
	// over. The other commands have a queue of their own in package images.
	traits := fsm.TraitsOf(cmd)
	isCostly := !traits.Has(fsm.Push) && !traits.Has(fsm.Cheap)

	if caller.Request != nil && isCostly {
		turn, err := caller.AwaitSlot(ctx, &g.turns)
		if err != nil {
			return nil, err
		}
		defer caller.EndTurn(turn)

		// The client's previous turn may have changed permissions.
		if err := caller.Permissions.Recheck(); err != nil {
			return nil, err
		}
	}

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

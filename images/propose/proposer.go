package propose

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"pier/cluster"
	"pier/fsm"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/wait"
)

// Proposer implements Log with Raft. It gives each command a sequence number, counted from the start of the node, so
// that the state machine can recognize a retried command and return its original result. A Proposer is safe for
// concurrent use.
type Proposer struct {
	// Cluster and State must be set before the first call.
	Cluster *cluster.Cluster
	State   *fsm.State

	mu     sync.Mutex
	next   uint64              // the highest sequence number assigned so far
	open   map[uint64]struct{} // the sequence numbers of the commands in flight
	done   uint64              // all commands up to this sequence number have finished
	paused bool                // whether new commands are rejected because the state is about to be discarded
}

// Propose appends cmd to the Raft log and returns its result. How long it waits depends on the command:
//   - For most commands, it waits until this node has applied the command.
//   - For a deletion, it also waits a limited time for all live nodes, because each node serves reads by digest from
//     its own state. So it does for a revocation of access, unless the request waits at its end; see Revocations.
//   - For a push, it waits only for the commit, because a node that can't find a layer or manifest catches up before it
//     responds.
//
// Propose returns an error from package fsm if the command is rejected, and model.ErrUnavailable if it can't be
// committed.
func (p *Proposer) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	if err := p.checkLevel(ctx, cmd); err != nil {
		return nil, err
	}

	if fsm.TraitsOf(cmd).Has(fsm.PartOfBoot) {
		return p.submit(ctx, fsm.CommandID{}, cmd)
	}

	epoch, err := p.Cluster.Epoch(ctx)
	if err != nil {
		return nil, cluster.AsUnavailable(err)
	}

	id, err := p.begin(epoch)
	if err != nil {
		return nil, err
	}
	defer p.end(id.Seq)

	return p.submit(ctx, id, cmd)
}

// submit encodes a command, sends it to the leader, and waits as described for Propose.
func (p *Proposer) submit(ctx context.Context, id fsm.CommandID, cmd fsm.Command) (fsm.Result, error) {
	data, err := fsm.Encode(id, cmd)
	if err != nil {
		return nil, fmt.Errorf("encode the command: %w", err)
	}

	traits := fsm.TraitsOf(cmd)

	propose := p.Cluster.Propose
	if traits.Has(fsm.Push) {
		propose = p.Cluster.Append
	}

	encodedResult, index, err := propose(ctx, data)
	if err != nil {
		return nil, cluster.AsUnavailable(err)
	}

	result, err := fsm.DecodeResult(encodedResult)
	if err != nil {
		return nil, err
	}

	if traits.Has(fsm.Revokes) && NoteRevocation(ctx) {
		return result, nil
	}
	if traits.Has(fsm.WaitsForAllNodes | fsm.Revokes) {
		_ = p.Cluster.WaitAppliedEverywhere(ctx, index) // The command has succeeded even if some nodes lag behind.
	}
	return result, nil
}

// Current waits until the local state includes every change that was acknowledged before the call. It returns
// model.ErrUnavailable if this node can't catch up, and cluster.ErrNotMember if it was removed from the cluster.
func (p *Proposer) Current(ctx context.Context) error {
	return readError(p.Cluster.ReadIndex(ctx))
}

// CurrentAtStandstill calls cluster.Cluster.ReadAtStandstill.
func (p *Proposer) CurrentAtStandstill(ctx context.Context, cause error, affects func(cmd []byte) bool) error {
	err := p.Cluster.ReadAtStandstill(ctx, cause, affects)
	if cluster.RelayTarget(err) != "" {
		return readError(err)
	}
	return err
}

// AwaitLease calls cluster.Cluster.AwaitLease. Its errors match model.ErrUnavailable, unless this node was removed.
func (p *Proposer) AwaitLease(ctx context.Context) error {
	err := p.Cluster.AwaitLease(ctx)
	if cluster.RelayTarget(err) != "" {
		return readError(err)
	}
	return err
}

// ServesStale reports whether the operator lets this node answer from a state that may be outdated.
func (p *Proposer) ServesStale() bool { return p.Cluster.ServesStale() }

// Leading reports whether this node is the leader.
func (p *Proposer) Leading() bool { return p.Cluster.Role() == "leader" }

// Leaderless returns how long this node has been without a leader, or 0 if it has a leader.
func (p *Proposer) Leaderless() time.Duration { return p.Cluster.Leaderless() }

// readError converts the errors of cluster.ReadIndex to model.ErrUnavailable, for which the operator may let reads fall
// back to the local state. A removed node must never serve its state, so cluster.ErrNotMember is returned unchanged.
func readError(err error) error {
	switch {
	case disk.IsRefused(err), errors.Is(err, disk.ErrHangs):
		const reason = "this node can't write to its disk; use another node, and run `pier doctor` to see the cause"
		return &model.UnavailableError{Reason: reason, Err: err}
	case errors.Is(err, cluster.ErrBehind):
		return &model.UnavailableError{Reason: cluster.ErrBehind.Error() + "; try again, or use another node", Err: err}
	case errors.Is(err, cluster.ErrNoQuorum):
		return &model.UnavailableError{Reason: err.Error(), Err: err}
	}
	return err
}

// Pause makes Propose reject new commands with model.ErrUnavailable, and waits for the commands in flight. A node calls
// it before joining another cluster. Pause fails only if ctx ends first.
func (p *Proposer) Pause(ctx context.Context) error {
	return wait.Retry(ctx, 10*time.Millisecond, func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()

		p.paused = true
		return len(p.open) == 0
	})
}

// Resume makes Propose accept commands again after Pause.
func (p *Proposer) Resume() {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.paused = false
}

// begin assigns the next command ID, and marks it as in flight until end is called.
func (p *Proposer) begin(epoch uint64) (fsm.CommandID, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.paused {
		return fsm.CommandID{}, &model.UnavailableError{Reason: "this node is joining another cluster"}
	}

	if p.open == nil {
		p.open = make(map[uint64]struct{})
	}
	p.next++
	p.open[p.next] = struct{}{}

	return fsm.CommandID{Node: p.Cluster.ID(), Epoch: epoch, Seq: p.next, Done: p.done}, nil
}

// end marks a command as finished, and advances p.done to just before the oldest command that is still in flight.
func (p *Proposer) end(seq uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()

	delete(p.open, seq)

	for p.done < p.next {
		if _, inFlight := p.open[p.done+1]; inFlight {
			return
		}
		p.done++
	}
}

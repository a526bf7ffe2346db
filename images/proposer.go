package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"pier/cluster"
	"pier/fsm"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/wait"
)

// Proposer implements Log with Raft. It numbers the commands since the node's start, so that the state recognizes a
// repeated command and returns its first answer. It is safe for concurrent use.
type Proposer struct {
	// Cluster and State must be set before the first call.
	Cluster *cluster.Cluster
	State   *fsm.State

	mu     sync.Mutex
	next   uint64              // the highest number in use
	open   map[uint64]struct{} // numbers without an answer
	done   uint64              // all numbers up to this one have an answer
	paused bool                // refuse commands: the state is about to be dropped
}

// Propose appends cmd to the log and returns its answer once this node has applied it. After a delete it also waits a
// limited time until all live nodes have applied it, because every node answers reads by digest from its own state.
// After a push it doesn't wait: a node that doesn't find a layer or a manifest first waits for the latest state.
// The errors are those of fsm, and model.ErrUnavailable.
func (p *Proposer) Propose(ctx context.Context, cmd fsm.Command) (fsm.Answer, error) {
	if err := p.CheckLevel(ctx, fsm.LevelOf(cmd)); err != nil {
		return nil, err
	}
	var id fsm.CommandID
	// BootNode has a nonce instead of a number: a restored disk would repeat the numbers of its earlier starts.
	if _, boot := cmd.(fsm.BootNode); !boot {
		epoch, err := p.Cluster.Epoch(ctx)
		if err != nil {
			return nil, cluster.AsUnavailable(err)
		}
		if id, err = p.begin(epoch); err != nil {
			return nil, err
		}
		defer p.end(id.Seq)
	}
	data, err := fsm.Encode(id, cmd)
	if err != nil {
		return nil, fmt.Errorf("encode the command: %w", err)
	}
	if guarded, ok := cmd.(fsm.Guarded); ok {
		cmd = guarded.Command
	}
	propose := p.Cluster.Propose
	if fsm.IsPush(cmd) {
		propose = p.Cluster.Append
	}
	raw, at, err := propose(ctx, data)
	if err != nil {
		return nil, cluster.AsUnavailable(err)
	}
	answer, err := fsm.DecodeAnswer(raw)
	if err != nil {
		return nil, err
	}
	if affectsLocalReads(cmd) {
		_ = p.Cluster.WaitAppliedEverywhere(ctx, at)
	}
	return answer, nil
}

// affectsLocalReads reports whether a command changes what nodes answer without waiting for the latest state.
func affectsLocalReads(cmd fsm.Command) bool {
	switch c := cmd.(type) {
	case fsm.DeleteManifest, fsm.DeleteTags, fsm.DeleteBlob, fsm.DeleteRepository, fsm.RenameRepository:
		return true
	case fsm.PutDocument:
		return c.Document.Kind == fsm.KindUpstream
	case fsm.DeleteDocument:
		return c.Kind == fsm.KindUpstream
	}
	return false
}

// CheckLevel returns an error unless all members can apply commands of a level. A member stops at a command that it
// doesn't know. A member that hasn't recorded its start yet may run any version.
func (p *Proposer) CheckLevel(ctx context.Context, level int) error {
	if level == 1 {
		return nil
	}
	if err := p.Cluster.ReadIndex(ctx); err != nil { // a node may have joined a moment ago
		return cluster.AsUnavailable(err)
	}
	nodes, err := p.State.Nodes()
	if err != nil {
		return err
	}
	for _, m := range p.Cluster.Members() {
		if !slices.ContainsFunc(nodes, func(n model.Node) bool { return n.ID == m.ID && n.Level >= level }) {
			return model.NeedsUpgrade(cmp.Or(m.Name, string(m.ID)))
		}
	}
	return nil
}

// Current waits until the local state has everything that was acknowledged before the call. The errors are
// model.ErrUnavailable and cluster.ErrNotMember.
func (p *Proposer) Current(ctx context.Context) error { return readError(p.Cluster.ReadIndex(ctx)) }

// Leading reports whether this node is the leader.
func (p *Proposer) Leading() bool { return p.Cluster.Role() == "leader" }

// Leaderless returns for how long this node has known no leader, or 0 if it knows one.
func (p *Proposer) Leaderless() time.Duration { return p.Cluster.Leaderless() }

// readError translates an error of cluster.ReadIndex. After model.ErrUnavailable, a read may use the local state. A
// node that was removed must not do that, so cluster.ErrNotMember stays as it is.
func readError(err error) error {
	switch {
	case disk.IsRefused(err), errors.Is(err, disk.ErrHangs):
		const reason = "the disk of this node takes no writes; use another node, and run `pier doctor` to see the cause"
		return &model.UnavailableError{Reason: reason, Err: err}
	case errors.Is(err, cluster.ErrBehind):
		return &model.UnavailableError{Reason: ErrBehind.Error() + "; try again, or use another node", Err: err}
	case errors.Is(err, cluster.ErrNoQuorum):
		return &model.UnavailableError{Reason: err.Error(), Err: err}
	}
	return err
}

// Pause refuses further commands with model.ErrUnavailable, and waits for those that were proposed. A node pauses its
// proposer before it joins another cluster. The error is that of ctx.
func (p *Proposer) Pause(ctx context.Context) error {
	return wait.Retry(ctx, 10*time.Millisecond, func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.paused = true
		return len(p.open) == 0
	})
}

// Resume undoes Pause.
func (p *Proposer) Resume() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.paused = false
}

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

func (p *Proposer) end(seq uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.open, seq)
	for p.done < p.next {
		if _, waiting := p.open[p.done+1]; waiting {
			return
		}
		p.done++
	}
}

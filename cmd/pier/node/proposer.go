package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"pier/api/apierr"
	"pier/api/client"
	"pier/cluster"
	"pier/fsm"
)

// proposer encodes commands for the Raft log and decodes their answers. It numbers the commands since the node's
// start, so that the state recognizes a repeated command and returns its first answer.
type proposer struct {
	cluster *cluster.Cluster
	state   *fsm.State

	mu   sync.Mutex
	next uint64              // the highest number in use
	open map[uint64]struct{} // numbers without an answer
	done uint64              // all numbers up to this one have an answer
	shut bool                // refuse commands: the state is about to be dropped
}

// Propose appends cmd to the log and returns its answer once this node has applied it. After a delete it also waits a
// limited time until all live nodes have applied it, because every node answers reads by digest from its own state.
// After a push it doesn't wait: a node that doesn't find a layer or a manifest first waits for the latest state.
func (p *proposer) Propose(ctx context.Context, cmd fsm.Command) (fsm.Answer, error) {
	if err := p.checkLevel(ctx, fsm.LevelOf(cmd)); err != nil {
		return nil, err
	}
	var id fsm.CommandID
	// BootNode has a nonce instead of a number: a restored disk would repeat the numbers of its earlier starts.
	if _, boot := cmd.(fsm.BootNode); !boot {
		epoch, err := p.cluster.Epoch(ctx)
		if err != nil {
			return nil, cantWrite(err)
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
	propose := p.cluster.Propose
	if fsm.IsPush(cmd) {
		propose = p.cluster.Append
	}
	raw, at, err := propose(ctx, data)
	if err != nil {
		return nil, cantWrite(err)
	}
	answer, err := fsm.DecodeAnswer(raw)
	if err != nil {
		return nil, err
	}
	switch cmd.(type) {
	case fsm.DeleteManifest, fsm.DeleteTags, fsm.DeleteBlob, fsm.DeleteRepository, fsm.RenameRepository:
		_ = p.cluster.WaitAppliedEverywhere(ctx, at)
	}
	return answer, nil
}

// checkLevel returns an error unless all members can apply commands of a level. A member stops at a command that it
// doesn't know. A member that hasn't recorded its start yet may run any version.
func (p *proposer) checkLevel(ctx context.Context, level int) error {
	if level == 1 {
		return nil
	}
	if err := p.cluster.ReadIndex(ctx); err != nil { // a node may have joined a moment ago
		return cantWrite(err)
	}
	nodes, err := p.state.Nodes()
	if err != nil {
		return err
	}
	for _, m := range p.cluster.Members() {
		if !slices.ContainsFunc(nodes, func(n fsm.Node) bool { return n.ID == fsm.NodeID(m.ID) && n.Level >= level }) {
			const text = "this change needs a newer version of pier on node %s; upgrade that node, then try again"
			return &apierr.UnavailableError{Reason: fmt.Sprintf(text, cmp.Or(m.Name, string(m.ID)))}
		}
	}
	return nil
}

// Current waits until the local state has everything that was acknowledged before the call.
func (p *proposer) Current(ctx context.Context) error { return cantRead(p.cluster.ReadIndex(ctx)) }

// cantRead is like unavailable, but for reads. After an ErrUnavailable, a read may use the local state. A node that was
// removed must not do that, so it gets an error of another type.
func cantRead(err error) error {
	if errors.Is(err, cluster.ErrNotMember) {
		return refuse(http.StatusServiceUnavailable, apierr.Unavailable, err)
	}
	if errors.Is(err, cluster.ErrBehind) {
		return &apierr.UnavailableError{Reason: cluster.ErrBehind.Error() + "; try again, or use another node", Err: err}
	}
	return unavailable(err)
}

// cantWrite is like unavailable, but for changes. Without a majority, the error says what to do.
func cantWrite(err error) error {
	if errors.Is(err, cluster.ErrNoQuorum) {
		return &apierr.UnavailableError{
			Reason: "this node reaches no majority of the cluster: " + client.MajorityRemedy, Err: err,
		}
	}
	return unavailable(err)
}

// stopAndWait refuses further commands, and waits for those that were proposed.
func (p *proposer) stopAndWait(ctx context.Context) error {
	for {
		p.mu.Lock()
		p.shut = true
		waiting := len(p.open)
		p.mu.Unlock()
		if waiting == 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
}

func (p *proposer) reopen() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.shut = false
}

func (p *proposer) begin(epoch uint64) (fsm.CommandID, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.shut {
		return fsm.CommandID{}, &apierr.UnavailableError{Reason: "this node is joining another cluster"}
	}
	p.next++
	p.open[p.next] = struct{}{}
	return fsm.CommandID{Node: fsm.NodeID(p.cluster.ID()), Epoch: epoch, Seq: p.next, Done: p.done}, nil
}

func (p *proposer) end(seq uint64) {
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

// unavailable translates errors of the cluster to those of the API.
func unavailable(err error) error {
	if u, ok := errors.AsType[*cluster.UnavailableError](err); ok {
		return &apierr.UnavailableError{Reason: u.Reason, RetryAfter: u.RetryAfter, Err: err}
	}
	if errors.Is(err, cluster.ErrNoQuorum) || errors.Is(err, cluster.ErrUnavailable) ||
		errors.Is(err, cluster.ErrNotMember) {
		return &apierr.UnavailableError{Reason: err.Error(), Err: err}
	}
	return err
}

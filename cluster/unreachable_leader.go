package cluster

import (
	"context"
	"net/http"
	"slices"
	"sync/atomic"

	"pier/internal/model"
	"pier/internal/wait"
)

// leaderProbes is how many calls in a row a leader must fail to answer before a voter counts it as unreachable.
const leaderProbes = 4

// leaderWatch replaces a leader that accepts no connections. Raft doesn't notice that, since the leader opens all of
// Raft's connections itself.
type leaderWatch struct {
	*node
	failed chan model.NodeID // a leader that this node has failed to connect to
}

func (w *leaderWatch) register(mux *http.ServeMux) {
	handle(mux, "ping", func(context.Context, model.NodeID, struct{}) (struct{}, error) { return struct{}{}, nil })
	handle(mux, "supports", func(ctx context.Context, from, leader model.NodeID) (bool, error) {
		return w.supports(ctx, from, leader), nil
	})
}

// dialFailed notes that this node couldn't connect to a member. It doesn't block.
func (w *leaderWatch) dialFailed(id model.NodeID) {
	if leader, _ := w.raft.Leader(); leader == id {
		select {
		case w.failed <- id:
		default:
		}
	}
}

func (w *leaderWatch) run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case leader := <-w.failed:
			if w.hasMajority(ctx, leader) {
				w.cfg.Logger.Warn("most nodes can't connect to the leader, so another node has to lead; "+
					"check that its cluster port is open", "peer", leader)
				w.raft.Replace(leader)
			}
		}
	}
}

// hasMajority reports whether a majority of the voters, with this node, supports this node against the leader.
func (w *leaderWatch) hasMajority(ctx context.Context, leader model.NodeID) bool {
	voters := votersOf(w.raft.Servers())
	if len(voters) < 3 || !slices.Contains(voters, w.id) { // with two voters, no election works without the leader
		return false
	}
	ctx, cancel := w.raft.WhileLeads(ctx, leader)
	defer cancel()
	var against atomic.Int64
	parallel(voters, func(_ int, id model.NodeID) {
		var supports bool
		if id == w.id {
			supports = w.supports(ctx, w.id, leader)
		} else if id != leader {
			_ = w.peers.call(ctx, id, "supports", leader, &supports) // no answer is no support
		}
		if !supports && (id == w.id || 2*int(against.Add(1)) >= len(voters)) {
			cancel()
		}
	})
	return ctx.Err() == nil
}

// supports reports whether this node reaches the candidate but not the leader. If the candidate weren't checked, two
// nodes that accept no connections would replace each other for ever.
func (w *leaderWatch) supports(ctx context.Context, candidate, leader model.NodeID) bool {
	for range leaderProbes {
		if w.reaches(ctx, leader) || wait.Sleep(ctx, w.cfg.RaftTimeout) != nil {
			return false
		}
	}
	return w.Voting() && w.reaches(ctx, candidate)
}

// reaches reports whether a member answers a call that needs no disk.
func (w *leaderWatch) reaches(ctx context.Context, id model.NodeID) bool {
	if id == w.id {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, w.raft.RPCTimeout())
	defer cancel()
	return w.peers.call(ctx, id, "ping", struct{}{}, nil) == nil
}

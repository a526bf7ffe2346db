package cluster

import (
	"context"
	"net/http"
	"slices"
	"sync/atomic"

	"pier/internal/model"
	"pier/internal/wait"
)

// leaderProbes is the number of consecutive pings that the leader must miss before a voter considers it unreachable.
const leaderProbes = 4

// leaderWatch replaces a leader that doesn't accept incoming connections, and so can't receive forwarded commands. Raft
// doesn't notice this failure, because the leader opens all of Raft's connections itself.
type leaderWatch struct {
	node   *node
	failed chan model.NodeID // receives the leader's ID when this node fails to connect to it
}

func (w *leaderWatch) register(mux *http.ServeMux) {
	handle(mux, "ping", func(context.Context, model.NodeID, struct{}) (struct{}, error) {
		return struct{}{}, nil
	})
	handle(mux, "supports", func(ctx context.Context, from, leader model.NodeID) (bool, error) {
		return w.supports(ctx, from, leader), nil
	})
}

// dialFailed is called when this node can't connect to a member. If that member is the leader, dialFailed triggers a
// check in the background. It never blocks.
func (w *leaderWatch) dialFailed(id model.NodeID) {
	if leader, _ := w.node.raft.Leader(); leader != id {
		return
	}

	select {
	case w.failed <- id:
	default:
	}
}

func (w *leaderWatch) run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case leader := <-w.failed:
			if w.hasMajority(ctx, leader) {
				w.node.cfg.Logger.Warn("most nodes can't connect to the leader, so another node has to lead; "+
					"check that its cluster port is open", "peer", leader)
				w.node.raft.Replace(leader)
			}
		}
	}
}

// hasMajority reports whether a majority of the voters, including this node, agree that this node should replace the
// leader.
func (w *leaderWatch) hasMajority(ctx context.Context, leader model.NodeID) bool {
	// With fewer than three voters, an election can't be won without the leader.
	voters := votersOf(w.node.raft.Servers())
	if len(voters) < 3 || !slices.Contains(voters, w.node.id) {
		return false
	}

	// The poll is canceled as soon as it can no longer succeed, or when the leader changes.
	ctx, cancel := w.node.raft.WhileLeads(ctx, leader)
	defer cancel()

	var against atomic.Int64
	parallel(voters, func(_ int, id model.NodeID) {
		var supports bool
		if id == w.node.id {
			supports = w.supports(ctx, w.node.id, leader)
		} else if id != leader {
			// A voter that doesn't respond counts as being against the replacement.
			_ = w.node.peers.call(ctx, id, "supports", leader, &supports)
		}
		if supports {
			return
		}

		opponents := int(against.Add(1))
		if id == w.node.id || 2*opponents >= len(voters) {
			cancel()
		}
	})

	return ctx.Err() == nil
}

// supports reports whether this node can reach the candidate but not the leader. If the candidate weren't checked, two
// nodes that both reject incoming connections would keep replacing each other.
func (w *leaderWatch) supports(ctx context.Context, candidate, leader model.NodeID) bool {
	for range leaderProbes {
		if w.reaches(ctx, leader) {
			return false
		}
		if err := wait.Sleep(ctx, w.node.cfg.RaftTimeout); err != nil {
			return false
		}
	}

	return w.node.Voting() && w.reaches(ctx, candidate)
}

// reaches reports whether a member responds to a ping. A ping doesn't touch the disk, so a slow disk can't delay it.
func (w *leaderWatch) reaches(ctx context.Context, id model.NodeID) bool {
	if id == w.node.id {
		return true
	}

	ctx, cancel := context.WithTimeout(ctx, w.node.raft.RPCTimeout())
	defer cancel()

	return w.node.peers.call(ctx, id, "ping", struct{}{}, nil) == nil
}

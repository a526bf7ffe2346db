package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"pier/internal/model"
	"pier/internal/peerrpc"
)

// dialBackTimeout is longer than the timeout of answersAt, so that a peer whose dial hangs can still say so.
const dialBackTimeout = 4 * time.Second

// ErrUndialable means that most of the peers that respond to this node can't connect to it.
var ErrUndialable = errors.New("most other nodes can't connect to this node's cluster port; " +
	"check the firewalls and --cluster-advertise")

// CheckDialable returns nil once this node's peers have connected to it since its start. It returns ErrUndialable if
// they have failed to, and another error while too few have responded. It doesn't contact other nodes; see DialBack.
func (n *node) CheckDialable() error {
	switch {
	case n.dialConfirmed.Load():
		return nil
	case n.dialRefuted.Load():
		return ErrUndialable
	}

	return errors.New("the other nodes have not yet confirmed that they can connect to this node")
}

// DialBack asks the voters and the storage nodes to connect to this node's advertised address, and records the outcome
// for CheckDialable. It takes up to four seconds, and does nothing after its first success.
//
// The regular probes can't tell: their results may stem from before the restart, and their connections may lead to the
// address that this node advertised back then.
func (n *node) DialBack(ctx context.Context) {
	if _, isMember := n.raft.Server(n.id); !isMember || n.dialConfirmed.Load() {
		return
	}

	connected, failed := n.collectDialBacks(ctx)
	if ctx.Err() != nil {
		return // A failing dial takes longer than a successful one, so the result would be biased.
	}

	// Dead peers abstain, but a minority of the voters can't vouch for this node.
	responders := slices.Concat(connected, failed, []model.NodeID{n.id})
	voters := votersOf(n.raft.Servers())
	responded := func(id model.NodeID) bool { return slices.Contains(responders, id) }
	absent := slices.DeleteFunc(slices.Clone(voters), responded)

	switch {
	case len(failed) > len(connected):
		n.dialRefuted.Store(true)
	case 2*len(absent) < len(voters) || 2*len(connected) >= len(n.prober.targets()):
		n.dialConfirmed.Store(true)
	}
}

// collectDialBacks returns the peers that have connected to this node, and those that have failed to. It stops once
// half of them have connected, so that a dead peer delays no restart.
func (n *node) collectDialBacks(ctx context.Context) (connected, failed []model.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, dialBackTimeout)
	defer cancel()

	var mu sync.Mutex
	peers := n.prober.targets()
	peerrpc.Each(peers, func(_ int, id model.NodeID) {
		connects, err := n.askToDialBack(ctx, id)
		if err != nil {
			return
		}

		mu.Lock()
		defer mu.Unlock()

		if !connects {
			failed = append(failed, id)
			return
		}

		connected = append(connected, id)
		if 2*len(connected) >= len(peers) {
			cancel()
		}
	})

	return connected, failed
}

// askToDialBack reports whether a peer can connect to this node. It fails if the peer doesn't respond.
func (n *node) askToDialBack(ctx context.Context, id model.NodeID) (bool, error) {
	var connects bool
	err := n.peers.call(ctx, id, "dial-back", n.advertise, &connects)
	return connects, err
}

// serveDialBack reports whether this node can connect to the caller at the given address, without a detour.
func (n *node) serveDialBack(ctx context.Context, from model.NodeID, address string) (bool, error) {
	return n.answersAt(ctx, from, address), nil
}

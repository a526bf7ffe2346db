package raftnet

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"pier/cluster/transport"
	"pier/internal/model"
)

// memberConn is an incoming Raft connection. If it came from the leader, closing it triggers a check of whether the
// leader's process has exited.
type memberConn struct {
	*progressConn
	raft *Raft
	from model.NodeID
}

func (c memberConn) Close() error {
	c.raft.Tasks.Go(func() { c.raft.replaceIfExited(c.from) })
	return c.progressConn.Close()
}

// replaceIfExited starts an election if the given node is the leader and its process has exited. The host of such a
// process closes its connections and refuses new ones. Detecting that is much faster than waiting for Raft, which takes
// one to two heartbeat timeouts. A false alarm causes an unnecessary election, but loses no data.
func (r *Raft) replaceIfExited(id model.NodeID) {
	<-r.started
	if !r.leads(id) {
		return
	}

	if !r.replacing.TryLock() {
		return
	}
	defer r.replacing.Unlock()

	if r.refuses(id) {
		r.replace(id)
	}
}

// replace starts an election to replace the given leader. The other voters take part even if they are still receiving
// that leader's heartbeats.
//
// Simultaneous candidates could split the vote, so the voters take turns in the order of their IDs. replace blocks
// until it is this node's turn, and does nothing if there is a new leader by then.
func (r *Raft) replace(leader model.NodeID) {
	var candidates []raft.ServerID
	for _, server := range r.Servers() {
		if server.Suffrage == raft.Voter && server.ID != raft.ServerID(leader) {
			candidates = append(candidates, server.ID)
		}
	}

	slices.Sort(candidates)
	turn := slices.Index(candidates, r.id)
	if turn < 0 {
		return
	}

	select {
	case <-r.Transport.canceled:
		return
	case <-time.After(time.Duration(turn) * r.cfg.Timeout / 2):
	}

	_, hasLeader := r.Leader()
	alreadyReplaced := hasLeader && !r.leads(leader)
	if !alreadyReplaced && r.Transport.VotesFrom() != nil {
		r.Transport.ElectNow()
	}
}

// leads reports whether the given node is the current leader.
func (r *Raft) leads(id model.NodeID) bool {
	if r.Raft == nil {
		return false
	}

	leader, ok := r.Leader()
	return ok && leader == id
}

// refuses reports whether connecting to a member fails with "connection refused". It retries after other errors for one
// Raft timeout, because an exiting process may keep its listener open slightly longer than its connections.
func (r *Raft) refuses(id model.NodeID) bool {
	ctx, cancel := context.WithTimeout(context.Background(), r.cfg.Timeout)
	defer cancel()

	for ctx.Err() == nil {
		address, err := r.cfg.Address(id)
		if err != nil {
			return false
		}

		conn, err := r.port.Dial(ctx, transport.ProtoRaft, id, address)
		if err == nil {
			_ = conn.Close()
			return false
		}
		if errors.Is(err, syscall.ECONNREFUSED) {
			return true
		}

		select {
		case <-r.Transport.canceled:
			return false
		case <-ctx.Done():
		case <-time.After(10 * time.Millisecond):
		}
	}

	return false
}

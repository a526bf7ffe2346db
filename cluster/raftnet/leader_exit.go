package raftnet

import (
	"context"
	"errors"
	"net"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"pier/cluster/transport"
	"pier/internal/model"
)

// memberConn is a connection from another member.
type memberConn struct {
	*progressConn
	raft *Raft
	from model.NodeID
}

func (c memberConn) Close() error {
	c.raft.Tasks.Go(func() { c.raft.replaceIfExited(c.from) })
	return c.progressConn.Close()
}

// replaceIfExited starts an election if the leader's process has ended. When a process ends, its host closes its
// connections and refuses new ones. Raft alone would wait for one to two timeouts. If the leader still runs, the
// election is needless, but no data is lost.
func (r *Raft) replaceIfExited(leader model.NodeID) {
	<-r.started
	if !r.leads(leader) || !r.replacing.TryLock() {
		return
	}
	defer r.replacing.Unlock()
	if r.refuses(leader) {
		r.Replace(leader)
	}
}

// Replace starts an election, in which the other voters take part even if they get the leader's heartbeats. It first
// waits for this node's turn, and does nothing if another node leads by then.
func (r *Raft) Replace(leader model.NodeID) {
	var voters []raft.ServerID
	for _, s := range r.Servers() {
		if s.Suffrage == raft.Voter && s.ID != raft.ServerID(leader) {
			voters = append(voters, s.ID)
		}
	}
	slices.Sort(voters)
	turn := slices.Index(voters, r.id) // one candidate after the other, since two could split the votes
	if turn < 0 {
		return
	}
	select {
	case <-r.Transport.canceled:
		return
	case <-time.After(time.Duration(turn) * r.cfg.Timeout / 2):
	}
	if _, known := r.Leader(); (!known || r.leads(leader)) && r.Transport.VotesFrom() != nil {
		r.Transport.ElectNow()
	}
}

func (r *Raft) leads(id model.NodeID) bool {
	if r.Raft == nil {
		return false
	}
	leader, known := r.Leader()
	return known && leader == id
}

// refuses reports whether a member's host refuses connections to it. While a process ends, its port may be open for a
// moment longer than its connections.
func (r *Raft) refuses(id model.NodeID) bool {
	ctx, cancel := context.WithTimeout(context.Background(), r.cfg.Timeout)
	defer cancel()
	for ctx.Err() == nil {
		address, err := r.cfg.Address(id)
		if err != nil {
			return false
		}
		var conn net.Conn
		if conn, err = r.port.Dial(ctx, transport.ProtoRaft, id, address); err == nil {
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

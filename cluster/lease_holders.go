package cluster

import (
	"cmp"
	"maps"
	"sync"
	"time"

	"pier/internal/model"
)

// LeaseLevel is the command level of the first version of Pier whose nodes need a lease.
const LeaseLevel = 6

// renewals remembers when this node last helped each member to renew its lease, as the leader or at a standstill. A
// revocation uses that to stop waiting for a member whose lease has ended. It is safe for concurrent use.
type renewals struct {
	mu   sync.Mutex
	last map[model.NodeID]time.Time

	// term is the latest term in which this node has been seen to lead, and ledSince is when that was first seen.
	term     uint64
	ledSince time.Time
}

// note records that a member is about to get an answer with which it can renew its lease.
func (r *renewals) note(id model.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.last == nil {
		r.last = make(map[model.NodeID]time.Time)
	}
	r.last[id] = time.Now()
}

// renewalHistory is the response to the "applied" RPC. It has durations, because the nodes' clocks may differ.
type renewalHistory struct {
	// Ages says how long ago the node helped each member to renew its lease, if that lease may still last.
	Ages map[model.NodeID]time.Duration `json:",omitempty"`
	// Leads is true if the node is the leader.
	Leads bool `json:",omitempty"`
	// Span is how far back Ages is complete: to the node's start, or to the start of its leadership.
	Span time.Duration
}

// noteLeadership reports whether this node leads, and when it was first seen to do so in the current term.
func (n *node) noteLeadership() (since time.Time, leads bool) {
	r := &n.renewals
	r.mu.Lock()
	defer r.mu.Unlock()

	term := n.raft.CurrentTerm()
	if !n.raft.Leading() || n.raft.CurrentTerm() != term {
		return time.Time{}, false
	}

	if r.term != term {
		r.term = term
		r.ledSince = time.Now()
	}
	return r.ledSince, true
}

func (n *node) renewalHistory() renewalHistory {
	ledSince, leads := n.noteLeadership()
	history := renewalHistory{
		Ages:  make(map[model.NodeID]time.Duration),
		Leads: leads,
		Span:  time.Since(latest(n.started, ledSince)),
	}

	r := &n.renewals
	r.mu.Lock()
	defer r.mu.Unlock()

	maps.DeleteFunc(r.last, func(_ model.NodeID, at time.Time) bool { return time.Since(at) > model.LeaseTime })
	for id, at := range r.last {
		history.Ages[id] = time.Since(at)
	}

	return history
}

// holder is a node that may hold a lease: a member, or a node that was one until recently.
type holder struct {
	Unconfirmed
	id       model.NodeID
	address  string
	isMember bool
	lastSeen time.Time // when the node was last seen to be a member
}

// leaseHolders keeps track of the nodes for which a revocation has to wait. It is safe for concurrent use.
type leaseHolders struct {
	node  *node
	reads *reader

	mu    sync.Mutex
	known map[model.NodeID]holder
}

// observe notes who is a member and whether this node leads. It must be called every few seconds, and before a removal.
func (hs *leaseHolders) observe() {
	hs.node.noteLeadership()
	members := hs.node.Members()

	hs.mu.Lock()
	defer hs.mu.Unlock()

	// A node may have been a member for a while after it was last seen, and its lease may have begun just then.
	for id, h := range hs.known {
		h.isMember = false
		hs.known[id] = h

		if time.Since(h.lastSeen) > 2*model.LeaseTime {
			delete(hs.known, id)
		}
	}

	for _, member := range members {
		hint, _ := hs.node.gossip.Hint(member.ID)
		hasRecord := member.Level > 0

		hs.known[member.ID] = holder{
			Name:          cmp.Or(member.Name, string(member.ID)),
			IgnoresLeases: hasRecord && member.Level < LeaseLevel,
			ServesStale:   hint.ServesStale,
			id:            member.ID,
			address:       member.Cluster,
			isMember:      true,
			lastSeen:      time.Now(),
		}
	}
}

// list returns the nodes that may hold a lease now.
func (hs *leaseHolders) list() map[model.NodeID]holder {
	hs.observe()

	hs.mu.Lock()
	defer hs.mu.Unlock()

	return maps.Clone(hs.known)
}

// forget drops a former member that is known to answer no more clients.
func (hs *leaseHolders) forget(id model.NodeID) {
	hs.mu.Lock()
	defer hs.mu.Unlock()

	delete(hs.known, id)
}

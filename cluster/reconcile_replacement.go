package cluster

import (
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"pier/internal/model"
)

// Raft requires addresses to be unique. When a new node takes over a member's address, the old member therefore gets
// the placeholder address "replaced-by-NEWID:0" until the leader removes it.
const (
	replacedPrefix = "replaced-by-"
	replacedSuffix = ":0"
)

// replacedBy returns the placeholder address for a member that is being replaced by the node with the given ID.
func replacedBy(id model.NodeID) raft.ServerAddress {
	return raft.ServerAddress(replacedPrefix + string(id) + replacedSuffix)
}

// successor returns the ID of the new node that has taken over m's address, or false if m isn't being replaced. A
// placeholder with m's own ID doesn't count: it only means that an existing member has moved to m's address.
func (m memberHealth) successor() (id model.NodeID, replaced bool) {
	name, isPlaceholder := strings.CutPrefix(m.address, replacedPrefix)
	id = model.NodeID(strings.TrimSuffix(name, replacedSuffix))

	return id, isPlaceholder && id != m.id
}

// replaces reports whether m has taken the place of the member old. The ID in the placeholder isn't enough to tell: a
// node that restarts while it joins comes back with another ID, but at the same address.
func (m memberHealth) replaces(old memberHealth) bool {
	id, replaced := old.successor()
	return replaced && (m.id == id || m.address == old.lastAddress)
}

// canRetire reports whether a dead member can be removed because a working node has replaced it.
func canRetire(members []memberHealth, dead memberHealth) bool {
	// A member without a record is left over from an interrupted join. It never served clients, so nothing has to take
	// over from it.
	if _, replaced := dead.successor(); replaced && !dead.recorded {
		return true
	}

	return slices.ContainsFunc(members, func(m memberHealth) bool {
		// A node with an outdated disk can't vote before all voters have answered it, and the dead member never will.
		waitsToVote := m.recorded && m.hasLog
		works := m.alive && (m.voter || m.caughtUp || waitsToVote)
		return works && m.replaces(dead)
	})
}

// replacesVoter reports whether m replaces a member that is still a voter, in which case m must not be promoted yet.
// Otherwise the machine that both members ran on would account for two votes, and a three-node cluster would
// permanently lose its majority if that machine failed again.
func replacesVoter(members []memberHealth, m memberHealth) bool {
	return slices.ContainsFunc(members, func(old memberHealth) bool { return old.voter && m.replaces(old) })
}

// hasPredecessor reports whether a member that this node replaces is still waiting to be retired.
func (n *node) hasPredecessor() bool {
	self := memberHealth{id: n.id, address: n.advertise}
	return slices.ContainsFunc(n.expectedHealth(), self.replaces)
}

// IsPlaceholder reports whether a member's address only stands in for one that another node has taken over.
func IsPlaceholder(address string) bool { return strings.HasSuffix(address, replacedSuffix) }

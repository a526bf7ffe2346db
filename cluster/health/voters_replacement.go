package health

import (
	"slices"
	"strings"

	"pier/internal/model"
)

// Raft requires addresses to be unique. When a new node takes over a member's address, the old member therefore gets
// the placeholder address "replaced-by-NEWID:0" until the leader removes it.
const (
	replacedPrefix = "replaced-by-"
	replacedSuffix = ":0"
)

// ReplacedBy returns the placeholder address for a member that is being replaced by the node with the given ID.
func ReplacedBy(id model.NodeID) string { return replacedPrefix + string(id) + replacedSuffix }

// IsReplaced reports whether an address is a result of ReplacedBy.
func IsReplaced(address string) bool { return strings.HasPrefix(address, replacedPrefix) }

// Successor returns the ID of the new node that has taken over a member's address, or false if the member isn't being
// replaced. A placeholder with the member's own ID doesn't count: it only means that an existing member has moved to
// that address.
func Successor(member model.NodeID, address string) (id model.NodeID, replaced bool) {
	name, isPlaceholder := strings.CutPrefix(address, replacedPrefix)
	id = model.NodeID(strings.TrimSuffix(name, replacedSuffix))

	return id, isPlaceholder && id != member
}

// replaces reports whether m has taken the place of the member old. The ID in the placeholder isn't enough to tell: a
// node that restarts while it joins comes back with another ID, but at the same address.
func (m Observation) replaces(old Observation) bool {
	id, replaced := Successor(old.ID, old.Address)
	return replaced && (m.ID == id || m.Address == old.LastAddress)
}

// canRetire reports whether a dead member can be removed because a working node has replaced it.
func canRetire(members []Observation, dead Observation) bool {
	// A member without a record is left over from an interrupted join. It never served clients, so nothing has to take
	// over from it.
	if _, replaced := Successor(dead.ID, dead.Address); replaced && !dead.Recorded {
		return true
	}

	return slices.ContainsFunc(members, func(m Observation) bool {
		// A node with an outdated disk can't vote before all voters have answered it, and the dead member never will.
		waitsToVote := m.Recorded && m.HasLog
		works := m.Alive && (m.Voter || m.CaughtUp || waitsToVote)
		return works && m.replaces(dead)
	})
}

// replacesVoter reports whether m replaces a member that is still a voter, in which case m must not be promoted yet.
// Otherwise the machine that both members ran on would account for two votes, and a three-node cluster would
// permanently lose its majority if that machine failed again.
func replacesVoter(members []Observation, m Observation) bool {
	return slices.ContainsFunc(members, func(old Observation) bool { return old.Voter && m.replaces(old) })
}

// HasPredecessor reports whether the node with the given ID and address replaces a member that has yet to be retired.
func HasPredecessor(members []Observation, id model.NodeID, address string) bool {
	return slices.ContainsFunc(members, Observation{ID: id, Address: address}.replaces)
}

// IsPlaceholder reports whether a member's address only stands in for one that another node has taken over.
func IsPlaceholder(address string) bool { return strings.HasSuffix(address, replacedSuffix) }

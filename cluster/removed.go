package cluster

import (
	"fmt"
	"net/http"
	"slices"

	"pier/cluster/transport"
	"pier/internal/model"
)

// admit refuses Raft and gossip from removed nodes. It accepts unknown nodes: while this node was away, a new node may
// have joined and become the leader. Removed nodes may use the peer protocol, which tells them that they were removed.
func (n *node) admit(proto string, id model.NodeID) error {
	if proto != transport.ProtoPeer && n.identity.wasRemoved(id) {
		return fmt.Errorf("%s: %w", id, ErrNotMember)
	}
	return nil
}

// refuseRemoved answers every request of a removed node with errRemoved.
func (c *Cluster) refuseRemoved(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !c.raft.Tasks.Enter() {
			http.Error(w, "this node is stopping", http.StatusServiceUnavailable)
			return
		}
		defer c.raft.Tasks.Leave() // closing a server doesn't wait for its handlers
		if c.identity.wasRemoved(peerOf(r.Context())) {
			writeError(w, http.StatusGone, errRemoved)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// trackRemovals stores the members of the last committed configuration and their addresses. A node that was stored as a
// member and is gone now was removed, and is refused from now on. A configuration that isn't committed doesn't count,
// since it may still be undone. Neither does one that is older than the stored members, as in a restored state: it
// lacks the nodes that joined later.
func (n *node) trackRemovals() error {
	servers, index := n.raft.Committed()
	before := n.identity.get()
	if len(servers) == 0 || index < before.MembersIndex || before.Phase == phaseRecovered && !before.wasMember() {
		return nil
	}
	members, peers := make(map[model.NodeID]bool), []string(nil)
	for _, s := range servers {
		members[model.NodeID(s.ID)] = true
		peers = append(peers, string(s.Address))
	}
	recovered := before.Phase == phaseRecovered && len(servers) == 1
	if recovered {
		peers = before.Peers // checkOnlyCluster looks for the former cluster there
	}
	same := len(before.Members) == len(members) && slices.Equal(before.Peers, peers)
	var removed []model.NodeID
	for id := range before.Members {
		same = same && members[id]
		if !members[id] && id != n.id {
			removed = append(removed, id)
		}
	}
	if same {
		return nil
	}
	err := n.identity.update(func(id *identity) {
		id.Members, id.MembersIndex, id.Peers = members, index, peers
		if !recovered {
			id.advance(eventJoined)
		}
		for _, former := range removed {
			id.Removed[former] = true
		}
	})
	if err != nil {
		return err
	}
	for _, id := range removed {
		n.port.Drop(id)
	}
	return nil
}

// setRemoved is called when a member says that this node was removed. Members report only committed removals.
func (n *node) setRemoved(by model.NodeID) {
	n.identity.mu.Lock()
	first := !n.identity.removed
	n.identity.removed = true
	n.identity.mu.Unlock()
	if !first || n.leaving.Load() {
		return
	}
	n.raft.Transport.DenyVotes()
	n.raft.LeaderChange.Notify()
	err := n.identity.update(func(id *identity) {
		if id.wasMember() {
			id.advance(eventLeft)
		}
	})
	n.cfg.Logger.Error("this node was removed from its cluster; to use it again, "+StartAnew, "peer", by, "err", err)
}

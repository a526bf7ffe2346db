package cluster

import (
	"fmt"
	"maps"
	"net/http"
	"slices"

	"pier/cluster/transport"
	"pier/internal/model"
)

// admit rejects Raft and gossip connections from removed nodes. Removed nodes may still send RPCs, because that is how
// they learn of their removal. Unknown nodes are accepted: a new node may have joined and become the leader while this
// node was down.
func (n *node) admit(proto string, id model.NodeID) error {
	if proto != transport.ProtoPeer && n.identity.wasRemoved(id) {
		return fmt.Errorf("%s: %w", id, ErrNotMember)
	}

	return nil
}

// refuseRemoved is middleware that rejects every request from a removed node with errRemoved.
func (c *Cluster) refuseRemoved(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Closing an http.Server doesn't wait for its handlers, so each request counts as a task that Run waits for.
		if !c.raft.Tasks.Enter() {
			http.Error(w, "this node is stopping", http.StatusServiceUnavailable)
			return
		}
		defer c.raft.Tasks.Leave()

		if c.identity.wasRemoved(peerOf(r.Context())) {
			writeError(w, http.StatusGone, errRemoved)
			return
		}

		next.ServeHTTP(w, r)
	})
}

// trackRemovals saves the members of the committed Raft configuration and their addresses in the identity file. Any
// previously saved member that is now missing has been removed, so it is disconnected and rejected from then on.
// Uncommitted configurations don't count, because they may still be rolled back.
func (n *node) trackRemovals() error {
	servers, index := n.raft.Committed()
	stored := n.identity.get()

	// A configuration that is older than the saved one, as in a restored state, lacks the nodes that joined later.
	isStale := index < stored.MembersIndex
	awaitsSecondClusterCheck := stored.Phase == phaseRecovered && !stored.wasMember()
	if len(servers) == 0 || isStale || awaitsSecondClusterCheck || !n.state.Checked() {
		return nil
	}

	members := make(map[model.NodeID]bool)
	var peers []string
	for _, server := range servers {
		members[model.NodeID(server.ID)] = true
		peers = append(peers, string(server.Address))
	}

	// A recovered node keeps the old addresses, because checkOnlyCluster looks for the former cluster there.
	recoveredAlone := stored.Phase == phaseRecovered && len(servers) == 1
	if recoveredAlone {
		peers = stored.Peers
	}

	if maps.Equal(stored.Members, members) && slices.Equal(stored.Peers, peers) {
		return nil
	}

	var removed []model.NodeID
	for id := range stored.Members {
		if members[id] || id == n.id {
			continue
		}

		// IDs are never reused, so if Raft still knows the member, the state's copy of the configuration is damaged.
		if _, isMember := n.raft.Server(id); isMember {
			return fmt.Errorf("the state doesn't list the member %s", id)
		}
		removed = append(removed, id)
	}

	err := n.identity.update(func(id *identity) {
		id.Members = members
		id.MembersIndex = index
		id.Peers = peers

		if !recoveredAlone {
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

// setRemoved is called when a member reports that this node was removed. It disables voting and keeps the node from
// starting again. One report is enough, because members only report removals that are committed.
func (n *node) setRemoved(by model.NodeID) {
	n.identity.mu.Lock()
	alreadyKnown := n.identity.removed
	n.identity.removed = true
	n.identity.mu.Unlock()

	if alreadyKnown || n.leaving.Load() {
		return
	}

	n.raft.Transport.DenyVotes()
	n.raft.LeaderChange.Notify()

	err := n.identity.update(func(id *identity) {
		if id.wasMember() {
			id.advance(eventLeft)
		}
	})
	n.cfg.Logger.Error("this node was removed from its cluster; to use it again, "+RejoinAdvice, "peer", by, "err", err)
}

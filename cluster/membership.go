package cluster

import (
	"context"
	"maps"
	"net/http"
	"sync"

	"pier/internal/model"
)

// membership implements the operations that change the cluster: adding, draining and removing nodes, and transferring
// leadership. Its methods whose names end in "Here" are the parts of these operations that run on the leader.
type membership struct {
	node       *node
	reads      *reader
	holders    *leaseHolders
	replicas   ReplicaChecker
	left       chan struct{} // closed when this node has left the cluster
	leave      sync.Once
	changeLock chan struct{} // the lock that serialize holds; a channel, so that waiting for it can be canceled
}

func (m *membership) register(mux *http.ServeMux) {
	handle(mux, "join", m.serveJoin)
	handleLeading(mux, m.node, "reserve", m.reserveHere)
	handleLeading(mux, m.node, "replication", m.setReplicationHere)
	handleLeading(mux, m.node, "remove", m.removeHere)
	handleLeading(mux, m.node, "transfer", m.transferOnRequest)
}

// serialize calls do while no other serialized function is running. The leader uses it to check and commit one change
// before it checks the next.
func (m *membership) serialize(ctx context.Context, do func() error) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case m.changeLock <- struct{}{}:
	}
	defer func() { <-m.changeLock }()

	return do()
}

// waits tracks what each drain, leave or removal that runs on this node is waiting for, so that the status can show
// it. It is safe for concurrent use.
type waits struct {
	mu     sync.Mutex
	byNode map[model.NodeID]string // for each departing node, a phrase that completes "waiting for ..."
}

// begin registers the departure of a node and what it is waiting for. It returns false if a departure of that node is
// already in progress.
func (w *waits) begin(id model.NodeID, what string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.byNode[id] != "" {
		return false
	}

	if w.byNode == nil {
		w.byNode = make(map[model.NodeID]string)
	}

	w.byNode[id] = what
	return true
}

// set updates what the departure of a node is waiting for, and reports whether that has changed.
func (w *waits) set(id model.NodeID, what string) (changed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	changed = w.byNode[id] != what
	w.byNode[id] = what
	return changed
}

func (w *waits) clear(id model.NodeID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.byNode, id)
}

func (w *waits) all() map[model.NodeID]string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.byNode)
}

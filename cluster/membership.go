package cluster

import (
	"context"
	"maps"
	"net/http"
	"sync"

	"pier/internal/model"
)

// membership adds and removes nodes, and transfers leadership.
type membership struct {
	*node
	reads      *reader
	replicas   ReplicaChecker
	left       chan struct{} // closed when this node has left
	leave      sync.Once
	changeLock chan struct{} // full while a function runs in serialize
}

func (m *membership) register(mux *http.ServeMux) {
	handle(mux, "join", m.serveJoin)
	handleLeading(mux, m.node, "reserve", m.reserveHere)
	handleLeading(mux, m.node, "replication", m.setReplicationHere)
	handleLeading(mux, m.node, "remove", m.removeHere)
	handleLeading(mux, m.node, "transfer", m.transferHere)
}

// serialize runs one function at a time. The leader uses it to check a change and make it before it checks the next.
func (m *membership) serialize(ctx context.Context, do func() error) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case m.changeLock <- struct{}{}:
	}
	defer func() { <-m.changeLock }()

	return do()
}

// waits says what the drains, leaves and removals that run on this node are waiting for. The status shows it.
type waits struct {
	mu     sync.Mutex
	byNode map[model.NodeID]string // words that follow "waiting for"
}

// begin notes what a new departure of a node is waiting for. It returns false if one is under way already.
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

// set notes what the departure of a node is waiting for, and reports whether that has changed.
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

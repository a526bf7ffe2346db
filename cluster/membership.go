package cluster

import (
	"net/http"
	"sync"
)

// membership adds and removes nodes, and transfers leadership.
type membership struct {
	*node
	reads  *reader
	copies CopyChecker
	left   chan struct{} // closed when this node has left
	leave  sync.Once
}

func (m *membership) register(mux *http.ServeMux) {
	handle(mux, "join", m.serveJoin)
	handleLeading(mux, m.node, "remove", m.removeHere)
	handleLeading(mux, m.node, "transfer", m.transferHere)
}

package httpguard

import (
	"log/slog"
	"net/http"

	"pier/internal/model"
	"pier/internal/outcome"
	"pier/internal/peerrpc"
	"pier/internal/peerstats"
)

// Node gives API handlers this node's identity, and a way to reach the other nodes.
type Node struct {
	ID   model.NodeID
	Name string
	// Relay sends requests to other nodes, which are addressed as http://NODE-ID/.
	Relay http.RoundTripper
	// Health returns this node's opinion of another node.
	Health func(id model.NodeID) peerstats.Health
	// Outcomes knows which of this node's work keeps failing. It may be nil.
	Outcomes *outcome.Tracker
	Logger   *slog.Logger
}

// maxPeerResponse limits a response from another node, in bytes. It is enough for the largest page of the audit log.
const maxPeerResponse = 64 << 20

// RPC returns a client that sends GET requests with unrestricted permissions to other nodes.
func (n Node) RPC() peerrpc.Client {
	header := make(http.Header)
	SetOperator(header)

	return peerrpc.Client{Transport: n.Relay, Method: http.MethodGet, Header: header, Limit: maxPeerResponse}
}

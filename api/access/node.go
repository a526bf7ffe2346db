package access

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"

	"pier/internal/model"
)

// Node gives API handlers this node's identity, and a way to reach the other nodes.
type Node struct {
	ID   model.NodeID
	Name string
	// Relay sends requests to other nodes, which are addressed as http://NODE-ID/.
	Relay http.RoundTripper
	// Alive reports whether a node seems to be reachable.
	Alive  func(id model.NodeID) bool
	Logger *slog.Logger
}

// Get sends a GET request with unrestricted permissions to another node, and returns up to limit bytes of the response
// body. It returns an error if the node is unreachable, or responds with any status other than 200.
func (n Node) Get(ctx context.Context, id model.NodeID, path string, limit int64) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+string(id)+path, nil)
	if err != nil {
		return nil, err
	}
	SetOperator(req.Header)

	resp, err := n.Relay.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()

	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the node responded with %s", resp.Status)
	}

	return io.ReadAll(io.LimitReader(resp.Body, limit))
}

package access

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"

	"pier/internal/model"
)

// Node is what the parts of the API know of this node and its peers.
type Node struct {
	ID   model.NodeID
	Name string
	// Relay reaches other nodes at http://NODE-ID/.
	Relay http.RoundTripper
	// Alive reports whether a node seems to be reachable.
	Alive  func(id model.NodeID) bool
	Logger *slog.Logger
}

// Get sends this node's own request to another node, with the rights of the operator. It returns at most limit bytes of
// the answer.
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
		return nil, fmt.Errorf("the node answers %s", resp.Status)
	}
	return io.ReadAll(io.LimitReader(resp.Body, limit))
}

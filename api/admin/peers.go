package admin

import (
	"context"
	"net/http"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/request"
	"pier/internal/model"
	"pier/internal/peerrpc"
	"pier/internal/peerstats"
)

// Peer serves requests from other nodes. A node that handles a cluster-wide call sends them to collect each node's part
// of the result, such as its audit log or its `pier doctor` findings. Peer performs no authorization, so it must only
// be reachable through the cluster port. It returns the handler's error, or an *apierr.Error with status 404 for an
// unknown path.
func (a *Admin) Peer(w http.ResponseWriter, r *http.Request) error {
	for _, route := range a.routes {
		if route.peer && route.path == r.URL.Path {
			return route.serve(a, w, r)
		}
	}
	return apierr.New(404, apierr.Unsupported, "no such endpoint")
}

// peerRoute returns a route that serves requests from other nodes, and sends the result of handle as JSON.
func peerRoute[Out any](path string, handle func(*http.Request) (Out, error)) route {
	serve := func(_ *Admin, w http.ResponseWriter, r *http.Request) error {
		out, err := handle(r)
		if err != nil {
			return err
		}
		return request.WriteJSON(w, out)
	}
	return route{path: path, peer: true, serve: serve}
}

// getFromPeers requests path from all other nodes at once. It returns their responses, and the number of nodes that are
// down, have failed, or haven't responded when ctx ends.
func getFromPeers[Out any](
	ctx context.Context, self httpguard.Node, nodes []model.Node, path string,
) (responses map[model.NodeID]Out, unanswered int) {
	peers := 0
	var up []model.NodeID
	for _, node := range nodes {
		if node.ID == self.ID {
			continue
		}

		peers++
		if self.Health(node.ID) != peerstats.Down {
			up = append(up, node.ID)
		}
	}

	responses = peerrpc.CallAll[Out](ctx, self.RPC(), up, path)
	return responses, peers - len(responses)
}

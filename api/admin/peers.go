package admin

import (
	"context"
	"encoding/json"
	"net/http"
	"sync"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/request"
	"pier/internal/model"
)

// maxPeerResponse limits a response from another node, in bytes. It is enough for the largest page of the audit log.
const maxPeerResponse = 64 << 20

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

// getFromPeer requests path from the node with the given ID, and decodes the JSON body into response.
func getFromPeer(ctx context.Context, self access.Node, id model.NodeID, path string, response any) error {
	body, err := self.Get(ctx, id, path, maxPeerResponse)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, response)
}

// getFromPeers requests path from all other nodes at once. It returns their responses, and the number of nodes that are
// down, have failed, or haven't responded when ctx ends.
func getFromPeers[Out any](
	ctx context.Context, self access.Node, nodes []model.Node, path string,
) (responses map[model.NodeID]Out, unanswered int) {
	responses = make(map[model.NodeID]Out)
	peers := 0

	var mu sync.Mutex
	var requests sync.WaitGroup
	for _, node := range nodes {
		if node.ID == self.ID {
			continue
		}

		peers++
		if !self.Alive(node.ID) {
			continue
		}

		requests.Go(func() {
			var response Out
			if err := getFromPeer(ctx, self, node.ID, path, &response); err != nil {
				return
			}

			mu.Lock()
			defer mu.Unlock()
			responses[node.ID] = response
		})
	}
	requests.Wait()

	return responses, peers - len(responses)
}

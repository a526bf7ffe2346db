package admin

import (
	"context"
	"encoding/json"
	"net/http"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/request"
	"pier/internal/model"
)

// maxPeerResponse is more than the largest page of the audit log.
const maxPeerResponse = 64 << 20

// Peer answers other nodes, which ask for this node's part of a call, such as its audit log or its findings.
func (a *Admin) Peer(w http.ResponseWriter, r *http.Request) error {
	for _, e := range a.routes {
		if e.peer && e.path == r.URL.Path {
			return e.serve(a, w, r)
		}
	}
	return apierr.New(404, apierr.Unsupported, "no such endpoint")
}

// peerRoute returns a route for requests from other nodes.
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

// getFromPeer gets path from the node id, and decodes the JSON into answer.
func getFromPeer(ctx context.Context, self access.Node, id model.NodeID, path string, answer any) error {
	body, err := self.Get(ctx, id, path, maxPeerResponse)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, answer)
}

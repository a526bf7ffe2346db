package mirror

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/images/remote"
	"pier/internal/disk"
	"pier/internal/model"
)

// PeerPrefix is the path below which Handler answers.
const PeerPrefix = "/mirror/"

// maxMessage bounds a request or an answer between nodes, in bytes.
const maxMessage = 1 << 20

// Handler serves the requests of other nodes.
func (m *Mirror) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+PeerPrefix+"manifest", func(w http.ResponseWriter, r *http.Request) {
		var q resolveRequest
		_ = json.NewDecoder(io.LimitReader(r.Body, maxMessage)).Decode(&q)
		if c := m.Repository(q.Repo); c != nil && q.ref() != "" {
			_ = json.NewEncoder(w).Encode(c.resolveAsOwner(r.Context(), q))
		} else {
			http.Error(w, "this node knows no such copy", http.StatusNotFound)
		}
	})
	mux.HandleFunc("POST "+PeerPrefix+"activity", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(m.Activity())
	})
	mux.HandleFunc("POST "+PeerPrefix+"pulls", func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(m.cfg.Images.Leases.ReportPulls(r.Context()) == nil)
	})
	mux.HandleFunc("POST "+PeerPrefix+"space", m.serveSpace)
	mux.HandleFunc("POST "+PeerPrefix+"blob", m.serveBlob)
	return mux
}

func (m *Mirror) serveSpace(w http.ResponseWriter, r *http.Request) {
	report, err := m.reportSpace(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	_ = json.NewEncoder(w).Encode(report)
}

func (m *Mirror) serveBlob(w http.ResponseWriter, r *http.Request) {
	var request blobRequest
	if err := json.NewDecoder(io.LimitReader(r.Body, maxMessage)).Decode(&request); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	c := m.Repository(request.Repo)
	if c == nil {
		http.Error(w, "this node knows no such mirrored repository", http.StatusNotFound)
		return
	}

	err := c.storeForPeer(r.Context(), request)
	if errors.Is(err, disk.ErrNoSpace) {
		http.Error(w, err.Error(), http.StatusInsufficientStorage)
		return
	}
	_ = json.NewEncoder(w).Encode(c.newResolution(remote.Manifest{}, err))
}

// resolveAtOwner asks the node that is in charge of the repository: the first in rendezvous order that is up. It
// reports false if that is this node, or if the node doesn't answer.
func (c *Repository) resolveAtOwner(ctx context.Context, q resolveRequest) (a resolution, ok bool) {
	peers := c.m.cfg.Peers
	up := slices.DeleteFunc(peers.Nodes(), func(n model.Node) bool { return !n.Up })
	owners := placement.New(up, placement.Settings{Replicas: 1}).Holders(digest.Digest(c.name))
	if len(owners) == 0 || owners[0] == peers.ID() {
		return a, false
	}
	err := c.m.post(ctx, owners[0], "manifest", 2*c.upstream.Timeout+2*time.Second, q, &a)
	return a, err == nil
}

// post sends a request to another node, and decodes its answer into out.
func (m *Mirror) post(ctx context.Context, to model.NodeID, path string, limit time.Duration, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+string(to)+PeerPrefix+path,
		bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := m.cfg.Peers.Transport().RoundTrip(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return errors.New("the node answers " + resp.Status)
	}
	return json.NewDecoder(io.LimitReader(resp.Body, maxMessage)).Decode(out)
}

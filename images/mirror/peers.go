package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/images/remote"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/internal/peerrpc"
)

// PeerPrefix is the URL path prefix under which Handler must be mounted on the cluster port.
const PeerPrefix = "/mirror/"

// maxMessage bounds the size in bytes of a request or a response between nodes.
const maxMessage = 1 << 20

var errUnknownToPeer = errors.New("this node knows no such mirrored repository")

// Handler returns the handler for requests from the Mirrors of other nodes.
func (m *Mirror) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+PeerPrefix+"manifest", peerrpc.Handler(maxMessage, m.serveManifest))
	mux.HandleFunc("POST "+PeerPrefix+"activity", m.serveActivity)
	mux.HandleFunc("POST "+PeerPrefix+"space", m.serveSpace)
	mux.HandleFunc("POST "+PeerPrefix+"blob", peerrpc.Handler(maxMessage, m.serveBlob))
	mux.HandleFunc("POST "+PeerPrefix+"evicted", m.serveEvicted)
	return mux
}

func (m *Mirror) serveEvicted(w http.ResponseWriter, _ *http.Request) {
	m.evictor.hasGarbage.Store(true)
	_ = json.NewEncoder(w).Encode(true)
}

func (m *Mirror) serveManifest(ctx context.Context, request resolveRequest) (resolution, error) {
	repo := m.Repository(request.Repo)
	if repo == nil || request.ref() == "" {
		return resolution{}, errUnknownToPeer
	}

	// After an error, the other node queries the upstream itself. That is better than a result from outdated rules.
	if err := m.cfg.Images.Log.Current(ctx); err != nil {
		return resolution{}, err
	}

	return repo.resolveAsOwner(ctx, request), nil
}

func (m *Mirror) serveActivity(w http.ResponseWriter, _ *http.Request) {
	_ = json.NewEncoder(w).Encode(m.Activity())
}

func (m *Mirror) serveSpace(w http.ResponseWriter, r *http.Request) {
	report, err := m.reportSpace(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	_ = json.NewEncoder(w).Encode(report)
}

func (m *Mirror) serveBlob(ctx context.Context, request blobRequest) (resolution, error) {
	repo := m.Repository(request.Repo)
	if repo == nil {
		return resolution{}, errUnknownToPeer
	}

	err := repo.storeForPeer(ctx, request)
	if errors.Is(err, disk.ErrNoSpace) {
		return resolution{}, err
	}

	return repo.newResolution(remote.Manifest{}, err), nil
}

// resolveAtOwner sends a request to the repository's owner, which is the first usable node in rendezvous order. It
// reports false if this node is the owner, or if the owner doesn't respond.
func (r *Repository) resolveAtOwner(ctx context.Context, request resolveRequest) (resolution, bool) {
	peers := r.m.cfg.Peers
	stats := r.m.cfg.Blobs.PeerStats()
	usable := slices.DeleteFunc(peers.Nodes(), func(n model.Node) bool { return !stats.Usable(n) })
	owners := placement.New(usable, placement.Settings{Replicas: 1}).Holders(digest.Digest(r.name))
	if len(owners) == 0 || owners[0] == peers.ID() {
		return resolution{}, false
	}

	// The owner may need a HEAD request, a GET request and a commit.
	ctx, cancel := context.WithTimeout(ctx, 2*r.upstream.Timeout+2*time.Second)
	defer cancel()

	stop := stats.AfterUnusable(owners[0], cancel)
	defer stop()

	var result resolution
	err := r.m.rpc().Call(ctx, owners[0], "manifest", request, &result)
	return result, err == nil
}

// rpc returns the client for the endpoints of Handler on other nodes.
func (m *Mirror) rpc() peerrpc.Client {
	return peerrpc.Client{Transport: m.cfg.Peers.Transport(), Prefix: PeerPrefix, Limit: maxMessage}
}

// askPeers requests path from those of the nodes that are up, except for this one. It returns the responses that arrive
// within peerTimeout.
func askPeers[Response any](ctx context.Context, m *Mirror, nodes []model.Node, path string) map[model.NodeID]Response {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()

	var peers []model.NodeID
	for _, n := range nodes {
		if n.Up && n.ID != m.cfg.Peers.ID() {
			peers = append(peers, n.ID)
		}
	}

	return peerrpc.CallAll[Response](ctx, m.rpc(), peers, path)
}

package apitest

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"pier/api"
	"pier/api/access"
	"pier/api/admin"
	"pier/api/audit"
	"pier/api/auth"
	"pier/api/certs"
	"pier/api/client"
	"pier/api/registry"
	"pier/blobsync"
	"pier/blobsync/store"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/images/webhook"
	"pier/internal/egress"
	"pier/internal/model"
)

// Node is one node, with a real state and a real disk.
type Node struct {
	ID    model.NodeID
	Dir   string
	URL   string // of its server for clients
	Peer  string // address of its server for other nodes
	State *fsm.State
	Store *store.Store
	Log   *Log
	// Transport reaches other nodes.
	Transport http.RoundTripper

	// Renew makes a new API from Config and Cluster.
	Config  api.Config
	Cluster admin.Cluster
	API     *api.API
	Images  *images.Images
	Mirror  *mirror.Mirror
	// Access has the API's permissions and keys, but counts failed logins apart from it.
	Access *access.Control

	fixture    *Fixture
	blobs      *blobsync.Sync
	log        images.Log
	handlers   atomic.Pointer[handlers]
	peerServer *http.Server
	stopBlobs  func()
	stopMirror func()
	stop       func() // returns when all of the node has ended
}

type handlers struct{ clients, peers, mirror http.Handler }

func (f *Fixture) start(id model.NodeID, change func(*api.Config)) *Node {
	f.Helper()
	n := &Node{ID: id, Dir: f.TempDir(), Transport: f.peerTransport(), Cluster: NoCluster{}, fixture: f}
	var err error
	n.State, err = fsm.Open(fsm.Config{Path: filepath.Join(n.Dir, "state.db"), Fatal: func(err error) { f.Error(err) }})
	f.Must(n.State, err)
	n.Store, err = store.Open(store.Config{Dir: n.Dir})
	f.Must(n.Store, err)
	n.Log = &Log{node: n, entries: &f.entries}
	n.log, n.blobs, n.Config = n.Log, n.newSync(n.Store), n.healthyConfig()
	if change != nil {
		change(&n.Config)
	}
	n.Renew()
	n.run()
	return n
}

// healthyConfig returns the configuration of a healthy node that logs nothing.
func (n *Node) healthyConfig() api.Config {
	logger := slog.New(slog.DiscardHandler)
	return api.Config{
		Node: access.Node{
			ID: n.ID, Name: string(n.ID), Alive: func(model.NodeID) bool { return true },
			Relay: n.Transport, Logger: logger,
		},
		Access: access.Config{Keys: func() *auth.Keys { return nil }, Dial: n.fixture.Net.DialContext},
		Options: admin.Options{
			SharedSettings: func() map[string]string { return nil },
			CA:             func() (*certs.CA, error) { return certs.NewCA(make([]byte, 32)) },
			Exposure:       func() string { return "" },
			Doctor:         func(context.Context) []client.Finding { return nil },
			Audit:          audit.Open(audit.Config{Dir: n.Dir, ID: string(n.ID), Name: string(n.ID), Logger: logger}),
		},
		Figures: func() api.Figures { return api.Figures{} },
		Ready:   func(bool) error { return nil }, CaughtUp: func() error { return nil },
	}
}

// Renew replaces the API of a running node. Call it after a change of Config or Cluster.
func (n *Node) Renew() {
	n.fixture.Helper()
	n.Images = images.New(images.Config{
		ID: n.ID, State: n.State, Blobs: n.blobs, Log: n.log, FetchManifest: registry.ManifestFetcher(n.Config.Node),
		Logger: n.Config.Logger,
	})
	n.renewMirror()
	n.Config.Webhooks = webhook.New(webhook.Config{
		State: n.State, Log: n.log, Guarded: n.Images.Log, Dial: egress.DialFunc(n.Config.Access.Dial),
		Logger: n.Config.Logger,
	})
	var err error
	n.API, err = api.New(n.Config, n.State, n.blobs, n.Images, n.Mirror, n.Cluster)
	n.fixture.Must(n.API, err)
	n.Access = access.New(n.Config.Access, n.State, n.Images.Log, n.Config.Logger)
	n.handlers.Store(&handlers{clients: n.API.Handler(), peers: n.API.Peer(), mirror: n.Mirror.Handler()})
}

func (n *Node) renewMirror() {
	if n.stopMirror != nil {
		n.stopMirror()
	}
	m := mirror.New(mirror.Config{
		State: n.State, Log: n.log, Images: n.Images, Blobs: n.blobs, Peers: statePeers{n},
		Dial: egress.DialFunc(n.Config.Access.Dial), Logger: n.Config.Logger,
	})
	ctx, cancel := context.WithCancel(context.Background())
	var work sync.WaitGroup
	work.Go(func() { _ = m.Run(ctx) })
	reports := n.Images.Reports
	work.Go(func() { _ = reports.Run(ctx) })
	n.Mirror, n.stopMirror = m, func() {
		cancel()
		work.Wait()
	}
}

// UseLog gives the node an API with another log, such as a wrapper of Log.
func (n *Node) UseLog(log images.Log) {
	n.log = log
	n.Renew()
}

// UseStore gives the node an API that keeps blobs in s. That API downloads no blobs.
func (n *Node) UseStore(s *store.Store) {
	n.blobs = n.newSync(s)
	n.Renew()
}

func (n *Node) newSync(s *store.Store) *blobsync.Sync {
	n.fixture.Helper()
	blobs, err := blobsync.New(blobsync.Config{}, s, stateIndex{images.BlobIndex{State: n.State}}, statePeers{n})
	n.fixture.Must(blobs, err)
	return blobs
}

// run serves the node until it is stopped.
func (n *Node) run() {
	f, blobs := n.fixture, n.blobs
	ctx, cancel := context.WithCancel(context.Background())
	var work sync.WaitGroup
	work.Go(func() { _ = blobs.Run(ctx) })
	n.stopBlobs = func() {
		n.stopMirror()
		cancel()
		work.Wait()
	}

	var requests runningRequests
	public := api.NewServer(requests.count(func(w http.ResponseWriter, r *http.Request) {
		n.handlers.Load().clients.ServeHTTP(w, r)
	}), nil)
	n.URL = f.Serve(public, f.Listen()).URL

	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { n.handlers.Load().peers.ServeHTTP(w, r) })
	mux.Handle("/blobs/", blobs.Handler())
	mux.HandleFunc(mirror.PeerPrefix, func(w http.ResponseWriter, r *http.Request) {
		n.handlers.Load().mirror.ServeHTTP(w, r)
	})
	n.peerServer = &http.Server{
		Handler: requests.count(mux.ServeHTTP), Protocols: PeerProtocols(),
		ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo),
	}
	n.Peer = f.Serve(n.peerServer, f.Listen()).Address()
	f.SetPeer(n.ID, n.Peer)

	n.stop = func() {
		_ = public.Close()
		n.Down()
		requests.end()
		n.stopBlobs()
	}
}

// runningRequests lets a node wait for its handlers, which http.Server.Close doesn't do.
type runningRequests struct {
	mu      sync.Mutex
	ended   bool
	running sync.WaitGroup
}

func (q *runningRequests) count(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		q.mu.Lock()
		if q.ended {
			q.mu.Unlock()
			return
		}
		q.running.Add(1)
		q.mu.Unlock()
		defer q.running.Done()
		next(w, r)
	}
}

func (q *runningRequests) end() {
	q.mu.Lock()
	q.ended = true
	q.mu.Unlock()
	q.running.Wait()
}

// Address returns the host and port of the node's URL.
func (n *Node) Address() string { return strings.TrimPrefix(n.URL, "http://") }

// Down closes the node's server for other nodes.
func (n *Node) Down() { _ = n.peerServer.Close() }

// StopCopying ends the nodes' regular work on blobs. Call it before a test lets days pass: that work wakes up each
// second of the fake clock, which adds up to real seconds.
func (f *Fixture) StopCopying() {
	for _, n := range f.Nodes {
		n.stopBlobs()
	}
}

// AwaitClosedFiles waits until this process has none of the node's blobs and uploads open. It needs /proc.
func (n *Node) AwaitClosedFiles() {
	n.fixture.Helper()
	Eventually(n.fixture, func() error {
		entries, _ := os.ReadDir("/proc/self/fd")
		for _, e := range entries {
			to, err := os.Readlink("/proc/self/fd/" + e.Name())
			if err == nil && strings.HasPrefix(to, n.Dir) && !strings.Contains(to, "state.db") {
				return fmt.Errorf("%s is still open", to)
			}
		}
		return nil
	})
}

// Uploads returns the names of the files in the node's folder of uploads.
func (n *Node) Uploads() []string {
	n.fixture.Helper()
	entries, err := os.ReadDir(filepath.Join(n.Dir, "uploads"))
	n.fixture.Must(entries, err)
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

type stateIndex struct{ images.BlobIndex }

func (stateIndex) Current(context.Context) error { return nil }

func (stateIndex) Drop(context.Context, model.Blob) error { return nil }

type statePeers struct{ node *Node }

func (p statePeers) ID() model.NodeID             { return p.node.ID }
func (p statePeers) Transport() http.RoundTripper { return p.node.Transport }

func (p statePeers) Nodes() []model.Node {
	nodes, err := p.node.State.Nodes()
	if err != nil {
		return nil
	}
	var out []model.Node
	for _, n := range nodes {
		out = append(out, model.Node{ID: n.ID, Capacity: 1, Up: true})
	}
	return out
}

// NoCluster is a cluster without members. Calls that would change it panic.
type NoCluster struct{ admin.Cluster }

// Status returns no nodes.
func (NoCluster) Status(context.Context) (client.Status, error) { return client.Status{}, nil }

// SecretStatus returns no rotation.
func (NoCluster) SecretStatus(context.Context) (client.SecretStatus, error) {
	return client.SecretStatus{}, nil
}

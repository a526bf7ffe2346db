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

	"golang.org/x/crypto/bcrypt"

	"pier/api"
	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/audit"
	"pier/api/certs"
	"pier/api/client"
	"pier/api/registry"
	"pier/blobsync"
	"pier/blobsync/store"
	"pier/fsm"
	"pier/images"
	"pier/images/bucket"
	"pier/images/mirror"
	"pier/images/overview"
	"pier/images/propose"
	"pier/images/webhook"
	"pier/internal/egress"
	"pier/internal/model"
	"pier/internal/outcome"
	"pier/internal/peerstats"
)

// Node is one node of a Fixture, with a real state file and a real blob store.
type Node struct {
	ID  model.NodeID
	Dir string
	// URL is the base URL at which the node serves clients.
	URL string
	// Peer is the address at which the node serves other nodes.
	Peer string

	State *fsm.Machine
	Store *store.Store
	Log   *Log
	// Transport sends requests to other nodes. The host of each URL is a node ID.
	Transport http.RoundTripper

	// After changing Config or Cluster, call Renew to rebuild the API from them.
	Config  api.Config
	Cluster admin.Cluster
	API     *api.API
	Images  *images.Images
	Mirror  *mirror.Mirror
	// Access uses the same permissions and keys as the API, but keeps its own count of failed logins.
	Access *httpguard.Control

	fixture        *Fixture
	blobs          *blobsync.Sync
	log            propose.Log
	handlers       atomic.Pointer[handlers]
	peerServer     *http.Server
	stopBlobs      func()
	stopBackground func()
	// stop shuts the node down, and waits for all of its goroutines.
	stop func()
}

// handlers are the node's current HTTP handlers. Renew swaps them while the servers keep running.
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
	n.log = n.Log
	n.blobs = n.newSync(n.Store)

	n.Config = n.healthyConfig()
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
		ID:     n.ID,
		Name:   string(n.ID),
		Health: func(model.NodeID) peerstats.Health { return peerstats.Usable },
		Relay:  n.Transport,
		Logger: logger,

		Outcomes: new(outcome.Tracker),
		Access: httpguard.Config{
			Keys:   func() *auth.Keys { return nil },
			Hasher: auth.Hasher{Cost: bcrypt.MinCost},
			Dial:   n.fixture.Net.DialContext,
		},
		SharedSettings: func() map[string]string { return nil },
		TrustSettings:  func() map[string]string { return nil },
		CA:             func() (*certs.CA, error) { return certs.NewCA(make([]byte, 32)) },
		Exposure:       func() string { return "" },
		Doctor:         func(context.Context) []client.Finding { return nil },
		Audit:          audit.Open(audit.Config{Dir: n.Dir, ID: string(n.ID), Name: string(n.ID), Logger: logger}),
		Certs:          &certs.Set{},
		NodeStats:      func() api.NodeStats { return api.NodeStats{} },
		Ready:          func(bool) error { return nil },
		CheckLease:     func() error { return nil },
		CaughtUp:       func() error { return nil },
		HasReadyPeer:   func() bool { return false },
	}
}

// Renew rebuilds the API of a running node. Call it after changing Config or Cluster.
func (n *Node) Renew() {
	n.fixture.Helper()

	n.Images = images.New(images.Config{
		ID:            n.ID,
		State:         n.State.State,
		Blobs:         n.blobs,
		Log:           n.log,
		RequestPulls:  admin.PullRequester(n.Config.Node),
		FetchManifest: registry.ManifestFetcher(n.Config.Node),
		Resources:     n.Config.Resources,
		Logger:        n.Config.Logger,
	})
	n.renewMirror()

	n.Config.Webhooks = webhook.New(webhook.Config{
		State:   n.State.State,
		Log:     n.log,
		Guarded: n.Images.Log,
		Dial:    egress.DialFunc(n.Config.Access.Dial),
		Logger:  n.Config.Logger,
	})

	var err error
	n.API, err = api.New(n.Config, n.State.State, n.blobs, n.Images, n.Mirror, n.Cluster)
	n.fixture.Must(n.API, err)
	n.Access = httpguard.New(n.Config.Access, n.State.State, n.Images.Log, n.Config.Logger)
	n.Images.Scans.UseAuthors(n.Access)
	n.handlers.Store(&handlers{clients: n.API.Handler(), peers: n.API.Peer(), mirror: n.Mirror.Handler()})
}

// renewMirror replaces the node's pull-through cache, and restarts the background work of the cache and of reports.
func (n *Node) renewMirror() {
	if n.stopBackground != nil {
		n.stopBackground()
	}

	n.Mirror = mirror.New(mirror.Config{
		State:  n.State.State,
		Log:    n.log,
		Images: n.Images,
		Blobs:  n.blobs,
		Peers:  statePeers{n},
		Dial:   egress.DialFunc(n.Config.Access.Dial),
		Logger: n.Config.Logger,
	})
	n.Config.Bucket = bucket.New(bucket.Config{State: n.State.State})
	n.Config.Overview = overview.New(n.State.State, n.Images, n.Config.Logger)
	n.StartBackground()
}

// StopBackground stops the background work of the pull-through cache, the reports and the overview.
func (n *Node) StopBackground() { n.stopBackground() }

// StartBackground resumes the work that StopBackground has stopped.
func (n *Node) StartBackground() {
	n.stopBackground = runInBackground(n.Mirror.Run, n.Images.Reports.Run, n.Config.Overview.Run)
}

// runInBackground starts each job in a goroutine. The returned function cancels the jobs and waits for them.
func runInBackground(jobs ...func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())

	var running sync.WaitGroup
	for _, job := range jobs {
		running.Go(func() { _ = job(ctx) })
	}

	return func() {
		cancel()
		running.Wait()
	}
}

// UseLog rebuilds the node's API so that it proposes commands to the given log, which is usually a wrapper of n.Log.
func (n *Node) UseLog(log propose.Log) {
	n.log = log
	n.Renew()
}

// Blobs returns the service through which the node reads and replicates blobs.
func (n *Node) Blobs() *blobsync.Sync { return n.blobs }

// UseStore rebuilds the node's API so that it keeps blobs in s. The new API doesn't download blobs from other nodes.
func (n *Node) UseStore(s *store.Store) {
	n.blobs = n.newSync(s)
	n.Renew()
}

func (n *Node) newSync(s *store.Store) *blobsync.Sync {
	n.fixture.Helper()
	blobs, err := blobsync.New(blobsync.Config{}, s, stateIndex{images.BlobIndex{State: n.State.State}}, statePeers{n})
	n.fixture.Must(blobs, err)
	return blobs
}

// run starts the node's blob replication and its two HTTP servers, one for clients and one for other nodes.
func (n *Node) run() {
	f := n.fixture

	stopReplication := runInBackground(n.blobs.Run)
	n.stopBlobs = func() {
		n.stopBackground()
		stopReplication()
	}

	var requests runningRequests
	public := api.NewServer(requests.count(func(w http.ResponseWriter, r *http.Request) {
		n.handlers.Load().clients.ServeHTTP(w, r)
	}), nil)
	n.URL = f.Serve(public, f.Listen()).URL

	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { n.handlers.Load().peers.ServeHTTP(w, r) })
	mux.Handle("/blobs/", n.blobs.Handler())
	mux.HandleFunc(mirror.PeerPrefix, func(w http.ResponseWriter, r *http.Request) {
		n.handlers.Load().mirror.ServeHTTP(w, r)
	})

	n.peerServer = &http.Server{
		Handler:   requests.count(mux.ServeHTTP),
		Protocols: PeerProtocols(),
		ErrorLog:  slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo),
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

// count wraps a handler so that end can wait for it. Requests that arrive after end aren't handled.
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

// Down makes the node unreachable for other nodes. The node keeps serving clients.
func (n *Node) Down() { _ = n.peerServer.Close() }

// StopCopying stops blob replication and the other background jobs on all nodes. Call it before a test lets days pass
// on the fake clock: the jobs wake up every simulated second, which adds up to seconds of real time.
func (f *Fixture) StopCopying() {
	for _, n := range f.Nodes {
		n.stopBlobs()
	}
}

// AwaitClosedFiles waits until the node has closed all of its blob and upload files. On systems without /proc, it
// returns at once.
func (n *Node) AwaitClosedFiles() {
	n.fixture.Helper()

	Eventually(n.fixture, func() error {
		descriptors, _ := os.ReadDir("/proc/self/fd")
		for _, descriptor := range descriptors {
			path, err := os.Readlink("/proc/self/fd/" + descriptor.Name())
			if err != nil {
				continue // The descriptor was closed in the meantime.
			}

			if strings.HasPrefix(path, n.Dir) && !strings.Contains(path, "state.db") {
				return fmt.Errorf("%s is still open", path)
			}
		}
		return nil
	})
}

// Uploads returns the names of the files in the node's uploads directory.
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

// stateIndex gives package blobsync the blobs in the node's state, without ever consulting the log.
type stateIndex struct{ images.BlobIndex }

func (stateIndex) Current(context.Context) error { return nil }

func (stateIndex) Drop(context.Context, model.Blob) error { return nil }

// statePeers presents every node in the state as a peer that is up. All peers have the same capacity.
type statePeers struct{ node *Node }

func (p statePeers) ID() model.NodeID             { return p.node.ID }
func (p statePeers) Transport() http.RoundTripper { return p.node.Transport }

func (p statePeers) Nodes() []model.Node {
	nodes, err := p.node.State.Nodes()
	if err != nil {
		return nil
	}

	var peers []model.Node
	for _, n := range nodes {
		peers = append(peers, model.Node{ID: n.ID, Capacity: 1, Up: true})
	}
	return peers
}

// NoCluster is a stub of admin.Cluster without members. All methods except those below panic.
type NoCluster struct{ admin.Cluster }

// AwaitRevocations returns at once, because Log applies each command on all nodes.
func (NoCluster) AwaitRevocations(context.Context) ([]string, error) { return nil, nil }

// Status returns an empty status, and never fails.
func (NoCluster) Status(context.Context) (client.Status, error) { return client.Status{}, nil }

// SecretStatus reports that no secret rotation is in progress, and never fails.
func (NoCluster) SecretStatus(context.Context) (client.SecretStatus, error) {
	return client.SecretStatus{}, nil
}

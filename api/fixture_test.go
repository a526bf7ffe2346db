package api

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/audit"
	"pier/api/auth"
	"pier/api/certs"
	"pier/api/client"
	"pier/api/registry"
	"pier/blobsync"
	"pier/blobsync/store"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
	"pier/test/wait"
)

// testLog applies each command to the states of all nodes, in order, as a Raft log does.
type testLog struct {
	mu    sync.Mutex
	index uint64
	nodes []*testNode
}

// nodeLog is a node's view of a testLog. A lagging node applies entries only when it asks for the latest state or
// proposes a command. A node that is alone has no quorum and can do neither.
type nodeLog struct {
	log  *testLog
	node *testNode

	mu         sync.Mutex
	alone      bool
	lagging    bool
	backlog    []*raft.Log
	currents   int
	leaderless time.Duration
}

func (l *nodeLog) Propose(_ context.Context, cmd fsm.Command) (fsm.Answer, error) {
	if l.isAlone() {
		return nil, &model.UnavailableError{Reason: "no quorum", RetryAfter: 2 * time.Second}
	}
	l.log.mu.Lock()
	defer l.log.mu.Unlock()
	l.log.index++
	data, err := fsm.Encode(fsm.CommandID{Node: l.node.id, Epoch: 1, Seq: l.log.index}, cmd)
	if err != nil {
		return nil, err
	}
	entry := &raft.Log{
		Index: l.log.index, Term: 1, Type: raft.LogCommand, Data: data, AppendedAt: time.UnixMilli(int64(l.log.index)),
	}
	for _, n := range l.log.nodes {
		n.log.hand(entry)
	}
	return fsm.DecodeAnswer(l.flush())
}

func (l *nodeLog) Current(context.Context) error {
	if l.isAlone() {
		return &model.UnavailableError{Reason: "no quorum", RetryAfter: 2 * time.Second}
	}
	l.log.mu.Lock()
	defer l.log.mu.Unlock()
	l.mu.Lock()
	l.currents++
	l.mu.Unlock()
	l.flush()
	return nil
}

func (l *nodeLog) Leading() bool { return false }

func (l *nodeLog) Leaderless() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leaderless
}

func (l *nodeLog) hand(entry *raft.Log) {
	l.mu.Lock()
	l.backlog = append(l.backlog, entry)
	lagging := l.lagging
	l.mu.Unlock()
	if !lagging {
		l.flush()
	}
}

// flush applies the backlog and returns the last answer.
func (l *nodeLog) flush() []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, entry := range l.backlog {
		l.node.last, _ = l.node.state.Apply(entry).([]byte)
	}
	l.backlog = nil
	return l.node.last
}

func (l *nodeLog) isAlone() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.alone
}

func (l *nodeLog) set(change func(l *nodeLog)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(l)
}

// testNode is one node: real state, real disk, real sockets.
type testNode struct {
	id             fsm.NodeID
	dir            string
	state          *fsm.State
	store          *store.Store
	blobs          *blobsync.Sync
	log            *nodeLog
	last           []byte
	images         *images.Images
	api            *API                             // replaced by renew
	served         *atomic.Pointer[[2]http.Handler] // for clients and for peers
	cfg            Config
	cluster        admin.Cluster
	relayTransport http.RoundTripper
	url            string
	peer           string // address of its server for peers
	down           func() // closes its server for peers
	stop           func() // stops the node and waits until all of it has ended
}

// fixture is a cluster of nodes for one test. It has a testLog in place of the Raft of package harness, so that a test
// can hold back one node's state or fail one proposal at an exact point, and nodes start without an election.
type fixture struct {
	testing.TB
	nodes  []*testNode
	log    *testLog
	client *http.Client
	mu     sync.Mutex
	peers  map[string]string // node ID to address
}

// newFixture starts n nodes. The test fails if it leaves files of a node open, and TestMain if
// goroutines are left.
func newFixture(t testing.TB, n int, change func(*Config)) *fixture {
	t.Helper()
	f := &fixture{TB: t, log: &testLog{}, peers: make(map[string]string)}
	transport := &http.Transport{DisableCompression: true}
	f.client = &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse
	}}
	for i := range n {
		f.nodes = append(f.nodes, f.start(fsm.NodeID(fmt.Sprintf("node-%d", i)), change))
	}
	f.log.nodes = f.nodes
	for _, node := range f.nodes {
		f.must(node.log.Propose(t.Context(), fsm.BootNode{ID: node.id, Name: string(node.id), Epoch: 1, Nonce: "n"}))
	}
	t.Cleanup(func() {
		transport.CloseIdleConnections()
		for _, node := range f.nodes {
			node.checkClosed(t)
		}
		for _, node := range f.nodes {
			node.stop()
		}
		for _, node := range f.nodes {
			f.must(nil, node.state.Close())
		}
	})
	return f
}

func (f *fixture) must(_ any, err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) start(id fsm.NodeID, change func(*Config)) *testNode {
	f.Helper()
	n := &testNode{id: id, dir: f.TempDir(), served: new(atomic.Pointer[[2]http.Handler])}
	var err error
	n.state, err = fsm.Open(fsm.Config{Path: filepath.Join(n.dir, "state.db"), Fatal: func(err error) { f.Error(err) }})
	f.must(n.state, err)
	n.store, err = store.Open(store.Config{Dir: n.dir})
	f.must(n.store, err)
	n.log = &nodeLog{log: f.log, node: n}
	n.relayTransport = f.peerTransport()
	n.blobs = f.newSync(n, n.store)
	n.cfg = configOf(id, n.dir)
	n.cfg.Relay = n.relayTransport
	if change != nil {
		change(&n.cfg)
	}
	n.cluster = noCluster{}
	f.renew(n, n.blobs, n.log)
	n.run(f)
	return n
}

// newSync returns a Sync for the node that keeps blobs in s. It doesn't run it.
func (f *fixture) newSync(n *testNode, s *store.Store) *blobsync.Sync {
	f.Helper()
	index := stateIndex{images.BlobIndex{State: n.state}}
	blobs, err := blobsync.New(blobsync.Config{EnsureTimeout: 10 * time.Second}, s, index, statePeers{n})
	f.must(blobs, err)
	return blobs
}

// configOf returns the configuration of a healthy node that has no peers and logs nothing.
func configOf(id fsm.NodeID, dir string) Config {
	logger := slog.New(slog.DiscardHandler)
	return Config{
		Node: access.Node{
			ID: id, Name: string(id), Alive: func(fsm.NodeID) bool { return true },
			Logger: logger,
		},
		Limits: registry.Limits{RelayWait: time.Millisecond},
		Access: access.Config{Keys: func() *auth.Keys { return nil }},
		Options: admin.Options{
			CA:       func() (*certs.CA, error) { return certs.NewCA(make([]byte, 32)) },
			Exposure: func() string { return "" },
			Doctor:   func(context.Context) []client.Finding { return nil },
			Audit:    audit.Open(audit.Config{Dir: dir, ID: string(id), Name: string(id), Logger: logger}),
		},
		Figures: func() Figures { return Figures{} },
		Ready:   func(bool) error { return nil },
	}
}

// renew replaces the API of a running node, using the node's current configuration and cluster.
func (f *fixture) renew(n *testNode, blobs *blobsync.Sync, log images.Log) {
	f.Helper()
	var err error
	n.images = images.New(images.Config{
		ID: n.id, State: n.state, Blobs: blobs, Log: log, FetchManifest: registry.ManifestFetcher(n.cfg.Node),
		Logger: n.cfg.Logger,
	})
	n.api, err = New(n.cfg, n.state, blobs, n.images, n.cluster)
	f.must(n.api, err)
	n.served.Store(&[2]http.Handler{n.api.Handler(), n.api.Peer()})
}

// serve answers clients (0) or peers (1) with the node's current API.
func (n *testNode) serve(side int) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { n.served.Load()[side].ServeHTTP(w, r) })
}

// run serves the node until it is stopped.
func (n *testNode) run(f *fixture) {
	ctx, cancel := context.WithCancel(context.Background())
	var work sync.WaitGroup
	var gate sync.RWMutex // held for reading by each request
	stopped := false
	counted := func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			gate.RLock()
			defer gate.RUnlock()
			if !stopped {
				h.ServeHTTP(w, r)
			}
		})
	}
	work.Go(func() { _ = n.blobs.Run(ctx) })
	public := NewServer(counted(n.serve(0)), nil)
	lis := f.listen()
	n.url = "http://" + lis.Addr().String()
	work.Go(func() { _ = public.Serve(lis) })

	mux := http.NewServeMux()
	mux.Handle("/", n.serve(1))
	mux.Handle("/blobs/", n.blobs.Handler())
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	peer := &http.Server{
		Handler: counted(mux), Protocols: protocols, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo),
	}
	peerLis := f.listen()
	n.peer = peerLis.Addr().String()
	f.setPeer(n.id, n.peer)
	work.Go(func() { _ = peer.Serve(peerLis) })
	n.down = func() { _ = peer.Close() }
	n.stop = func() {
		_ = public.Close()
		_ = peer.Close()
		gate.Lock()
		stopped = true
		gate.Unlock()
		cancel()
		work.Wait()
	}
}

func (f *fixture) listen() net.Listener {
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	f.must(lis, err)
	return lis
}

func (f *fixture) setPeer(id fsm.NodeID, address string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.peers[string(id)] = address
}

// peerTransport returns a transport for HTTP/2 without TLS. The host of a URL is a node ID, as on the cluster port.
func (f *fixture) peerTransport() http.RoundTripper {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	t := &http.Transport{Protocols: protocols,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			host, _, err := net.SplitHostPort(address)
			if err != nil {
				return nil, err
			}
			f.mu.Lock()
			to, ok := f.peers[host]
			f.mu.Unlock()
			if !ok {
				return nil, fmt.Errorf("there is no node %s", host)
			}
			var d net.Dialer
			return d.DialContext(ctx, network, to)
		}}
	f.Cleanup(t.CloseIdleConnections)
	return t
}

// checkClosed waits until this process has none of the node's blobs and uploads open.
func (n *testNode) checkClosed(t testing.TB) {
	eventually(t, func() error {
		if open := n.openFiles(); len(open) > 0 {
			return fmt.Errorf("still open: %v", open)
		}
		return nil
	})
}

// openFiles returns the node's blobs and uploads that this process has open. Without /proc it returns nothing.
func (n *testNode) openFiles() []string {
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return nil
	}
	var open []string
	for _, e := range entries {
		to, err := os.Readlink("/proc/self/fd/" + e.Name())
		if err == nil && strings.HasPrefix(to, n.dir) && !strings.Contains(to, "state.db") {
			open = append(open, to)
		}
	}
	return open
}

// uploads returns the names of the files in the node's folder of uploads.
func (n *testNode) uploads(t testing.TB) []string {
	t.Helper()
	entries, err := os.ReadDir(filepath.Join(n.dir, "uploads"))
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// eventually waits until check returns nil.
func eventually(t testing.TB, check func() error) {
	t.Helper()
	wait.Until(t, time.Minute, t.Name(), check)
}

type stateIndex struct{ images.BlobIndex }

func (stateIndex) Current(context.Context) error { return nil }

func (stateIndex) Drop(context.Context, blobsync.Blob) error { return nil }

type statePeers struct{ node *testNode }

func (p statePeers) ID() blobsync.NodeID          { return blobsync.NodeID(p.node.id) }
func (p statePeers) Transport() http.RoundTripper { return p.node.relayTransport }
func (p statePeers) Nodes() []blobsync.Node {
	nodes, err := p.node.state.Nodes()
	if err != nil {
		return nil
	}
	var out []blobsync.Node
	for _, n := range nodes {
		out = append(out, blobsync.Node{ID: blobsync.NodeID(n.ID), Up: true})
	}
	return out
}

// tokenAnswer is an answer of the token service.
type tokenAnswer struct {
	Token        string `json:"token"`
	AccessToken  string `json:"access_token"`
	ExpiresIn    int    `json:"expires_in"`
	RefreshToken string `json:"refresh_token"`
	IssuedType   string `json:"issued_token_type"`
	Type         string `json:"token_type"`
}

const (
	someDigest    = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
	grantExchange = "urn:ietf:params:oauth:grant-type:token-exchange"
	typeAccess    = "urn:ietf:params:oauth:token-type:access_token"
	typeIDToken   = "urn:ietf:params:oauth:token-type:id_token"
	typeJWT       = "urn:ietf:params:oauth:token-type:jwt"
	oidcLoginLife = 12 * time.Hour
)

type noCluster struct{}

func (noCluster) Status(context.Context) (client.Status, error) { return client.Status{}, nil }
func (noCluster) Invite(context.Context, client.InviteRequest) (client.Invite, error) {
	return client.Invite{}, nil
}
func (noCluster) Join(context.Context, client.JoinRequest) (client.Joined, error) {
	return client.Joined{}, nil
}
func (noCluster) Leave(context.Context) error                            { return nil }
func (noCluster) Remove(context.Context, client.RemoveRequest) error     { return nil }
func (noCluster) Drain(context.Context, client.DrainRequest) error       { return nil }
func (noCluster) Transfer(context.Context, client.TransferRequest) error { return nil }
func (noCluster) SecretStatus(context.Context) (client.SecretStatus, error) {
	return client.SecretStatus{}, nil
}
func (noCluster) RotateSecret(context.Context, client.RotateSecretRequest) (client.SecretStatus, error) {
	return client.SecretStatus{}, nil
}
func (noCluster) RenewCertificates(context.Context, client.RenewRequest) (client.Renewed, error) {
	return client.Renewed{}, nil
}
func (noCluster) DropSecret(context.Context) (client.SecretStatus, error) {
	return client.SecretStatus{}, nil
}

// answer is a response with its whole body.
type answer struct {
	*http.Response
	body []byte
}

// code returns the first error code of an OCI error body.
func (a answer) code() string {
	var e apierr.Body
	if json.Unmarshal(a.body, &e) != nil || len(e.Errors) == 0 {
		return ""
	}
	return e.Errors[0].Code
}

// do sends a request to the first node. Headers come as "Name: value".
func (f *fixture) do(method, path string, body any, headers ...string) answer {
	f.Helper()
	return f.doOn(f.nodes[0], method, path, body, headers...)
}

func (f *fixture) doOn(n *testNode, method, path string, body any, headers ...string) answer {
	f.Helper()
	var src io.Reader
	switch b := body.(type) {
	case nil:
	case []byte:
		src = bytes.NewReader(b)
	case string:
		src = strings.NewReader(b)
	case io.Reader:
		src = b
	}
	r, err := http.NewRequestWithContext(f.Context(), method, n.url+path, src)
	f.must(r, err)
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Set(name, value)
	}
	resp, err := f.client.Do(r)
	if err != nil {
		f.Fatalf("%s %s: %v", method, path, err)
	}
	defer func() { _ = resp.Body.Close() }()
	got, err := io.ReadAll(resp.Body)
	if err != nil {
		f.Fatalf("%s %s: read the answer: %v", method, path, err)
	}
	return answer{resp, got}
}

// want checks the status and the error code. The code of a success is empty.
func (f *fixture) want(a answer, status int, code string) answer {
	f.Helper()
	if a.StatusCode != status || a.Request.Method != "HEAD" && a.code() != code {
		f.Fatalf("%s %s: got %d %s, want %d %s", a.Request.Method, a.Request.URL.Path, a.StatusCode, a.body, status, code)
	}
	return a
}

// wantHeader checks "Name: value" pairs; an empty value means absent.
func (f *fixture) wantHeader(a answer, headers ...string) {
	f.Helper()
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		if got := strings.Join(a.Header.Values(name), "|"); got != value {
			f.Errorf("%s %s: %s is %q, want %q", a.Request.Method, a.Request.URL.Path, name, got, value)
		}
	}
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b)
	return b
}

// pushBlob pushes content in one POST.
func (f *fixture) pushBlob(n *testNode, repo string, content []byte) digest.Digest {
	f.Helper()
	d := digest.FromBytes(content)
	f.want(f.doOn(n, "POST", "/v2/"+repo+"/blobs/uploads/?digest="+d.String(), content), 201, "")
	return d
}

// image returns a manifest with the first blob as its config and the others as its layers.
func image(extra string, blobs ...[]byte) []byte {
	var parts []string
	for _, b := range blobs {
		parts = append(parts,
			fmt.Sprintf(`{"mediaType":"application/octet-stream","digest":%q,"size":%d}`, digest.FromBytes(b), len(b)))
	}
	return fmt.Appendf(nil, `{"schemaVersion":2,"mediaType":%q,"config":%s,"layers":[%s]%s}`,
		fsm.TypeOCIManifest, parts[0], strings.Join(parts[1:], ","), extra)
}

// pushImage pushes a config, a layer and their manifest under a tag.
func (f *fixture) pushImage(n *testNode, repo, tag, extra string) (digest.Digest, []byte) {
	f.Helper()
	config, layer := []byte("{}"), []byte("layer of "+repo)
	f.pushBlob(n, repo, config)
	f.pushBlob(n, repo, layer)
	m := image(extra, config, layer)
	f.want(f.doOn(n, "PUT", "/v2/"+repo+"/manifests/"+tag, m, "Content-Type: "+fsm.TypeOCIManifest), 201, "")
	return digest.FromBytes(m), m
}

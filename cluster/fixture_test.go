package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/cluster/health"
	"pier/cluster/rotation"
	"pier/cluster/transport"
	"pier/internal/model"
	"pier/test/kit/faultnet"
	"pier/test/kit/wait"
)

// testTimeout is how long a test waits for anything before it fails.
const testTimeout = time.Minute

// testCluster is a set of nodes that share a secret and an in-memory network. The tests can't use package harness
// instead: they need unexported parts of this package, which harness imports.
type testCluster struct {
	t        testing.TB
	secrets  transport.Secrets
	net      *faultnet.Net
	replicas *fakeReplicas
	nodes    []*testNode

	raftTimeout time.Duration
	// cfg, if set, edits the Config of every node. A node's own cfg function is applied afterwards.
	cfg func(*Config)
	// proposing and proposed are hooks that run before and after a step of a secret rotation is proposed.
	proposing atomic.Pointer[func(next rotation.State) error]
	proposed  atomic.Pointer[func(next rotation.State)]
}

func newTestCluster(t testing.TB) *testCluster {
	return &testCluster{
		t:           t,
		secrets:     transport.Secrets{transport.NewSecret()},
		net:         faultnet.New(),
		replicas:    &fakeReplicas{only: map[model.NodeID][]digest.Digest{}},
		raftTimeout: time.Second,
	}
}

// testNode is one node of a testCluster. It keeps its data directory and its state across restarts.
type testNode struct {
	testCluster *testCluster
	t           testing.TB
	name        string
	dir         string
	address     string
	cfg         func(*Config)
	secrets     transport.Secrets
	state       *mapState
	logReleased atomic.Pointer[chan struct{}] // if set, writes to the Raft log block until the channel is closed
	full        atomic.Bool                   // whether writes to the Raft log fail for lack of space
	// refusals counts the writes to the Raft log that have failed for lack of space.
	refusals atomic.Int64
	logDelay atomic.Int64 // how long each write to the Raft log takes, in nanoseconds
	readOnly atomic.Bool  // if true, writes to the Raft log fail as on a read-only disk

	cluster *Cluster
	cancel  context.CancelFunc
	done    chan error
	fatal   chan error
}

// newNode adds a node with its own address and data directory, but doesn't start it. edit may be nil.
func (h *testCluster) newNode(edit func(*Config)) *testNode {
	h.t.Helper()

	m := &testNode{
		testCluster: h,
		t:           h.t,
		name:        fmt.Sprintf("n%d", len(h.nodes)+1),
		dir:         h.t.TempDir(),
		address:     h.net.Address(),
		cfg:         edit,
		state:       newMapState(),
		secrets:     h.secrets,
	}

	h.nodes = append(h.nodes, m)
	h.t.Cleanup(m.stop)
	return m
}

// newNodes adds n nodes that form a cluster together when they are started.
func (h *testCluster) newNodes(n int) []*testNode {
	var addresses []string
	joinAll := func(c *Config) {
		c.Join = addresses
		c.BootstrapExpect = n
	}

	nodes := make([]*testNode, n)
	for i := range nodes {
		nodes[i] = h.newNode(joinAll)
		addresses = append(addresses, nodes[i].address)
	}

	return nodes
}

// startNodes starts n nodes and waits until all are ready.
func (h *testCluster) startNodes(n int) []*testNode {
	h.t.Helper()
	out := h.newNodes(n)
	startAll(out...)
	return out
}

// startWithoutTimeouts starts n nodes and elects a leader. Their Raft timeout is so long that no further election
// happens unless the test causes it.
func (h *testCluster) startWithoutTimeouts(n int) []*testNode {
	h.t.Helper()

	h.raftTimeout = 10 * testTimeout
	nodes := h.newNodes(n)
	for _, m := range nodes {
		m.start()
		h.t.Cleanup(m.kill) // A graceful stop transfers leadership, which could wait for the long timeout.
	}

	eventually(h.t, func() error {
		for _, m := range nodes {
			if m.cluster.inCluster() && m.cluster.Voting() {
				m.cluster.raft.Transport.ElectNow()
				return nil
			}
		}
		return errors.New("no node has formed the cluster")
	})

	for _, m := range nodes {
		m.waitReady()
	}
	return nodes
}

// startAll starts nodes and waits until all are ready.
func startAll(nodes ...*testNode) {
	for _, m := range nodes {
		m.t.Helper()
		m.start()
	}
	for _, m := range nodes {
		m.waitReady()
	}
}

// config returns the Config for the node's next start. Set PIER_TEST_LOG to see the node's debug log.
func (m *testNode) config() Config {
	level := slog.LevelError
	if os.Getenv("PIER_TEST_LOG") != "" {
		level = slog.LevelDebug
	}
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level}))

	cfg := Config{
		DataDir:        m.dir,
		Name:           m.name,
		Listen:         m.address,
		API:            "api-" + m.name,
		Secrets:        m.secrets,
		Network:        m.testCluster.net.Of(m.name),
		RaftTimeout:    m.testCluster.raftTimeout,
		beforeLogWrite: m.injectLogFaults,
		PeerHandler:    http.NotFoundHandler(),
		Stats:          func() health.Stats { return health.Stats{} },
		MakeRoom:       func(bool) bool { return false },
		Version:        "test",
		Capacity:       1 << 30,
		Logger:         logger.With("node", m.name),
		Fatal: func(err error) {
			select {
			case m.fatal <- err:
			default:
			}
		},
	}

	for _, edit := range []func(*Config){m.testCluster.cfg, m.cfg} {
		if edit != nil {
			edit(&cfg)
		}
	}

	// After a rotation, the node restarts with the secrets in its file.
	if stored, err := transport.LoadSecrets(m.secretFile(cfg)); err == nil {
		cfg.Secrets = stored
	}

	return cfg
}

func (m *testNode) secretFile(cfg Config) string {
	return cmp.Or(cfg.SecretFile, filepath.Join(m.dir, secretFile))
}

// open creates the Cluster without running it.
func (m *testNode) open() error {
	m.fatal = make(chan error, 1)
	records := &mapRecords{state: m.state, member: m}
	c, err := New(m.config(), m.state, records, m.testCluster.replicas)
	if err != nil {
		return err
	}

	records.cluster = c
	m.cluster = c
	return nil
}

// start runs the node in the background, without waiting until it is ready.
func (m *testNode) start() {
	m.t.Helper()
	if err := m.open(); err != nil {
		m.t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	m.cancel = cancel
	m.done = done

	c := m.cluster
	go func() { done <- c.Run(ctx) }()
}

// waitReady waits until the node is ready, and fails the test if the node exits or takes too long.
func (m *testNode) waitReady() {
	m.t.Helper()
	select {
	case <-m.cluster.Ready():
	case err := <-m.done:
		m.done <- err
		m.t.Fatalf("%s stopped before it was ready: %v", m.name, err)
	case <-time.After(testTimeout):
		m.t.Fatalf("%s is not ready after %s: role %s", m.name, testTimeout, m.cluster.Role())
	}
}

// stop shuts the node down gracefully. It does nothing if the node isn't running.
func (m *testNode) stop() { m.end(func() { m.cancel() }) }

// kill stops the node as a power cut would.
func (m *testNode) kill() { m.end(func() { m.cluster.Kill() }) }

// end calls interrupt to make Run return, waits for that, and closes the node.
func (m *testNode) end(interrupt func()) {
	if m.cluster == nil {
		return
	}

	interrupt()
	select {
	case <-m.done:
	case <-time.After(testTimeout):
		m.t.Errorf("%s is still running long after it was told to stop, want Run to return", m.name)
	}

	m.cancel()
	m.cluster.Close()
	m.cluster = nil
}

// wipe gives a stopped node an empty disk.
func (m *testNode) wipe() {
	m.dir = m.t.TempDir()
	m.state = newMapState()
}

// saveDisk returns a copy of the node's data directory and of its state. The node may be running.
func (m *testNode) saveDisk() (dir string, state *mapState) {
	m.t.Helper()

	dir = filepath.Join(m.t.TempDir(), "copy")
	err := os.CopyFS(dir, os.DirFS(m.dir))
	for errors.Is(err, fs.ErrNotExist) { // The node renamed a file during the copy, so start over.
		err = errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(m.dir)))
	}
	if err != nil {
		m.t.Fatal(err)
	}

	return dir, m.state.clone()
}

// hangLog makes every write to the node's Raft log block until release is called.
func (m *testNode) hangLog() (release func()) {
	released := make(chan struct{})
	m.logReleased.Store(&released)
	return sync.OnceFunc(func() { close(released) })
}

// injectLogFaults runs before each write to the Raft log. It blocks, delays or fails the write if the test has asked
// for a hung, slow, full or read-only disk.
func (m *testNode) injectLogFaults() error {
	if released := m.logReleased.Load(); released != nil {
		<-*released
	}
	m.delayLog()

	if m.full.Load() {
		m.refusals.Add(1)
		return &os.PathError{Op: "write", Err: syscall.ENOSPC}
	}
	if m.readOnly.Load() {
		return syscall.EROFS
	}
	return nil
}

func (m *testNode) put(key, value string) error {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	_, err := propose(ctx, m.cluster, command{Op: "put", Key: key, Value: value})
	return err
}

func (m *testNode) mustPut(key, value string) {
	m.t.Helper()
	if err := m.put(key, value); err != nil {
		m.t.Fatalf("writing the key %s through %s failed: %v", key, m.name, err)
	}
}

// get returns the value of a key, using a linearizable read.
func (m *testNode) get(key string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	if err := m.cluster.reader.readIndex(ctx); err != nil {
		return "", err
	}
	return m.state.value(key), nil
}

// mustGet retries get until it succeeds, and fails the test unless the first value that it reads is want.
func (m *testNode) mustGet(key, want string) {
	m.t.Helper()
	eventually(m.t, func() error {
		got, err := m.get(key)
		if err == nil && got != want {
			m.t.Fatalf("%s reads %s = %q; want %q", m.name, key, got, want)
		}
		return err
	})
}

// eventually waits until check returns nil.
func eventually(t testing.TB, check func() error) {
	t.Helper()
	wait.Until(t, testTimeout, t.Name(), check)
}

// waitLeader waits until one of the nodes is the leader, and returns that node.
func waitLeader(t testing.TB, nodes []*testNode) *testNode {
	t.Helper()
	var found *testNode
	eventually(t, func() error {
		for _, m := range nodes {
			if m.cluster != nil && m.cluster.Role() == "leader" {
				found = m
				return nil
			}
		}
		return errors.New("no node leads")
	})
	return found
}

// nodesExcept returns a copy of nodes without the nodes listed in but.
func nodesExcept(nodes []*testNode, but ...*testNode) []*testNode {
	return slices.DeleteFunc(slices.Clone(nodes), func(m *testNode) bool { return slices.Contains(but, m) })
}

// status returns the cluster's status as the node sees it.
func status(t testing.TB, m *testNode) health.Status {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	s, err := m.cluster.Status(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// cut closes all connections between the nodes of a and those of b, and refuses new ones.
func (h *testCluster) cut(a, b []*testNode) {
	h.cutOneWay(a, b)
	h.cutOneWay(b, a)
}

// cutOneWay closes the connections that nodes of a have opened to nodes of b, and refuses new ones. Nodes of b still
// reach those of a.
func (h *testCluster) cutOneWay(a, b []*testNode) {
	for _, from := range a {
		for _, to := range b {
			h.net.Refuse(from.name, to.name)
		}
	}
}

package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/crypto/bcrypt"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/blobsync/store"
	"pier/cluster/transport"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/node"
	"pier/test/kit/faultnet"
	"pier/test/kit/ociclient"
	"pier/test/kit/ports"
	"pier/test/kit/statefile"
	"pier/test/kit/wait"
)

// waitTimeout is how long the harness waits for a condition before it fails the test.
const waitTimeout = 60 * time.Second

// Options change how a cluster is started.
type Options struct {
	// Configure changes a node's settings before each start. It may be nil.
	Configure func(x *Node, cfg *config.Config)
	// Loopback makes the nodes listen on real sockets, so that other programs can reach them. Such a test can't use the
	// fake clock of package bubble.
	Loopback bool
	// EndsBroken is for a test that leaves its cluster broken on purpose. It omits the final check of the invariants.
	EndsBroken bool
	// Net is the in-memory network to use. Set it if the nodes must reach a server that the test has already started.
	// By default, the cluster gets a new network.
	Net *faultnet.Net
	// Clock, Hour, LargeLayer, TrailingLogs and WithoutChecks are passed on to each node; see node.Options.
	Clock         func() time.Time
	Hour          time.Duration
	LargeLayer    int64
	TrailingLogs  uint64
	WithoutChecks bool
}

// Cluster holds the nodes of one test, which are named n1, n2 and so on.
type Cluster struct {
	T testing.TB
	// Net lets the test inject network faults. It is nil if Options.Loopback is set.
	Net   *faultnet.Net
	Nodes []*Node

	dir  string
	http *http.Client
	opts Options
}

// Node is a member of a Cluster, and keeps its addresses and its data directory across restarts. Use the embedded
// Client to send requests to the node. Don't start or stop the same node from several goroutines at once.
type Node struct {
	*node.Node
	*Client

	// DeferCheckSize is passed on to the node at its next start; see node.Options.
	DeferCheckSize int64

	Name string
	Dir  string
	// Flags are the settings for the next start, such as "--zone=a --voter=false". Later flags override earlier ones.
	Flags string
	Disk  *Disk
	// Level is the command level that the node records at its next start; see node.Options.
	Level int

	cluster *Cluster
	// The node listens for other nodes at address, and for clients at listen.
	address string
	listen  string
	scheme  string
	isCache bool
	// secret is the path of the cluster secret. If it is empty, the node generates a secret and forms its own cluster.
	secret string
	log    *logRecorder

	// stop shuts the node down, and is nil while the node isn't running. done receives the result of Node.Run.
	stop context.CancelFunc
	done chan error
}

// Start starts a cluster of n nodes, and waits until all of them accept pushes. Call it inside bubble.Test. The nodes
// are stopped when the test ends.
func Start(t testing.TB, n int) *Cluster {
	t.Helper()
	return StartWith(t, n, Options{})
}

// StartWithImage is like Start, but also pushes the image team/app:1 and waits until it is replicated to all nodes.
func StartWithImage(t testing.TB, n int) (*Cluster, Image) {
	t.Helper()
	c := Start(t, n)

	img := NewImage("team/app", "1", 1000)
	c.Must(c.Nodes[0].Push(img))
	c.Whole(img)

	return c, img
}

// StartConfigured is like Start, but configure can change the settings of each node.
func StartConfigured(t testing.TB, n int, configure func(x *Node, cfg *config.Config)) *Cluster {
	t.Helper()
	return StartWith(t, n, Options{Configure: configure})
}

// StartWithFlags starts one node for each string of flags, such as "--zone=a --capacity=0". All nodes also get the
// common flags.
func StartWithFlags(t testing.TB, common string, each ...string) *Cluster {
	t.Helper()
	c := newCluster(t, len(each), Options{})
	for i, x := range c.Nodes {
		x.Flags = common + " " + each[i]
	}
	return c.start()
}

// StartWith is like Start, but with options.
func StartWith(t testing.TB, n int, opts Options) *Cluster {
	t.Helper()
	return newCluster(t, n, opts).start()
}

// newCluster creates a cluster of n nodes without starting them.
func newCluster(t testing.TB, n int, opts Options) *Cluster {
	t.Helper()

	c := &Cluster{T: t, dir: t.TempDir(), opts: opts}
	if !opts.Loopback {
		c.Net = cmp.Or(opts.Net, faultnet.New())
	}

	c.http = &http.Client{Transport: &http.Transport{DialContext: c.DialContext}}
	t.Cleanup(c.http.CloseIdleConnections)

	secretFile := filepath.Join(c.dir, "secret")
	c.Must(transport.SaveSecrets(secretFile, transport.Secrets{transport.NewSecret()}))

	for range n {
		c.Add()
	}
	return c
}

func (c *Cluster) start() *Cluster {
	c.T.Helper()

	// Cleanups run in reverse order, so the nodes stop before their disks are removed.
	c.T.Cleanup(c.end)

	for _, x := range c.Nodes {
		x.Start()
	}
	c.WaitReady()
	return c
}

// network returns the named node's view of the in-memory network, or nil if the nodes use real sockets.
func (c *Cluster) network(name string) transport.Network {
	if c.Net == nil {
		return nil
	}
	return c.Net.Of(name)
}

func (c *Cluster) newAddress() string {
	if c.Net == nil {
		return ports.Address(c.T)
	}
	return c.Net.Address()
}

// DialContext opens a client connection, which faults between nodes don't affect. It fails if nothing listens at the
// address.
func (c *Cluster) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	if c.Net == nil {
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	return c.Net.Client().Dial(ctx, address)
}

// Dial opens a connection as a client, and closes it when the test ends.
func (c *Cluster) Dial(address string) net.Conn {
	c.T.Helper()
	conn, err := c.DialContext(c.T.Context(), "tcp", address)
	c.Must(err)
	c.T.Cleanup(func() { _ = conn.Close() })
	return conn
}

// Add appends a new node to c.Nodes without starting it.
func (c *Cluster) Add() *Node {
	name := fmt.Sprintf("n%d", len(c.Nodes)+1)
	x := &Node{
		Name:    name,
		Dir:     filepath.Join(c.dir, name),
		cluster: c,
		address: c.newAddress(),
		listen:  c.newAddress(),
		secret:  filepath.Join(c.dir, "secret"),
		log:     newLogRecorder(c.T),
	}
	x.Disk = &Disk{dataDir: x.Dir, spareSize: smallSpareSize}
	x.Client = &Client{ociclient.Client{Name: name, BaseURL: x.URL, HTTP: c.http}}

	c.Nodes = append(c.Nodes, x)
	return x
}

// StartAlone starts an additional node that forms a single-node cluster of its own, and waits until it is ready.
func (c *Cluster) StartAlone() *Node {
	c.T.Helper()

	x := c.Add()
	x.secret = ""

	x.Start()
	c.WaitReady()
	return x
}

// AddStranger adds a node that is configured to join the cluster, but reads a different secret file. It doesn't start
// the node.
func (c *Cluster) AddStranger() *Node {
	c.T.Helper()

	x := c.Add()
	x.secret = filepath.Join(c.dir, "another-secret")
	return x
}

// SnapshotKeys returns the keys that authenticate the cluster's snapshots in a bucket.
func (c *Cluster) SnapshotKeys() [][]byte {
	secrets, err := transport.LoadSecrets(filepath.Join(c.dir, "secret"))
	c.Must(err)
	return secrets.SnapshotKeys()
}

// SecretFile returns the path from which the node reads the cluster secret. It is empty for a node from StartAlone.
func (x *Node) SecretFile() string { return x.secret }

// Control returns an admin API client that connects to the node's control socket, and therefore needs no credentials.
func (x *Node) Control() *client.Client {
	return client.New(client.Options{Socket: filepath.Join(x.Dir, datadir.SocketFile), Dial: x.cluster.DialContext})
}

// Operator returns a registry client that connects to the node's control socket, as `pier export` does on the node.
func (x *Node) Operator() *Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return x.cluster.DialContext(ctx, "unix", filepath.Join(x.Dir, datadir.SocketFile))
	}

	operator := x.Over(&http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}})
	operator.BaseURL = func() string { return "http://pier" }
	return operator
}

// peers returns the addresses that the named node should join. It leaves out nodes that form their own cluster.
func (c *Cluster) peers(name string) []string {
	var addresses []string
	for _, x := range c.Nodes {
		if x.Name != name && x.secret != "" {
			addresses = append(addresses, x.address)
		}
	}
	return addresses
}

// Start starts the node with its existing data directory. Use Cluster.WaitReady to wait until it accepts pushes.
func (x *Node) Start() {
	x.cluster.T.Helper()
	if err := x.TryStart(); err != nil {
		x.cluster.T.Fatalf("%s failed to start: %v", x.Name, err)
	}
}

// applyFlags parses x.Flags into cfg.
func (x *Node) applyFlags(cfg *config.Config) error {
	settings := cfg.Settings()
	for flag := range strings.FieldsSeq(x.Flags) {
		name, value, _ := strings.Cut(flag, "=")
		i := slices.IndexFunc(settings, func(s config.Setting) bool { return s.Flag() == name })
		if i < 0 {
			return fmt.Errorf("unknown flag %s", name)
		}

		if err := settings[i].Set(value); err != nil {
			return fmt.Errorf("%s: %w", flag, err)
		}
	}

	return nil
}

// buildConfig returns the settings for the node's next start. Options.Configure overrides the defaults, and x.Flags
// overrides both.
func (x *Node) buildConfig() (config.Config, error) {
	cfg := config.Default()
	cfg.Name = x.Name
	cfg.DataDir = x.Dir
	cfg.Listen = x.listen
	cfg.ClusterListen = x.address
	cfg.ClusterSecretFile = x.secret
	cfg.DiskReserve = config.Reserve{Bytes: 1} // Tests must also pass on a machine whose disk is nearly full.

	if len(x.cluster.Nodes) > 1 && x.secret != "" {
		cfg.Join = x.cluster.peers(x.Name)
		cfg.BootstrapExpect = len(x.cluster.Nodes)
	}

	if x.cluster.opts.Configure != nil {
		x.cluster.opts.Configure(x, &cfg)
	}

	err := x.applyFlags(&cfg)
	return cfg, err
}

// TryStart is like Start, but returns an error instead of failing the test if the node refuses to start.
func (x *Node) TryStart() error {
	cfg, err := x.buildConfig()
	if err != nil {
		return err
	}
	x.isCache = cfg.Capacity.Explicit && cfg.Capacity.Bytes == 0

	scheme := "http://"
	if cfg.Access.TLS != "" || cfg.Access.TLSCert != "" {
		scheme = "https://"
	}
	// Clients may be reading x.scheme during a restart, so even writing the same value would be a data race.
	if x.scheme != scheme {
		x.scheme = scheme
	}

	n, err := node.New(context.Background(), cfg, node.Options{
		Network:        x.cluster.network(x.Name),
		Logger:         x.log.logger(x.Name),
		Version:        "test",
		Level:          x.Level,
		Clock:          x.cluster.opts.Clock,
		Hour:           x.cluster.opts.Hour,
		LargeLayer:     x.cluster.opts.LargeLayer,
		TrailingLogs:   x.cluster.opts.TrailingLogs,
		WithoutChecks:  x.cluster.opts.WithoutChecks,
		DeferCheckSize: x.DeferCheckSize,
		Hasher:         auth.Hasher{Cost: bcrypt.MinCost},
		StatDisk:       x.Disk.stat,
		SpareSize:      x.Disk.spareSize,
	})
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(context.Background())
	x.Node = n
	x.stop = cancel
	x.done = make(chan error, 1)
	go func() { x.done <- n.Run(ctx) }()
	return nil
}

// Join makes the node a member of another cluster, and then restarts it as `pier serve` would. It returns the admin
// API's error if the join is refused.
func (x *Node) Join(r client.JoinRequest) error {
	if _, err := client.JoinCluster.Do(x.cluster.T.Context(), x.Control(), r); err != nil {
		return err
	}
	x.wait("stop after joining", waitTimeout)
	x.Start()
	return nil
}

// URL returns the base URL at which the node serves clients. It stays the same after a restart.
func (x *Node) URL() string { return x.scheme + x.listen }

// Stop shuts the node down gracefully, and waits until it has stopped. It does nothing if the node isn't running.
func (x *Node) Stop() {
	if x.stop == nil {
		return
	}
	x.stop()
	x.wait("stop", config.Default().ShutdownTimeout+waitTimeout)
}

// Kill ends the node abruptly, as a power cut would, and waits until its files are closed.
func (x *Node) Kill() {
	if x.stop == nil {
		return
	}
	x.Node.Kill()
	x.wait("die", waitTimeout)
}

// wait blocks until the node has exited. The verb in action, such as "stop", appears in the message after a timeout.
func (x *Node) wait(action string, timeout time.Duration) {
	select {
	case err := <-x.done:
		if err != nil && !errors.Is(err, context.Canceled) {
			x.cluster.T.Logf("%s ended: %v", x.Name, err)
		}
	case <-time.After(timeout):
		x.cluster.T.Errorf("timed out waiting for %s to %s", x.Name, action)
	}

	// Give clients time to notice that their connections are closed.
	<-time.After(2 * faultnet.Latency)
	x.stop = nil
}

// Ended reports whether the node was stopped or has exited by itself. In both cases it can be started again.
func (x *Node) Ended() bool {
	if x.stop == nil {
		return true
	}
	select {
	case err := <-x.done:
		x.cluster.T.Logf("%s ended by itself: %v", x.Name, err)
		x.stop = nil
		return true
	default:
		return false
	}
}

// Move gives the node new addresses, as a new DHCP lease or a new container would. The node must not be running.
func (x *Node) Move() {
	x.address = x.cluster.newAddress()
	x.listen = x.cluster.newAddress()
}

// Wipe deletes the node's data. The node must not be running.
func (x *Node) Wipe() {
	if err := os.RemoveAll(x.Dir); err != nil {
		x.cluster.T.Fatal(err)
	}
}

// SaveDisk copies the data of a stopped node, and returns the path of the copy for RestoreDisk.
func (x *Node) SaveDisk() string {
	to := filepath.Join(x.cluster.T.TempDir(), x.Name)
	if err := os.CopyFS(to, os.DirFS(x.Dir)); err != nil {
		x.cluster.T.Fatal(err)
	}
	return to
}

// RestoreDisk replaces the node's data with a copy from SaveDisk.
func (x *Node) RestoreDisk(from string) {
	x.Wipe()
	if err := os.CopyFS(x.Dir, os.DirFS(from)); err != nil {
		x.cluster.T.Fatal(err)
	}
}

// RestoreDatabases overwrites only the state and the Raft log with those from SaveDisk. Like cp, it keeps the inodes.
func (x *Node) RestoreDatabases(from string) {
	logFiles, err := filepath.Glob(filepath.Join(from, "raft.db*"))
	x.cluster.Must(err)

	for _, path := range append(logFiles, filepath.Join(from, datadir.StateFile)) {
		content, err := os.ReadFile(path)
		x.cluster.Must(err)
		x.cluster.Must(os.WriteFile(filepath.Join(x.Dir, filepath.Base(path)), content, 0o600))
	}
}

// StatePath returns the path of the node's state file.
func (x *Node) StatePath() string { return filepath.Join(x.Dir, datadir.StateFile) }

// Quiesce lets the fake clock run until recent changes are in the state files, and returns at an instant at which no
// timer of a node fires. Until the test blocks again, it can change a running node's files without racing with a write.
func (c *Cluster) Quiesce() { <-time.After(time.Second + 137*time.Nanosecond) }

// DamageManifest corrupts one byte of the image's manifest in the state file of the running node.
func (x *Node) DamageManifest(img Image) {
	x.cluster.T.Helper()

	x.cluster.Quiesce()
	statefile.Flip(x.cluster.T, x.StatePath(), "bodies", string(img.Manifest), 1)
}

// BlobPath returns the path of a blob on the node's disk.
func (x *Node) BlobPath(d digest.Digest) string {
	return store.Path(datadir.BlobDir(x.Dir), d)
}

// Holds reports whether the node has a replica of a blob on its disk. A blob that is only cached doesn't count.
func (x *Node) Holds(d digest.Digest) bool {
	if _, err := os.Stat(x.BlobPath(d)); err != nil {
		return false
	}

	cacheMarker := filepath.Join(datadir.BlobDir(x.Dir), "cached", d.Algorithm().String()+"-"+d.Encoded())
	_, err := os.Stat(cacheMarker)
	return err != nil
}

// Files returns the digests of all blobs on the node's disk, including cached ones.
func (x *Node) Files() map[digest.Digest]bool {
	paths, err := filepath.Glob(filepath.Join(datadir.BlobDir(x.Dir), "blobs", "*", "*", "*"))
	x.cluster.Must(err)

	digests := map[digest.Digest]bool{}
	for _, path := range paths {
		algorithm := digest.Algorithm(filepath.Base(filepath.Dir(filepath.Dir(path))))
		digests[digest.NewDigestFromEncoded(algorithm, filepath.Base(path))] = true
	}
	return digests
}

// Running reports whether the node was started and not yet stopped.
func (x *Node) Running() bool { return x.stop != nil }

// WaitReady waits until every running node accepts pushes.
func (c *Cluster) WaitReady() {
	c.T.Helper()
	for _, x := range c.Nodes {
		if !x.Running() {
			continue
		}

		select {
		case <-x.Ready():
		case err := <-x.done:
			c.T.Fatalf("%s exited before it was ready: %v", x.Name, err)
		case <-time.After(waitTimeout):
			c.T.Fatalf("timed out waiting for %s to become ready", x.Name)
		}
	}
}

// Leader waits until a running node is the leader, and returns that node.
func (c *Cluster) Leader() *Node {
	c.T.Helper()

	var leader *Node
	c.Eventually("there is a leader", func() bool {
		for _, x := range c.Nodes {
			if x.Running() && x.Cluster().Role() == "leader" {
				leader = x
			}
		}
		return leader != nil
	})

	return leader
}

// Follower returns a running node that isn't the leader.
func (c *Cluster) Follower() *Node {
	leader := c.Leader()
	for _, x := range c.Nodes {
		if x.Running() && x != leader {
			return x
		}
	}
	c.T.Fatal("there is no follower")
	return nil
}

// Others returns all nodes except the given one, whether they are running or not.
func (c *Cluster) Others(except *Node) []*Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(x *Node) bool { return x == except })
}

// LiveMembers returns the number of cluster members in the node's status. It returns 0 if the status is unavailable,
// the cluster has no quorum, or any member isn't alive.
func (x *Node) LiveMembers() int {
	ctx := context.WithoutCancel(x.cluster.T.Context())
	status, err := client.GetStatus.Do(ctx, x.Control(), client.None{})
	if err != nil {
		return 0
	}

	isDead := func(n client.NodeStatus) bool { return n.State != "alive" }
	if !status.Quorum || slices.ContainsFunc(status.Nodes, isDead) {
		return 0
	}
	return len(status.Nodes)
}

// Eventually polls ok until it returns true, and fails the test if that takes more than a minute. The what argument
// describes the condition for the failure message.
func (c *Cluster) Eventually(what string, ok func() bool) {
	c.T.Helper()
	c.Within(0, what, ok)
}

// Within is like Eventually, but extends the timeout by d. Use it for a condition that is known to take that long.
func (c *Cluster) Within(d time.Duration, what string, ok func() bool) {
	c.T.Helper()
	wait.Until(c.T, d+waitTimeout, what, func() error {
		if !ok() {
			return errors.New("the condition is still false")
		}
		return nil
	})
}

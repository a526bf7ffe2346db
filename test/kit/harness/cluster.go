package harness

import (
	"bytes"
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

	"pier/api/client"
	"pier/blobsync/store"
	"pier/cluster/transport"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/node"
	"pier/test/kit/faultnet"
	"pier/test/kit/ports"
	"pier/test/kit/wait"
)

// waitTimeout is how long the harness waits for a condition.
const waitTimeout = 60 * time.Second

// Options change how a cluster is started.
type Options struct {
	// Configure changes a node's settings before each start. It may be nil.
	Configure func(x *Node, cfg *config.Config)
	// Loopback puts the nodes on the machine's network, for tests outside a bubble that use other programs.
	Loopback bool
	// Net is the network to use if the test has started a server on it. By default the cluster gets a new one.
	Net *faultnet.Net
	// Clock and TrailingLogs are those of node.Options.
	Clock        func() time.Time
	TrailingLogs uint64
}

// Cluster is the nodes of a test, named n1, n2 …
type Cluster struct {
	T     testing.TB
	Net   *faultnet.Net // nil on the machine's network
	Nodes []*Node
	dir   string
	http  *http.Client
	opts  Options
}

// Node is a node of a Cluster, running or not.
type Node struct {
	*node.Node
	*Client
	Name    string
	Dir     string
	Flags   string // settings for the next start, such as "--zone=a --voter=false"; later ones override earlier ones
	Disk    *Disk
	cluster *Cluster
	address string
	listen  string
	scheme  string
	isCache bool
	secret  string // path of the cluster's secret; empty: the node creates its own
	log     *logRecorder
	stop    context.CancelFunc
	done    chan error
}

// Start starts a cluster of n nodes, and waits until all of them accept pushes. Call it in a bubble.
func Start(t testing.TB, n int) *Cluster {
	t.Helper()
	return StartWith(t, n, Options{})
}

// StartWithImage is like Start, but all nodes hold an image.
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

// newCluster creates n nodes, and starts none.
func newCluster(t testing.TB, n int, opts Options) *Cluster {
	t.Helper()
	c := &Cluster{T: t, dir: t.TempDir(), opts: opts}
	if !opts.Loopback {
		c.Net = cmp.Or(opts.Net, faultnet.New())
	}
	c.http = &http.Client{Transport: &http.Transport{DialContext: c.DialContext}}
	t.Cleanup(c.http.CloseIdleConnections)
	secret := filepath.Join(c.dir, "secret")
	if err := transport.SaveSecrets(secret, transport.Secrets{transport.NewSecret()}); err != nil {
		t.Fatal(err)
	}
	for i := range n {
		c.add(fmt.Sprintf("n%d", i+1))
	}
	return c
}

func (c *Cluster) start() *Cluster {
	c.T.Helper()
	c.T.Cleanup(c.end) // before the disks are removed
	for _, x := range c.Nodes {
		x.Start()
	}
	c.WaitReady()
	return c
}

// network returns the network of a node, or nil for the machine's.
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

// DialContext opens a connection as a client. Faults between nodes don't affect it.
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

func (c *Cluster) add(name string) *Node {
	x := &Node{
		Name: name, Dir: filepath.Join(c.dir, name), cluster: c, address: c.newAddress(), listen: c.newAddress(),
		secret: filepath.Join(c.dir, "secret"), log: newLogRecorder(c.T),
	}
	x.Disk = &Disk{dataDir: x.Dir}
	x.Client = &Client{name: name, url: x.URL, http: c.http}
	c.Nodes = append(c.Nodes, x)
	return x
}

// StartAlone starts one more node, which forms its own cluster.
func (c *Cluster) StartAlone() *Node {
	c.T.Helper()
	x := c.add(fmt.Sprintf("n%d", len(c.Nodes)+1))
	x.secret = ""
	x.Start()
	c.WaitReady()
	return x
}

// AddStranger adds a node that is configured to join the cluster, but has another secret. It doesn't start the node.
func (c *Cluster) AddStranger() *Node {
	c.T.Helper()
	x := c.add(fmt.Sprintf("n%d", len(c.Nodes)+1))
	x.secret = filepath.Join(c.dir, "another-secret")
	return x
}

// SecretFile returns the path of the cluster's secret.
func (x *Node) SecretFile() string { return x.secret }

// Control returns a client for the node's control socket.
func (x *Node) Control() *client.Client {
	return client.New(client.Options{Socket: filepath.Join(x.Dir, datadir.SocketFile), Dial: x.cluster.DialContext})
}

func (c *Cluster) peers(but string) []string {
	var out []string
	for _, x := range c.Nodes {
		if x.Name != but && x.secret != "" {
			out = append(out, x.address)
		}
	}
	return out
}

// Start starts the node with its existing data directory.
func (x *Node) Start() {
	x.cluster.T.Helper()
	if err := x.TryStart(); err != nil {
		x.cluster.T.Fatalf("%s: %v", x.Name, err)
	}
}

// applyFlags changes cfg as x.Flags says.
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

// TryStart is like Start, but returns the error if the node refuses to start.
func (x *Node) TryStart() error {
	cfg := config.Default()
	cfg.Name, cfg.DataDir, cfg.Listen, cfg.ClusterListen = x.Name, x.Dir, x.listen, x.address
	cfg.DiskReserve = config.Reserve{Bytes: 1} // the machine's disk may be nearly full
	cfg.ClusterSecretFile = x.secret
	if len(x.cluster.Nodes) > 1 && x.secret != "" {
		cfg.Join, cfg.BootstrapExpect = x.cluster.peers(x.Name), len(x.cluster.Nodes)
	}
	if x.cluster.opts.Configure != nil {
		x.cluster.opts.Configure(x, &cfg)
	}
	if err := x.applyFlags(&cfg); err != nil {
		return err
	}
	x.isCache = cfg.Capacity.IsCache()
	scheme := "http://"
	if cfg.Access.TLS != "" || cfg.Access.TLSCert != "" {
		scheme = "https://"
	}
	if x.scheme != scheme { // don't write without need: clients may still be reading it
		x.scheme = scheme
	}
	n, err := node.New(cfg, node.Options{
		Network: x.cluster.network(x.Name), Logger: x.log.logger(x.Name), Version: "test",
		Clock: x.cluster.opts.Clock, TrailingLogs: x.cluster.opts.TrailingLogs, StatDisk: x.Disk.stat,
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	x.Node, x.stop, x.done = n, cancel, make(chan error, 1)
	go func() { x.done <- n.Run(ctx) }()
	return nil
}

// Join makes the node a member of another cluster, and restarts it as `pier serve` does.
func (x *Node) Join(r client.JoinRequest) error {
	if _, err := client.JoinCluster.Do(x.cluster.T.Context(), x.Control(), r); err != nil {
		return err
	}
	x.wait("stop after joining")
	x.Start()
	return nil
}

// URL returns the node's address for clients. It stays the same after a restart.
func (x *Node) URL() string { return x.scheme + x.listen }

// Stop shuts the node down and waits for it.
func (x *Node) Stop() {
	if x.stop == nil {
		return
	}
	x.stop()
	x.wait("stop")
}

// Kill ends the node abruptly, as a power cut would, and waits until its files are closed.
func (x *Node) Kill() {
	if x.stop == nil {
		return
	}
	x.Node.Kill()
	x.wait("die")
}

func (x *Node) wait(what string) {
	select {
	case err := <-x.done:
		if err != nil && !errors.Is(err, context.Canceled) {
			x.cluster.T.Logf("%s ended: %v", x.Name, err)
		}
	case <-time.After(waitTimeout):
		x.cluster.T.Errorf("%s does not %s", x.Name, what)
	}
	<-time.After(2 * faultnet.Latency) // until clients know that their connections are closed
	x.stop = nil
}

// Ended reports whether the node has ended by itself. If so, it can be started again.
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
	x.address, x.listen = x.cluster.newAddress(), x.cluster.newAddress()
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

// DamageManifest restarts the node with a changed byte in its copy of an image's manifest.
func (x *Node) DamageManifest(img Image) {
	x.cluster.T.Helper()
	x.Stop()
	path := filepath.Join(x.Dir, "state.db")
	data, err := os.ReadFile(path)
	x.cluster.Must(err)
	damaged := append([]byte("x"), img.Manifest[1:]...)
	x.cluster.Must(os.WriteFile(path, bytes.ReplaceAll(data, img.Manifest, damaged), 0o600))
	x.Start()
	x.cluster.WaitReady()
}

// BlobPath returns the path of a blob on the node's disk.
func (x *Node) BlobPath(d digest.Digest) string {
	return store.Path(datadir.BlobDir(x.Dir), d)
}

// Holds reports whether the node's disk has a blob, and not only in the cache.
func (x *Node) Holds(d digest.Digest) bool {
	_, err := os.Stat(x.BlobPath(d))
	_, absent := os.Stat(filepath.Join(datadir.BlobDir(x.Dir), "cached", d.Algorithm().String()+"-"+d.Encoded()))
	return err == nil && absent != nil
}

// Files returns the digests of all blobs on the node's disk.
func (x *Node) Files() map[digest.Digest]bool {
	out := map[digest.Digest]bool{}
	files, err := filepath.Glob(filepath.Join(datadir.BlobDir(x.Dir), "blobs", "*", "*", "*"))
	x.cluster.Must(err)
	for _, f := range files {
		algorithm := filepath.Base(filepath.Dir(filepath.Dir(f)))
		out[digest.NewDigestFromEncoded(digest.Algorithm(algorithm), filepath.Base(f))] = true
	}
	return out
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
			c.T.Fatalf("%s ended: %v", x.Name, err)
		case <-time.After(waitTimeout):
			c.T.Fatalf("%s does not become ready", x.Name)
		}
	}
}

// Leader waits until a running node is the leader, and returns it.
func (c *Cluster) Leader() *Node {
	c.T.Helper()
	var found *Node
	c.Eventually("there is a leader", func() bool {
		found = nil
		for _, x := range c.Nodes {
			if x.Running() && x.Cluster().Role() == "leader" {
				found = x
			}
		}
		return found != nil
	})
	return found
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

// Others returns all nodes except one.
func (c *Cluster) Others(but *Node) []*Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(x *Node) bool { return x == but })
}

// LiveMembers returns the number of the cluster's members, or 0 unless all of them are alive and have a quorum.
func (x *Node) LiveMembers() int {
	s, err := client.GetStatus.Do(context.WithoutCancel(x.cluster.T.Context()), x.Control(), client.None{})
	isDead := func(n client.NodeStatus) bool { return n.State != "alive" }
	if err != nil || !s.Quorum || slices.ContainsFunc(s.Nodes, isDead) {
		return 0
	}
	return len(s.Nodes)
}

// Eventually waits until ok returns true, and fails the test after a minute. what describes the condition.
func (c *Cluster) Eventually(what string, ok func() bool) {
	c.T.Helper()
	c.Within(0, what, ok)
}

// Within is like Eventually, but for a condition that takes up to d longer.
func (c *Cluster) Within(d time.Duration, what string, ok func() bool) {
	c.T.Helper()
	wait.Until(c.T, d+waitTimeout, what, func() error {
		if !ok() {
			return errors.New("it is still not true")
		}
		return nil
	})
}

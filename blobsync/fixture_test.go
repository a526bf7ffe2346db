package blobsync

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/time/rate"

	"pier/blobsync/placement"
	"pier/blobsync/store"
	"pier/internal/disk"
	"pier/internal/model"
	"pier/test/kit/faultnet"
	"pier/test/kit/wait"
)

// testCluster is a cluster without Raft: it implements Index itself, with one list of blobs that all nodes share.
// Unlike package harness, it lets a test decide which nodes seem to be up, and make a node send wrong, slow or
// truncated data.
type testCluster struct {
	t         testing.TB
	net       *faultnet.View
	transport *http.Transport
	bps       int // how many bytes per second each node can send, or 0 for no limit

	needed  []digest.Digest // the blobs that Needed reports as referenced by an image
	catchUp func() error    // if set, provides the result of Current

	placedTries  int          // how many payloads payloadPlacedOn has tried
	fullListings atomic.Int64 // how many times a node has started to list all blobs

	mu      sync.Mutex
	nodes   []*testNode
	blobs   []model.Blob
	links   uint64 // the number of calls of link, which serves as the log index
	changed chan struct{}

	removals     []digest.Digest // the blobs that Removals reports
	removalsFrom uint64          // the log index from which Removals is complete
}

// testNode is a node of a testCluster, with a real store and HTTP server. It implements Peers.
type testNode struct {
	*Sync
	id      model.NodeID
	zone    string
	cache   bool // whether the node is a non-voting cache node
	dir     string
	reserve int64 // how many bytes of the disk must stay free
	cluster *testCluster
	store   *store.Store
	address string
	sent    *rate.Limiter

	// Tests set these fields to inject faults.
	down     atomic.Bool  // The node is unreachable, and the other nodes know it.
	silent   atomic.Bool  // The node responds, but the other nodes believe that it is down.
	corrupts atomic.Bool  // The node sends wrong data.
	breaks   atomic.Int64 // If this is above zero, the node aborts transfers that exceed this many bytes.
	drips    atomic.Bool  // The node sends one byte at a time.
	cutFrom  atomic.Value // The node's requests to the node with this ID hang.
	answer   atomic.Pointer[answerFunc]

	// view overrides Away, Draining and Epoch in this node's list of the cluster's nodes.
	view atomic.Pointer[map[model.NodeID]model.Node]

	gets       atomic.Int64 // the number of GET requests that the node has served
	nodesCalls atomic.Int64
}

// answerFunc intercepts a request to a node. It returns true if it has handled the request in the node's place.
type answerFunc func(w http.ResponseWriter, r *http.Request) bool

// answerWith makes f intercept the requests to this node.
func (x *testNode) answerWith(f answerFunc) { x.answer.Store(&f) }

// newTestCluster starts n nodes without zones. Each can send bps bytes per second, or any amount if bps is 0.
func newTestCluster(t testing.TB, n int, cfg Config, bps int) *testCluster {
	t.Helper()
	return newZones(t, cfg, bps, make([]string, n)...)
}

// newZones starts one node for each zone in the list, with the IDs n1, n2 and so on. A node whose zone begins
// with "cache" is a cache node.
func newZones(t testing.TB, cfg Config, bps int, zones ...string) *testCluster {
	t.Helper()

	g := &testCluster{t: t, net: faultnet.New().Of("nodes"), changed: make(chan struct{}), bps: bps}
	g.transport = g.net.Transport()
	t.Cleanup(g.transport.CloseIdleConnections)

	for i, zone := range zones {
		id := model.NodeID(fmt.Sprintf("n%d", i+1))
		g.nodes = append(g.nodes, &testNode{id: id, zone: zone, cache: strings.HasPrefix(zone, "cache"), cluster: g})
	}

	for _, x := range g.nodes {
		x.build(cfg)
	}
	for _, x := range g.nodes {
		x.run()
	}

	return g
}

// build creates the node's store and Sync, and starts its HTTP server.
func (x *testNode) build(cfg Config) {
	t := x.cluster.t
	x.dir = t.TempDir()
	space := disk.NewSpace(x.dir, disk.Reserve{Bytes: x.reserve}, nil)

	var err error
	x.store, err = store.Open(store.Config{Dir: x.dir, Space: space})
	if err != nil {
		t.Fatal(err)
	}

	x.Sync, err = New(cfg, x.store, x.cluster, x)
	if err != nil {
		t.Fatal(err)
	}

	if x.cluster.bps > 0 {
		x.sent = rate.NewLimiter(rate.Limit(x.cluster.bps), 1<<20)
	}

	x.serve(x.handleWithFaults)
}

// handleWithFaults serves a request from another node, with the faults that the test has set up.
func (x *testNode) handleWithFaults(w http.ResponseWriter, r *http.Request) {
	if intercept := x.answer.Load(); intercept != nil {
		if handled := (*intercept)(w, r); handled {
			return
		}
	}

	isDownload := r.Method == http.MethodGet
	if isDownload {
		x.gets.Add(1)
	}

	x.Handler().ServeHTTP(&wire{ResponseWriter: w, node: x, blob: isDownload, gone: r.Context().Done()}, r)
}

// serve starts an HTTP server for the other nodes. The test's cleanup stops it, and waits for its handlers.
func (x *testNode) serve(handler http.HandlerFunc) {
	t := x.cluster.t

	listener, err := x.cluster.net.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	x.address = listener.Addr().String()

	var conns sync.WaitGroup
	trackConns := func(_ net.Conn, state http.ConnState) {
		switch state {
		case http.StateNew:
			conns.Add(1)
		case http.StateClosed:
			conns.Done()
		}
	}

	server := &http.Server{Handler: handler, ConnState: trackConns}
	conns.Go(func() { _ = server.Serve(listener) })

	t.Cleanup(func() {
		_ = server.Close()
		conns.Wait()
	})
}

// run runs the node's background work until the test ends. It returns once the node can start downloads.
func (x *testNode) run() {
	t := x.cluster.t
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- x.Run(ctx) }()

	wait.Until(t, 30*time.Second, "downloads may begin", func() error {
		x.fetches.mu.Lock()
		defer x.fetches.mu.Unlock()
		if x.fetches.running == nil {
			return errors.New("the fetcher isn't running yet")
		}
		return nil
	})

	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// wire is a response writer that injects a node's faults: it can slow down, abort or corrupt a blob transfer.
type wire struct {
	http.ResponseWriter
	node    *testNode
	blob    bool            // whether the response is a blob, as faults affect no other responses
	gone    <-chan struct{} // closed when the requesting node disconnects
	written int64
}

func (w *wire) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *wire) Write(p []byte) (int, error) {
	if !w.blob {
		return w.ResponseWriter.Write(p)
	}

	x := w.node
	if x.corrupts.Load() {
		p = bytes.Repeat([]byte{'!'}, len(p))
	}

	for x.drips.Load() && len(p) > 1 {
		select {
		case <-w.gone:
			panic(http.ErrAbortHandler)
		case <-time.After(10 * time.Millisecond):
		}

		_, _ = w.ResponseWriter.Write(p[:1])
		_ = http.NewResponseController(w.ResponseWriter).Flush()
		p = p[1:]
	}

	w.written += int64(len(p))
	if limit := x.breaks.Load(); limit > 0 && w.written > limit {
		panic(http.ErrAbortHandler)
	}

	if x.sent != nil {
		for chunk := range slices.Chunk(p, 1<<20) {
			_ = x.sent.WaitN(context.Background(), len(chunk))
		}
	}

	return w.ResponseWriter.Write(p)
}

// members returns a copy of the cluster's list of nodes.
func (g *testCluster) members() []*testNode {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.nodes)
}

func (g *testCluster) join(x *testNode) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.nodes = append(g.nodes, x)
}

func (x *testNode) ID() model.NodeID { return x.id }

func (x *testNode) Nodes() []model.Node {
	var nodes []model.Node
	for _, member := range x.cluster.members() {
		up := !member.down.Load() && !member.silent.Load()
		n := model.Node{ID: member.id, Zone: member.zone, Capacity: 1, Votes: true, Up: up}

		if member.cache {
			n.Capacity = 0
			n.NonVoter = true
			n.Votes = false
		}

		if view := x.view.Load(); view != nil {
			seen := (*view)[member.id]
			n.Away = seen.Away
			n.Draining = seen.Draining
			n.Epoch = seen.Epoch
		}

		nodes = append(nodes, n)
	}

	x.nodesCalls.Add(1)
	return nodes
}

func (x *testNode) Transport() http.RoundTripper { return x }

func (x *testNode) RoundTrip(r *http.Request) (*http.Response, error) {
	if x.cutFrom.Load() == model.NodeID(r.URL.Host) {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}

	for _, member := range x.cluster.members() {
		if string(member.id) != r.URL.Host {
			continue
		}
		if member.down.Load() {
			return nil, errors.New("no route")
		}

		routed := r.Clone(r.Context())
		routed.URL.Host = member.address
		return x.cluster.transport.RoundTrip(routed)
	}

	return nil, errors.New("no such node")
}

func (g *testCluster) Blob(d digest.Digest) (model.Blob, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, b := range g.blobs {
		if b.Digest == d {
			return b, nil
		}
	}
	return model.Blob{}, ErrUnwanted
}

func (g *testCluster) Blobs(after digest.Digest, n int) ([]model.Blob, bool, error) {
	if after == "" {
		g.fullListings.Add(1)
	}
	out, _, _ := g.Uploads(0)
	slices.SortFunc(out, func(a, b model.Blob) int { return cmp.Compare(a.Digest, b.Digest) })
	out = slices.DeleteFunc(out, func(b model.Blob) bool { return b.Digest <= after })
	return out[:min(n, len(out))], len(out) > n, nil
}

func (g *testCluster) Needed(blobs []digest.Digest) ([]digest.Digest, error) {
	return slices.DeleteFunc(blobs, func(d digest.Digest) bool { return !slices.Contains(g.needed, d) }), nil
}

func (g *testCluster) Uploads(after uint64) (out []model.Blob, last uint64, complete bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, b := range g.blobs {
		if b.Since > after {
			out = append(out, b)
		}
		last = max(last, b.Since)
	}
	return out, last, true
}

func (g *testCluster) Removals(after uint64) ([]digest.Digest, uint64, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.removals), g.links, after >= g.removalsFrom
}

func (g *testCluster) Changed() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.changed
}

func (g *testCluster) Current(context.Context) error {
	if g.catchUp == nil {
		return nil
	}
	return g.catchUp()
}

func (g *testCluster) Drop(_ context.Context, b model.Blob) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.blobs = slices.DeleteFunc(g.blobs, func(x model.Blob) bool { return x == b })
	g.removals = append(g.removals, b.Digest)
	return nil
}

// push uploads a blob to this node, and adds it to the cluster's state. It doesn't wait for replication.
func (x *testNode) push(data []byte) model.Blob {
	t := x.cluster.t
	u, err := x.Uploads.New("r", "")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := u.Append(-1, bytes.NewReader(data)); err != nil {
		t.Fatal(err)
	}

	d := digest.FromBytes(data)
	if err := u.Commit(d); err != nil {
		t.Fatal(err)
	}

	return x.cluster.link(model.Blob{Digest: d, Size: int64(len(data)), Origin: x.id})
}

// link adds a blob to the cluster's state, notifies the nodes, and returns the blob with its log index set.
func (g *testCluster) link(b model.Blob) model.Blob {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.links++
	b.Since = g.links
	g.blobs = append(g.blobs, b)

	close(g.changed)
	g.changed = make(chan struct{})

	return b
}

// holds reports whether the node has a blob's file, and not only in its cache.
func (x *testNode) holds(b model.Blob) bool {
	_, err := x.store.Stat(b.Digest)
	return err == nil && !x.store.Cache.Has(b.Digest)
}

// damage corrupts a blob's file without changing its size or modification time.
func (x *testNode) damage(b model.Blob) {
	t := x.cluster.t
	path := store.Path(x.dir, b.Digest)

	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}

	// Overwrite the file in place. If it were truncated first, the node could notice the wrong size.
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}

	_, err = f.Write(payload(int(b.Size), "hurt"))
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}

	if err := os.Chtimes(path, time.Time{}, info.ModTime()); err != nil {
		t.Fatal(err)
	}
}

// waitForBlob waits until the node has a blob. Its deadline is short enough to fail the test if the blob arrives only
// after an idle timeout or the next periodic comparison.
func (x *testNode) waitForBlob(b model.Blob) {
	x.cluster.t.Helper()
	x.waitForBlobWithin(idleTimeout/2, b)
}

func (x *testNode) waitForBlobWithin(limit time.Duration, b model.Blob) {
	t := x.cluster.t
	t.Helper()
	wait.Until(t, limit, string(x.id)+" gets "+b.Digest.String(), func() error {
		if !x.holds(b) {
			return errors.New("the node lacks the blob")
		}
		return nil
	})
}

// read returns the content of a blob, as a client that pulls it through this node would receive it.
func (x *testNode) read(b model.Blob) ([]byte, error) {
	r, err := x.Open(context.Background(), b, WantWhole(b))
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(r)
	return data, errors.Join(err, r.Close())
}

// nodesWithIDs returns nodes that have only an ID.
func nodesWithIDs(ids ...model.NodeID) []model.Node {
	var nodes []model.Node
	for _, id := range ids {
		nodes = append(nodes, model.Node{ID: id})
	}
	return nodes
}

// place returns the nodes that should store the blob with the given digest, the most preferred node first.
func place(d digest.Digest, nodes []model.Node, replicas int) []model.NodeID {
	return placement.New(nodes, placement.Settings{Replicas: replicas}).Holders(d)
}

// payloadPlacedOn returns the content of a new blob for which the given nodes rank highest, in the given order.
func (g *testCluster) payloadPlacedOn(size int, first ...model.NodeID) []byte {
	data := payload(size, "placed")
	nodes := g.nodes[0].Nodes()

	for {
		g.placedTries++
		copy(data, fmt.Sprint(g.placedTries, " "))

		holders := place(digest.FromBytes(data), nodes, len(first))
		if slices.Equal(holders, first) {
			return data
		}
	}
}

// chain returns the order in which the nodes replicate a blob if they are all its holders.
func chain(b model.Blob, nodes []model.Node) []model.NodeID {
	layout := placement.New(nodes, placement.Settings{})

	order := make([]model.NodeID, len(nodes))
	for _, n := range nodes {
		ahead, _ := layout.Sources(n.ID, b)
		order[len(ahead)] = n.ID
	}

	return order
}

// payload returns n bytes that consist of repetitions of mark.
func payload(n int, mark string) []byte {
	data := bytes.Repeat([]byte(mark), n/len(mark)+1)[:n]
	return slices.Clone(data)
}

// replication returns a Config.Replication function with fixed settings.
func replication(replicas, writeQuorum int) func() model.Replication {
	return func() model.Replication { return model.Replication{Replicas: replicas, WriteQuorum: writeQuorum} }
}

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
	"path/filepath"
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

// testCluster is a cluster with one list of wanted blobs. Unlike with package harness, a test decides
// which nodes each node believes to be up, and can make a node send wrong, slow or incomplete answers.
type testCluster struct {
	t            testing.TB
	net          *faultnet.View
	transport    *http.Transport
	mu           sync.Mutex
	blobs        []model.Blob
	links        uint64 // how many blobs were ever linked
	placedTries  int    // how many blobs placedOn has tried
	changed      chan struct{}
	fullListings atomic.Int64 // how often the whole list was read
	nodes        []*testNode
	bps          int // bytes per second that a node can send; 0: no limit

	needed  []digest.Digest // blobs that images need
	catchUp func() error    // is called by Current
}

type testNode struct {
	*Sync
	id         model.NodeID
	zone       string
	cache      bool // it has no capacity, and doesn't vote
	dir        string
	cluster    *testCluster
	store      *store.Store
	address    string
	sent       *rate.Limiter
	down       atomic.Bool
	silent     atomic.Bool  // it answers, but the others believe that it is down
	corrupts   atomic.Bool  // it sends wrong bytes
	breaks     atomic.Int64 // if above zero, its answers end after this many bytes
	drips      atomic.Bool  // it sends byte by byte
	gets       atomic.Int64 // requests for blobs that it answered
	nodesCalls atomic.Int64 // calls of Nodes

	reserve int64                                       // of its disk
	view    atomic.Pointer[map[model.NodeID]model.Node] // its own view of the others
	answer  atomic.Pointer[answerFunc]
}

// answerFunc answers a request in a node's place if it returns true.
type answerFunc func(w http.ResponseWriter, r *http.Request) bool

func (x *testNode) answerWith(f answerFunc) { x.answer.Store(&f) }

func newTestCluster(t testing.TB, n int, cfg Config, bps int) *testCluster {
	t.Helper()
	return newZones(t, cfg, bps, make([]string, n)...)
}

// newZones starts a node in each of the zones. A node in a zone that begins with "cache" is a cache.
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

func (x *testNode) build(cfg Config) {
	t := x.cluster.t
	var err error
	x.dir = t.TempDir()
	space := disk.NewSpace(x.dir, disk.Reserve{Bytes: x.reserve}, nil)
	if x.store, err = store.Open(store.Config{Dir: x.dir, Space: space}); err != nil {
		t.Fatal(err)
	}
	if x.Sync, err = New(cfg, x.store, x.cluster, x); err != nil {
		t.Fatal(err)
	}
	if x.cluster.bps > 0 {
		x.sent = rate.NewLimiter(rate.Limit(x.cluster.bps), 1<<20)
	}
	x.serve(func(w http.ResponseWriter, r *http.Request) {
		if f := x.answer.Load(); f != nil && (*f)(w, r) {
			return
		}
		if r.Method == http.MethodGet {
			x.gets.Add(1)
		}
		link := &wire{ResponseWriter: w, node: x, blob: r.Method == http.MethodGet, gone: r.Context().Done()}
		x.Handler().ServeHTTP(link, r)
	})
}

// serve answers other nodes until the test ends. Then it waits for the handlers.
func (x *testNode) serve(handler http.HandlerFunc) {
	t := x.cluster.t
	lis, err := x.cluster.net.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	x.address = lis.Addr().String()
	var conns sync.WaitGroup
	server := &http.Server{Handler: handler, ConnState: func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			conns.Add(1)
		} else if state == http.StateClosed {
			conns.Done()
		}
	}}
	conns.Go(func() { _ = server.Serve(lis) })
	t.Cleanup(func() {
		_ = server.Close()
		conns.Wait()
	})
}

func (x *testNode) run() {
	t := x.cluster.t
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- x.Run(ctx) }()
	wait.Until(t, 30*time.Second, "downloads may begin", func() error {
		x.fetches.mu.Lock()
		defer x.fetches.mu.Unlock()
		if x.fetches.running == nil {
			return errors.New("not yet")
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

// wire is a node's connection to the others. It can be slow, break, or send wrong bytes.
type wire struct {
	http.ResponseWriter
	node *testNode
	blob bool
	gone <-chan struct{}
	n    int64
}

func (w *wire) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *wire) Write(p []byte) (int, error) {
	x := w.node
	if w.blob {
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
		if n := x.breaks.Load(); n > 0 && w.n+int64(len(p)) > n {
			panic(http.ErrAbortHandler)
		}
		for rest := len(p); x.sent != nil && rest > 0; rest -= 1 << 20 {
			_ = x.sent.WaitN(context.Background(), min(rest, 1<<20))
		}
	}
	w.n += int64(len(p))
	return w.ResponseWriter.Write(p)
}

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
	var out []model.Node
	for _, y := range x.cluster.members() {
		n := model.Node{ID: y.id, Zone: y.zone, Capacity: 1, Votes: true, Up: !y.down.Load() && !y.silent.Load()}
		if y.cache {
			n.Capacity, n.NonVoter, n.Votes = 0, true, false
		}
		if marks := x.view.Load(); marks != nil {
			n.Away, n.Draining, n.Epoch = (*marks)[y.id].Away, (*marks)[y.id].Draining, (*marks)[y.id].Epoch
		}
		out = append(out, n)
	}
	x.nodesCalls.Add(1)
	return out
}

func (x *testNode) Transport() http.RoundTripper { return x }

func (x *testNode) RoundTrip(r *http.Request) (*http.Response, error) {
	for _, y := range x.cluster.members() {
		if string(y.id) == r.URL.Host {
			if y.down.Load() {
				return nil, errors.New("no route")
			}
			out := r.Clone(r.Context())
			out.URL.Host = y.address
			return x.cluster.transport.RoundTrip(out)
		}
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
	return nil
}

// push writes a blob to a node's disk and links it.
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

// damage changes a blob's file without changing its size and times.
func (x *testNode) damage(b model.Blob) {
	t := x.cluster.t
	path := filepath.Join(x.dir, "blobs", b.Digest.Algorithm().String(), b.Digest.Encoded()[:2], b.Digest.Encoded())
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0) // not truncated, or the node could notice the size meanwhile
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.Write(payload(int(b.Size), "hurt"))
	if err := errors.Join(err, f.Close(), os.Chtimes(path, time.Time{}, info.ModTime())); err != nil {
		t.Fatal(err)
	}
}

// arrives waits until the node has the blob. That must not need a timeout or the next comparison.
func (x *testNode) arrives(b model.Blob) {
	x.cluster.t.Helper()
	x.arrivesWithin(idleTimeout/2, b)
}

func (x *testNode) arrivesWithin(limit time.Duration, b model.Blob) {
	t := x.cluster.t
	t.Helper()
	wait.Until(t, limit, string(x.id)+" gets "+b.Digest.String(), func() error {
		if !x.holds(b) {
			return errors.New("it lacks the blob")
		}
		return nil
	})
}

func (x *testNode) read(b model.Blob) ([]byte, error) {
	r, err := x.Open(context.Background(), b, false)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(r)
	return data, errors.Join(err, r.Close())
}

func named(ids ...model.NodeID) []model.Node {
	var nodes []model.Node
	for _, id := range ids {
		nodes = append(nodes, model.Node{ID: id})
	}
	return nodes
}

// place returns the holders of a digest in their order.
func place(d digest.Digest, nodes []model.Node, replicas int) []model.NodeID {
	return placement.New(nodes, placement.Settings{Replicas: replicas}).Holders(d)
}

// placedOn returns the bytes of a blob that begins its order with these nodes.
func (g *testCluster) placedOn(size int, first ...model.NodeID) []byte {
	data := payload(size, "placed")
	for nodes := g.nodes[0].Nodes(); ; {
		g.placedTries++
		copy(data, fmt.Sprint(g.placedTries, " "))
		if slices.Equal(place(digest.FromBytes(data), nodes, len(first)), first) {
			return data
		}
	}
}

// chain returns the order in which the nodes copy a blob if all hold it.
func chain(b model.Blob, nodes []model.Node) []model.NodeID {
	layout := placement.New(nodes, placement.Settings{})

	order := make([]model.NodeID, len(nodes))
	for _, n := range nodes {
		ahead, _ := layout.Sources(n.ID, b)
		order[len(ahead)] = n.ID
	}

	return order
}

func payload(n int, mark string) []byte {
	data := bytes.Repeat([]byte(mark), n/len(mark)+1)[:n]
	return slices.Clone(data)
}

// replication returns settings for a Config that never change.
func replication(replicas, writeQuorum int) func() model.Replication {
	return func() model.Replication { return model.Replication{Replicas: replicas, WriteQuorum: writeQuorum} }
}

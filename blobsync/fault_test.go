package blobsync

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
	"pier/test/kit/wait"
)

// payloadWithChain returns a payload of n bytes that the nodes replicate in the listed order.
func payloadWithChain(t *testing.T, n int, order ...model.NodeID) []byte {
	t.Helper()
	var nodes []model.Node
	for _, id := range order {
		nodes = append(nodes, model.Node{ID: id})
	}
	for i := range 10000 {
		data := payload(n, fmt.Sprintf("%s %d ", order, i))
		same := true
		for j, id := range chain(model.Blob{Digest: digest.FromBytes(data), Origin: order[0]}, nodes) {
			same = same && order[j] == id
		}
		if same {
			return data
		}
	}
	t.Fatal("none of 10000 generated payloads is replicated in the requested node order, want one")
	return nil
}

// nodeByID returns the node with the given ID.
func (g *testCluster) nodeByID(id model.NodeID) *testNode {
	for _, x := range g.members() {
		if x.id == id {
			return x
		}
	}
	g.t.Fatalf("the test cluster has no node with the ID %s", id)
	return nil
}

// startNewNode adds a node to the running cluster.
func (g *testCluster) startNewNode(id model.NodeID, cfg Config) *testNode {
	x := &testNode{id: id, cluster: g}
	x.build(cfg)
	g.join(x)
	x.run()
	return x
}

// A peer that sent wrong bytes is tried last, although it is the first in the chain.
func TestCorruptPeerIsTriedLast(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for _, size := range []int{1000, 1 << 20} {
			g := newTestCluster(t, 2, Config{}, 0)
			data := payloadWithChain(t, size, "n1", "n2", "late")
			b := g.nodes[0].push(data)
			g.nodes[1].waitForBlob(b)
			g.nodes[1].corrupts.Store(true)
			late := g.startNewNode("late", Config{})
			if size <= withheldBytes { // A blob this small is verified before the client gets any of it.
				if got, err := late.read(b); err != nil || !bytes.Equal(got, data) {
					t.Errorf("read with a corrupt peer = %d bytes, %v; want the original content", len(got), err)
				}
			}
			wait.Until(t, idleTimeout/2, "the corrupt peer is the last supplier", func() error {
				if got := late.fetches.suppliers(late.layout(), b); len(got) != 2 || got[1].id != "n2" {
					return fmt.Errorf("suppliers = %+v, want n1 and then n2", got)
				}
				return nil
			})
			late.waitForBlob(b)
		}
	})
}

func TestDownloadSwitchesAwayFromASlowPeer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		b := g.nodes[0].push(payloadWithChain(t, 1<<20, "n1", "n2", "late"))
		g.nodes[1].waitForBlob(b)
		g.nodes[1].drips.Store(true)
		g.startNewNode("late", Config{}).waitForBlobWithin(2*idleTimeout, b)
	})
}

// A download must discard a peer's response if its Content-Range starts at a different offset than requested.
func TestAnswerFromAnotherOffsetIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		b := g.nodes[0].push(payloadWithChain(t, 1<<20, "n1", "n2", "late"))
		g.nodes[1].waitForBlob(b)
		g.nodes[1].answerWith(func(w http.ResponseWriter, r *http.Request) bool {
			w.Header().Set("Content-Range", fmt.Sprintf("bytes 7-%d/%d", b.Size-1, b.Size))
			w.WriteHeader(http.StatusPartialContent)
			_, _ = w.Write(make([]byte, b.Size))
			return true
		})
		late := g.startNewNode("late", Config{})
		late.waitForBlob(b)
		if n := late.Stats().FetchedBytes; n != b.Size {
			t.Errorf("fetched %d bytes, want the blob's size of %d", n, b.Size)
		}
	})
}

// Two nodes start the same download, while the origin is gone and only the last node of the chain has the blob. Neither
// may wait for the other.
func TestNodesDontWaitForEachOther(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 4, Config{}, 0)
		g.nodes[0].down.Store(true)
		data := payloadWithChain(t, 1<<20, "n1", "n2", "n3", "n4")
		b := model.Blob{Digest: digest.FromBytes(data), Size: int64(len(data)), Origin: "n1"}

		u, err := g.nodes[3].Uploads.New("r", "")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := u.Append(-1, bytes.NewReader(data)); err != nil {
			t.Fatal(err)
		}
		if err := u.Commit(b.Digest); err != nil {
			t.Fatal(err)
		}

		g.link(b)
		g.nodes[1].waitForBlob(b)
		g.nodes[2].waitForBlob(b)
	})
}

// If the previous node in the replication chain hangs, the last node must download the blob directly from the node that
// received the upload.
func TestStuckPredecessorIsSkipped(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{}, 0)
		data := payload(1<<20, "past the one before")
		first := g.nodes[0]
		order := chain(model.Blob{Digest: digest.FromBytes(data), Origin: first.id}, first.Nodes())
		stuck, last := g.nodeByID(order[1]), g.nodeByID(order[2])
		stuck.answerWith(func(_ http.ResponseWriter, r *http.Request) bool {
			if r.Method != http.MethodGet {
				return false
			}
			<-r.Context().Done()
			return true
		})
		last.waitForBlob(first.push(data))
	})
}

// stuck is a client that stops reading after the first bytes.
type stuck struct {
	began, end chan struct{}
	once       sync.Once
}

func (w *stuck) Write([]byte) (int, error) {
	w.once.Do(func() { close(w.began) })
	<-w.end
	return 0, io.ErrClosedPipe
}

// A client that stops reading a range must not leave a peer's response unread on the connection that the two nodes
// share. Unread data blocks that connection, so a few such clients would stop all replication between the nodes.
func TestASlowReaderHoldsUpNoPeer(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, Config{}, 0)
		holder := g.nodes[0]
		b := holder.push(payload(64<<20, "slow"))

		var sending atomic.Int64
		holder.answerWith(func(w http.ResponseWriter, r *http.Request) bool {
			if !r.Close { // With Close set, the request has a connection of its own.
				sending.Add(1)
				defer sending.Add(-1)
			}
			holder.Handler().ServeHTTP(w, r)
			return true
		})

		late := &testNode{id: "late", cluster: g} // The node isn't started, so it downloads nothing in the background.
		late.build(Config{})
		late.fetches.streams.Store(maxConnections - 1) // only the first client gets a connection of its own

		for range 2 {
			r, err := late.Open(t.Context(), b, WantRange(b, Range{End: b.Size}))
			if err != nil {
				t.Fatal(err)
			}

			client := &stuck{began: make(chan struct{}), end: make(chan struct{})}
			var reading sync.WaitGroup
			reading.Go(func() { _, _ = r.Send(client, b.Size) })
			defer func() {
				close(client.end)
				reading.Wait()
				if err := r.Close(); err != nil {
					t.Error(err)
				}
			}()
			<-client.began
		}

		wait.Until(t, 5*time.Second, "the holder has sent what it was asked for", func() error {
			if n := sending.Load(); n > 0 {
				return fmt.Errorf("%d responses on the shared connection are still unread, want 0", n)
			}
			return nil
		})
	})
}

func TestEnsureRetriesAfterAnAbortedRequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{}, 0)
		g.nodes[2].down.Store(true)
		refusals := 1
		g.nodes[1].answerWith(func(w http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path != "/blobs/ensure" || refusals == 0 {
				return false
			}
			refusals--
			panic(http.ErrAbortHandler)
		})
		b := g.nodes[0].push(payload(1000, "again"))
		if err := g.nodes[0].Ensure(t.Context(), []model.Blob{b}); err != nil {
			t.Error(err)
		}
	})
}

// Ensure must keep waiting while the only node with the blob is down, and succeed once that node is back.
func TestEnsureWaitsForAHolderThatComesBack(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{}, 0)
		g.nodes[2].down.Store(true)
		g.nodes[0].down.Store(true)
		b := g.nodes[0].push(payload(1000, "back"))

		done := make(chan error, 1)
		go func() { done <- g.nodes[1].Ensure(context.Background(), []model.Blob{b}) }()
		for !g.nodes[1].PeerStats().Of("n1").Avoided {
			select {
			case err := <-done:
				t.Fatalf("Ensure returned %v while the only holder was down, want it to wait", err)
			case <-time.After(time.Millisecond):
			}
		}

		g.nodes[0].down.Store(false)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestRepeatedConfirmationsCountAsOneReplica(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{Replication: replication(0, 3)}, 0)
		g.nodes[2].down.Store(true)
		data := payload(1000, "once")
		g.nodes[1].answerWith(func(w http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path == "/blobs/ensure" {
				_, _ = fmt.Fprintf(w, "%[1]s\n%[1]s\n%[1]s\n", digest.FromBytes(data))
			}
			return r.URL.Path == "/blobs/ensure"
		})
		b := g.nodes[0].push(data)
		var short *TooFewReplicasError
		if err := g.nodes[0].Ensure(t.Context(), []model.Blob{b}); !errors.As(err, &short) {
			t.Errorf("Ensure with two nodes and a write quorum of 3 = %v, want a TooFewReplicasError", err)
		}
	})
}

// A push needs a majority of all nodes, also while most of them are away or draining. Otherwise the loss of a minority
// could lose all copies.
func TestCopiesAreAMajorityOfAllNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for replicas, need := range map[int]int{0: 3, 3: 2} {
			g := newTestCluster(t, 5, Config{Replication: replication(replicas, 0)}, 0)
			for _, x := range g.nodes {
				x.view.Store(&map[model.NodeID]model.Node{"n3": {Draining: true}, "n4": {Away: true}, "n5": {Away: true}})
			}
			for _, x := range g.nodes[need-1:] {
				x.down.Store(true)
			}

			b := g.nodes[0].push(payload(1000, "majority"))
			var short *TooFewReplicasError
			if err := g.nodes[0].Ensure(t.Context(), []model.Blob{b}); !errors.As(err, &short) || short.Need != need {
				t.Errorf("replicas=%d: Ensure with %d nodes up = %v, want a TooFewReplicasError that needs %d",
					replicas, need-1, err, need)
			}

			g.nodes[need-1].down.Store(false)
			g.nodes[need-1].waitForBlob(b)
			if err := g.nodes[0].Ensure(t.Context(), []model.Blob{b}); err != nil {
				t.Errorf("Ensure with %d replicas = %v, want success", need, err)
			}
		}
	})
}

// A lost blob is dropped once every node has answered that it lacks the blob. A node that doesn't answer may have it.
func TestLostBlobIsDropped(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)

		var silent atomic.Bool
		var asked atomic.Int64
		silent.Store(true)
		third := &testNode{id: "third", cluster: g} // The node isn't started, so it only responds to requests.
		third.build(Config{})
		third.answerWith(func(w http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path == "/blobs/lacks" && silent.Load() {
				asked.Add(1)
				panic(http.ErrAbortHandler)
			}
			return false
		})
		g.join(third)

		b := g.link(model.Blob{Digest: digest.FromString("lost"), Size: 4, Origin: "n1"})
		time.Sleep(5 * compareInterval)
		if _, err := g.Blob(b.Digest); err != nil {
			t.Fatalf("the blob was dropped although a node didn't respond: %v", err)
		}
		if n := asked.Load(); n < 6 {
			t.Errorf("the silent node was asked %d times, want at least 6", n)
		}

		silent.Store(false)
		wait.Until(t, 3*compareInterval, "the blob is dropped", func() error {
			if _, err := g.Blob(b.Digest); !errors.Is(err, ErrUnwanted) {
				return fmt.Errorf("looking up the lost blob = %v, want ErrUnwanted", err)
			}
			for _, x := range g.nodes {
				if f := x.Stats(); f.Missing > 0 {
					return fmt.Errorf("%s still counts the blob as missing", x.id)
				}
			}
			return nil
		})
	})
}

// Two nodes with different views of the members must not both release a blob because the other has it.
func TestOneOfTwoNodesKeepsTheBlob(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{Replication: replication(1, 0)}, 0)
		for _, x := range g.nodes {
			x.view.Store(&map[model.NodeID]model.Node{"n1": {Away: true}})
		}
		b := g.nodes[0].push(payload(1000, "views"))
		g.nodes[1].waitForBlob(b)
		g.nodes[1].view.Store(&map[model.NodeID]model.Node{"n2": {Away: true}})

		var both sync.WaitGroup
		for _, x := range g.nodes {
			x.answerWith(func(w http.ResponseWriter, r *http.Request) bool { // Delay the requests so that they overlap.
				time.Sleep(time.Millisecond)
				x.Handler().ServeHTTP(w, r)
				time.Sleep(time.Millisecond)
				return true
			})
			both.Go(func() { x.surplus.release(t.Context(), []model.Blob{b}) })
		}
		both.Wait()

		for _, x := range g.nodes {
			if !x.holds(b) {
				t.Errorf("%s released the blob while its peer was also trying to release it, want both replicas kept", x.id)
			}
		}

		// Once both nodes agree that n1 is marked as away, n1 releases its replica.
		g.nodes[1].view.Store(&map[model.NodeID]model.Node{"n1": {Away: true}})
		g.nodes[0].surplus.release(t.Context(), []model.Blob{b})
		if g.nodes[0].holds(b) || !g.nodes[1].holds(b) {
			t.Error("the wrong nodes hold the blob after n1 was marked as away, want a replica on n2 and none on n1")
		}
	})
}

// While --replicas is raised node by node, a node with the old value must not release a copy that counts with the new
// one.
func TestNoReplicaIsReleasedWhileNodesDisagreeOnTheReplicaCount(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 0, Config{}, 0)
		for i := range 2 {
			x := &testNode{id: model.NodeID(fmt.Sprintf("n%d", i+1)), cluster: g}
			x.build(Config{Replication: replication(i+1, 0)})
			g.join(x)
		}

		before, after := g.nodes[0], g.nodes[1]
		before.run()
		after.run()
		before.view.Store(&map[model.NodeID]model.Node{before.id: {Away: true}})
		b := before.push(payload(1000, "replicas"))
		after.waitForBlob(b)

		before.comparer.compareOne(before.layout(), b, overdue())
		if before.surplus.release(t.Context(), []model.Blob{b}); !before.holds(b) {
			t.Error("a node released its replica although the other node is configured for two replicas")
		}
	})
}

func TestAwayNodeReleasesBlobs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{Replication: replication(1, 0)}, 0)
		b := g.nodes[0].push(payload(1000, "mark"))
		holder := place(b.Digest, nodesWithIDs("n1", "n2", "n3"), 0)

		at := map[model.NodeID]*testNode{}
		for _, x := range g.nodes {
			at[x.id] = x
		}
		at[holder[0]].waitForBlob(b)

		for _, x := range g.nodes {
			x.view.Store(&map[model.NodeID]model.Node{holder[0]: {Away: true}})
		}
		at[holder[1]].waitForBlobWithin(2*compareInterval, b)
		time.Sleep(2 * compareInterval)
		if at[holder[0]].holds(b) {
			t.Error("the node that is marked as away still holds the blob, want its replica released")
		}
	})
}

// A node with a full disk still answers every pull.
func TestPullSucceedsOnANodeWithAFullDisk(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{}, 0)
		data := payloadWithChain(t, 2<<20, "n1", "n2", "full")
		b := g.nodes[0].push(data)
		g.nodes[1].waitForBlob(b)
		full := &testNode{id: "full", cluster: g, reserve: math.MaxInt64 / 2}
		full.build(Config{})
		g.join(full)
		full.run()
		g.nodes[1].breaks.Store(1 << 20)
		if got, err := full.read(b); err != nil || !bytes.Equal(got, data) {
			t.Fatalf("read on a node with a full disk = %d bytes, %v; want the whole blob", len(got), err)
		}
		if full.holds(b) {
			t.Error("the blob was written to a full disk, want it only streamed to the client")
		}
	})
}

// A download that is slowed by this node's own rate limit must not hit the idle timeout and be requested again.
func TestTheRateLimitIsNotIdleTime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{Rate: 1 << 10}, 0)
		g.nodes[1].down.Store(true) // Keep the node down until all blobs have been pushed.
		var blobs []model.Blob
		for i := range 4 {
			blobs = append(blobs, g.nodes[0].push(payload(400<<10, fmt.Sprint(i))))
		}
		g.nodes[1].down.Store(false)
		before := g.nodes[0].gets.Load()
		g.nodes[1].fetches.fetchForPush(t.Context(), blobs, func(ensureResponse) {})
		for _, b := range blobs {
			g.nodes[1].waitForBlobWithin(time.Hour, b)
		}
		if n := g.nodes[0].gets.Load() - before; n > int64(len(blobs)) {
			t.Errorf("got %d requests for %d blobs, want at most one each", n, len(blobs))
		}
	})
}

// The periodic comparison of the disk with the state reads only what has changed, and only rarely lists all blobs.
func TestPeriodicComparisonReadsOnlyChanges(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, Config{}, 0)
		x := g.nodes[0]
		b := x.push(payload(10, "tick"))
		time.Sleep(10 * compareInterval)

		before, looks := g.fullListings.Load(), x.nodesCalls.Load()
		time.Sleep(compareAllIntervals / 2 * compareInterval)
		if x.nodesCalls.Load() < looks+compareAllIntervals/2 {
			t.Fatal("the node compared its disk with the state too rarely, want once per compareInterval")
		}
		if n := g.fullListings.Load() - before; n > 1 {
			t.Errorf("all blobs were listed %d times, want at most once", n)
		}

		// A missing file is found after compareAllIntervals ticks.
		if err := x.store.Release(b.Digest); err != nil {
			t.Fatal(err)
		}
		wait.Until(t, compareAllIntervals*compareInterval, "the missing blob is found", func() error {
			if n := x.Stats().Missing; n != 1 {
				return fmt.Errorf("%d blobs are missing, want 1", n)
			}
			return nil
		})
	})
}

// If a node finds a damaged file while serving a peer, it downloads the blob again without waiting for a client's pull.
func TestDamageFoundByAPeerIsRepaired(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		b := g.nodes[0].push(payload(1000, "peer"))
		g.nodes[1].waitForBlob(b)
		x := g.nodes[1]
		x.damage(b)
		resp, err := g.nodes[0].RoundTrip(mustRequest(t, "http://n2/blobs/"+b.Digest.String()))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadAll(resp.Body); err == nil && resp.StatusCode == http.StatusOK {
			t.Error("GET of the damaged blob returned status 200 and a complete body, want a failure")
		}
		_ = resp.Body.Close()
		x.waitForBlob(b)
	})
}

func mustRequest(t *testing.T, url string) *http.Request {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	return req
}

// The smallest blob is downloaded first. After a failure it is queued again.
func TestSmallestMissingBlobIsFetchedFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, Config{}, 0)
		x := g.nodes[0].Sync
		m := &missingBlobs{
			cluster: x.cluster, fetches: x.fetches, added: make(chan struct{}, 1), all: make(map[digest.Digest]*pending),
		}

		for _, n := range []int64{30, 10, 20, 10} {
			m.add(model.Blob{Digest: digest.FromString(fmt.Sprint(n)), Size: n}, overdue())
		}

		var first *pending
		for _, n := range []int64{10, 20, 30} {
			p := m.next(t.Context())
			if p.blob.Size != n {
				t.Fatalf("size of the next queued blob = %d, want %d", p.blob.Size, n)
			}
			first = cmp.Or(first, p)
		}
		if len(m.queue) > 0 {
			t.Fatal("the queue isn't empty after three blobs were taken, want the duplicate blob queued only once")
		}

		g.link(first.blob)
		m.fetch(t.Context(), first)
		if again := m.next(t.Context()); again != first || again.backoff != 2*minBackoff {
			t.Errorf("the failed download %v wasn't queued again with a doubled backoff", first)
		}

		var stats Stats
		if m.count(&stats); stats.Missing != 3 {
			t.Errorf("missing blobs = %d, want 3", stats.Missing)
		}
	})
}

// A partial download has a damaged beginning, and its continuation is interrupted. A client that has received the
// damaged bytes must get an error.
func TestReadNeverCompletesWithBytesOfADamagedPartialDownload(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 1<<20)
		data := payload(4<<20, "verify me")
		d := digest.FromBytes(data)
		if err := os.WriteFile(filepath.Join(g.nodes[1].dir, "fetches", "sha256-"+d.Encoded()), make([]byte, 512<<10),
			0o600); err != nil {
			t.Fatal(err)
		}

		g.nodes[0].breaks.Store(2500 << 10)
		n := 0
		g.nodes[0].answerWith(func(_ http.ResponseWriter, r *http.Request) bool {
			if r.Method == http.MethodGet {
				if n++; n > 1 {
					g.nodes[0].breaks.Store(0)
				}
			}
			return false
		})

		b := g.nodes[0].push(data)
		if got, err := g.nodes[1].read(b); err == nil && !bytes.Equal(got, data) {
			t.Errorf("a client got %d wrong bytes without an error, want the original content or an error", len(got))
		}
	})
}

package blobsync

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/placement"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/wait"
)

func TestEveryNodeGetsEveryBlob(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{}, 0)
		for i, size := range []int{0, 1, 70 << 10, 3 << 20} {
			b := g.nodes[i%3].push(payload(size, fmt.Sprint(i)))
			for _, x := range g.nodes {
				x.waitForBlob(b)
			}
		}
		for _, x := range g.nodes {
			if f := x.Stats(); f.Blobs != 4 {
				t.Errorf("statistics of %s = %+v, want 4 blobs", x.id, f)
			}
		}
	})
}

func TestConcurrentReadersShareOneDownload(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 20<<20)
		data := payload(4<<20, "through")
		b := g.nodes[0].push(data)
		var readers sync.WaitGroup
		for range 5 {
			readers.Go(func() {
				if got, err := g.nodes[1].read(b); err != nil || !bytes.Equal(got, data) {
					t.Errorf("read during the download = %d bytes, %v; want the whole blob", len(got), err)
				}
			})
		}
		readers.Wait()
		if n := g.nodes[1].Stats().FetchedBytes; n != int64(len(data)) {
			t.Errorf("five readers and the replication together fetched %d bytes, want %d", n, len(data))
		}
	})
}

func TestBrokenTransferResumesFromAnotherPeer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{}, 0)
		data := payload(2<<20, "broken")
		b := g.nodes[0].push(data)
		g.nodes[1].waitForBlob(b)
		g.nodes[2].waitForBlob(b)
		late := &testNode{id: "late", cluster: g}
		g.nodes[0].breaks.Store(600 << 10)
		g.nodes[1].breaks.Store(600 << 10)
		late.build(Config{})
		g.join(late)
		late.run()
		late.waitForBlob(b)
		if n := late.Stats().FetchedBytes; n > int64(len(data)) {
			t.Errorf("fetched %d bytes, want at most the blob's size of %d", n, len(data))
		}
	})
}

func TestCorruptDownloadIsNeitherCompletedNorStored(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		g.nodes[0].corrupts.Store(true)
		data := payload(1<<20, "true")
		b := g.nodes[0].push(data)
		if got, err := g.nodes[1].read(b); err == nil || bytes.Equal(got, data) || len(got) == len(data) {
			t.Errorf("read from a corrupt peer = %d bytes, %v; want an error before the end", len(got), err)
		}
		if g.nodes[1].holds(b) {
			t.Error("the node stored the corrupt download, want it discarded")
		}
		g.nodes[0].corrupts.Store(false)
		g.nodes[1].waitForBlob(b)
	})
}

// The disk damages a verified blob while a client is reading it. The client gets the rest from a peer.
func TestDamageIsRepairedFromAPeer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		data := payload(1000, "heal")
		b := g.nodes[0].push(data)
		x := g.nodes[1]
		x.waitForBlob(b)

		for _, before := range []int{0, 600} {
			r, err := x.Open(t.Context(), b, WantWhole(b))
			if err != nil {
				t.Fatal(err)
			}

			got := make([]byte, b.Size)
			if _, err := io.ReadFull(r, got[:before]); err != nil {
				t.Fatal(err)
			}

			x.damage(b)
			if _, err := io.ReadFull(r, got[before:]); err != nil || !bytes.Equal(got, data) {
				t.Errorf("with damage after %d bytes, the read failed or returned wrong bytes: %v", before, err)
			}
			if err := r.Close(); err != nil {
				t.Error(err)
			}

			x.waitForBlob(b)
		}
	})
}

func TestBlobThatNoNodeHasIsUnreachable(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{}, 0)
		b := model.Blob{Digest: digest.FromString("nowhere"), Size: 7, Origin: "n1"}
		if _, err := g.nodes[1].Open(context.Background(), b, WantWhole(b)); !errors.Is(err, ErrNoHolder) {
			t.Errorf("opening a blob that no node has = %v, want ErrNoHolder", err)
		}
		if g.nodes[1].Reachable(context.Background(), b) {
			t.Error("Reachable = true for a blob that no node has, want false")
		}
	})
}

func TestOriginReleasesSurplusBlobs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 4, Config{Replication: replication(2, 0)}, 0)
		for i := range 6 {
			b := g.nodes[0].push(payload(1000, fmt.Sprint(i)))
			holders := place(b.Digest, nodesWithIDs("n1", "n2", "n3", "n4"), 2)
			for _, x := range g.nodes {
				if slices.Contains(holders, x.id) {
					x.waitForBlob(b)
				}
			}

			wait.Until(t, 2*compareInterval, "the origin releases the blob", func() error {
				if !slices.Contains(holders, "n1") && g.nodes[0].holds(b) {
					return errors.New("the origin still has the blob")
				}
				return nil
			})

			for _, x := range g.nodes {
				if data, err := x.read(b); err != nil || len(data) != 1000 {
					t.Errorf("%s reads %d bytes, %v; want 1000", x.id, len(data), err)
				}
			}
		}
	})
}

// A new node downloads blobs that were linked before it joined.
func TestNewNodeGetsOldBlobs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		newcomer := &testNode{id: "n3", cluster: g}
		newcomer.build(Config{})
		newcomer.run()
		before := g.nodes[0].push(payload(1000, "before"))
		g.nodes[1].waitForBlob(before)
		if newcomer.holds(before) {
			t.Fatal("the new node downloaded a blob before it had joined the cluster, want no download")
		}
		g.join(newcomer)
		after := g.nodes[0].push(payload(1000, "after"))
		newcomer.waitForBlob(after)
		newcomer.waitForBlob(before)
	})
}

// strandedWithout returns the blobs that have too few replicas without one node.
func (x *testNode) strandedWithout(id model.NodeID, successor *placement.Layout) placement.Stranded {
	t := x.cluster.t
	departing := []model.NodeID{id}

	stranded, err := x.Stranded(t.Context(), placement.Departure{
		Departing: departing, Remaining: without(x.layout().Storing(), departing), Successor: successor,
	})
	if err != nil {
		t.Fatal(err)
	}

	return stranded
}

func TestStrandedCountsBlobsWithoutAnotherReplica(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		for _, mark := range []string{"a", "b"} {
			b := g.nodes[0].push(payload(10, mark))
			g.nodes[1].waitForBlob(b)
		}

		g.link(model.Blob{Digest: digest.FromString("lost on all nodes"), Size: 1})
		if got := g.nodes[1].strandedWithout("n2", nil); got.Blobs != 0 {
			t.Errorf("blobs stranded without n2 = %+v, want none", got)
		}

		g.nodes[1].down.Store(true)
		if got := g.nodes[0].strandedWithout("n1", nil); got.Blobs != 2 {
			t.Errorf("blobs stranded without n1 while n2 is down = %+v, want 2", got)
		}
	})
}

// Blobs that only a dead node has prevent its removal if they belong to an image, but not if they are left over from an
// interrupted push.
func TestOnlyBlobsOfImagesCountAsStrandedOnADeadNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		g.nodes[1].down.Store(true)
		image := g.link(model.Blob{Digest: digest.FromString("of an image"), Size: 1})
		g.link(model.Blob{Digest: digest.FromString("of an interrupted push"), Size: 1})
		g.needed = []digest.Digest{image.Digest}
		if got := g.nodes[0].strandedWithout("n2", nil); !slices.Equal(got.Examples, g.needed) {
			t.Errorf("blobs stranded on the dead node = %+v, want only the image's blob", got)
		}
	})
}

// A blob with one of its two replicas on a leaving node is reported as stranded until another node has copied it.
// Otherwise a single failure after the departure could lose the blob.
func TestBlobOfALeavingNodeIsStrandedUntilItIsHandedOver(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 4, Config{Replication: replication(2, 0)}, 0)
		data := payload(10, "b")
		holders := place(digest.FromBytes(data), nodesWithIDs("n1", "n2", "n3", "n4"), 2)
		leaver := g.nodeByID(holders[0])
		b := leaver.push(data)
		g.nodeByID(holders[1]).waitForBlob(b)

		successor := leaver.layoutOf(slices.DeleteFunc(leaver.Nodes(), func(n model.Node) bool { return n.ID == leaver.id }))
		only := leaver.strandedWithout(leaver.id, nil).Blobs
		short := leaver.strandedWithout(leaver.id, successor).Blobs
		if only != 0 || short != 1 {
			t.Errorf("without the leaving node, %d blobs have no replica and %d have too few; want 0 and 1", only, short)
		}

		for _, x := range g.nodes {
			x.view.Store(&map[model.NodeID]model.Node{leaver.id: {Draining: true}})
		}
		err := leaver.Ensure(t.Context(), []model.Blob{b})
		g.link(model.Blob{Digest: digest.FromString("on its way between others"), Size: 1})
		if got := leaver.strandedWithout(leaver.id, successor); got.Blobs != 0 || err != nil {
			t.Errorf("stranded blobs after the handover = %+v (Ensure: %v), want none", got, err)
		}
	})
}

// A surplus replica doesn't excuse the departure of a blob's only holder, because its node may release it at any time.
func TestSurplusReplicaDoesNotExcuseADeparture(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{Replication: replication(1, 0)}, 0)
		holder, other := g.nodes[0], g.nodes[1]

		// The other node keeps its surplus replica until the holder promises to keep its own.
		holder.answerWith(func(w http.ResponseWriter, r *http.Request) bool {
			asksForPromise := r.URL.Path == "/blobs/keeps"
			if asksForPromise {
				http.Error(w, "not now", http.StatusServiceUnavailable)
			}
			return asksForPromise
		})

		b := other.push(g.payloadPlacedOn(10, holder.id))
		holder.waitForBlob(b)

		stranded := holder.strandedWithout(holder.id, nil).Blobs
		if !other.store.HasReplica(b.Digest, b.Size) {
			t.Fatal("the other node has released its surplus replica, want it kept during the check")
		}
		if stranded != 1 {
			t.Errorf("without its only holder, %d blobs are stranded, want 1 despite the surplus replica", stranded)
		}
	})
}

// A node whose disk is too full to apply the log needs its releases most, so a release doesn't catch up. Such a node
// can't know that the holder is being removed, and that the removal has counted its replica.
func TestLaggingNodeReleasesUnlessTheHolderIsDrained(t *testing.T) {
	for _, isDrained := range []bool{true, false} {
		bubble.Run(t, fmt.Sprint(isDrained), func(t *testing.T) {
			g := newTestCluster(t, 2, Config{Replication: replication(1, 0)}, 0)
			holder, other := g.nodes[0], g.nodes[1]

			var promises atomic.Bool
			holder.answerWith(func(w http.ResponseWriter, r *http.Request) bool {
				refuses := r.URL.Path == "/blobs/keeps" && !promises.Load()
				if refuses {
					http.Error(w, "not now", http.StatusServiceUnavailable)
				}
				return refuses
			})

			b := other.push(g.payloadPlacedOn(10, holder.id))
			holder.waitForBlob(b)

			if isDrained {
				holder.view.Store(&map[model.NodeID]model.Node{holder.id: {Draining: true}})
			}
			g.catchUp = func() error { return errors.New("the disk is full") }
			promises.Store(true)

			other.surplus.release(t.Context(), []model.Blob{b})
			if kept := other.holds(b); kept != isDrained {
				t.Errorf("the node keeps its replica: %t, want that only if the holder is drained: %t", kept, isDrained)
			}
		})
	}
}

// A push must succeed while one node is draining and another one is down.
func TestPushSucceedsWithADrainedAndADeadNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for size := 3; size <= 4; size++ {
			g := newTestCluster(t, size, Config{}, 0)
			for _, x := range g.nodes {
				x.view.Store(&map[model.NodeID]model.Node{"n3": {Draining: true}})
			}
			b := g.nodes[0].push(payload(100, "b"))
			g.nodes[1].down.Store(true)
			if err := g.nodes[0].Ensure(t.Context(), []model.Blob{b}); err != nil {
				t.Errorf("Ensure with %d nodes, one drained and one dead = %v, want success", size, err)
			}
		}
	})
}

// A push doesn't wait until a failed holder is marked as away. A substitute keeps a replica in the meantime.
func TestPushUsesASubstituteForADeadHolder(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 4, Config{Replication: replication(2, 0)},
			0)
		data := payload(10, "b")
		holders := place(digest.FromBytes(data), nodesWithIDs("n1", "n2", "n3", "n4"), 3)
		origin, dead, next := g.nodeByID(holders[0]), g.nodeByID(holders[1]), g.nodeByID(holders[2])

		dead.answerWith(func(_ http.ResponseWriter, r *http.Request) bool { // The node fails during the push.
			_, _ = io.Copy(io.Discard, r.Body) // else the server doesn't notice that the client is gone
			<-r.Context().Done()
			dead.down.Store(true)
			return true
		})

		b := origin.push(data)
		if err := origin.Ensure(t.Context(), []model.Blob{b}); err != nil || !next.holds(b) {
			t.Fatalf("Ensure with one of two holders down = %v, want success and a replica on the substitute", err)
		}

		time.Sleep(time.Second) // The canceled requests mark the node as down.
		dead.answer.Store(nil)
		dead.down.Store(false)
		dead.waitForBlob(b)
		wait.Until(t, 2*compareInterval, "the substitute releases its replica", func() error {
			if next.holds(b) {
				return errors.New("the substitute still has the blob")
			}
			return nil
		})
	})
}

// A push must store its replica on a substitute node if the intended node aborts all requests while gossip still
// considers it alive.
func TestPushUsesASubstituteForAnUnresponsiveHolder(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{Replication: replication(2, 0)}, 0)
		data := payload(10, "b")
		order := place(digest.FromBytes(data), nodesWithIDs("n1", "n2", "n3"), 0)
		origin, blocked, next := g.nodeByID(order[0]), g.nodeByID(order[1]), g.nodeByID(order[2])
		blocked.answerWith(func(http.ResponseWriter, *http.Request) bool { panic(http.ErrAbortHandler) })
		b := origin.push(data)
		if err := origin.Ensure(t.Context(), []model.Blob{b}); err != nil {
			t.Errorf("Ensure with an unresponsive holder = %v, want success through a substitute", err)
		}
		if !next.holds(b) {
			t.Error("the substitute node has no replica after Ensure, want one")
		}
	})
}

// A full disk must not block the pushes of the layers that are placed on its node. A substitute stores them instead,
// even if no push is waiting for the replica.
func TestPushUsesASubstituteForAHolderWithAFullDisk(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cfg := Config{Replication: replication(2, 0)}
		g := newTestCluster(t, 3, cfg, 0)
		full := &testNode{id: "full", cluster: g, reserve: math.MaxInt64 / 2}
		full.build(cfg)
		g.join(full)
		full.run()

		push := func(size int) model.Blob { // a layer that n1 and the full node should hold
			data := payload(size, "x")
			for i := 0; !slices.Equal(place(digest.FromBytes(data), full.Nodes(), 3), []model.NodeID{"n1", "full", "n2"}); i++ {
				data = payload(size, fmt.Sprint(i))
			}
			return g.nodes[0].push(data)
		}

		b := push(1000)
		if err := g.nodes[0].Ensure(t.Context(), []model.Blob{b}); err != nil || !g.nodes[1].holds(b) {
			t.Fatalf("Ensure with one of two holders full = %v, want success and a replica on the substitute", err)
		}

		g.nodes[1].waitForBlob(push(2000))
	})
}

func TestPlacementIsBalancedAndMovesOnlyARemovedNodesReplicas(t *testing.T) {
	nodes := nodesWithIDs("a", "b", "c", "d", "e")
	count := map[model.NodeID]int{}

	for i := range 2000 {
		d := digest.FromString(fmt.Sprint(i))
		before := place(d, nodes, 2)
		for _, id := range before {
			count[id]++
		}

		after := place(d, nodes[:4], 2)
		for _, id := range before {
			if id != "e" && !slices.Contains(after, id) {
				t.Fatalf("blob %s moved off node %s, although only node e was removed", d, id)
			}
		}
	}

	for id, n := range count {
		if n < 600 || n > 1000 {
			t.Errorf("%s holds %d of 4000 replicas, want 600 to 1000", id, n)
		}
	}
}

// BenchmarkFanout copies 1 GiB from one node to all of n nodes over links of 64 MiB/s, and reports the time as a
// multiple of one transfer.
func BenchmarkFanout(b *testing.B) {
	const size, speed = 1 << 30, 64 << 20
	for _, n := range []int{3, 5} {
		b.Run(fmt.Sprintf("%d-nodes", n), func(b *testing.B) {
			var took time.Duration
			for i := 0; b.Loop(); i++ {
				g := newTestCluster(b, n, Config{}, speed)
				data := payload(size, fmt.Sprintf("fan %d ", i))
				blob := g.nodes[0].push(data)

				began := time.Now()
				for _, x := range g.nodes {
					x.waitForBlobWithin(5*time.Minute, blob)
				}
				took += time.Since(began)
			}

			one := time.Duration(float64(size) / float64(speed) * float64(time.Second))
			b.ReportMetric(float64(took)/float64(b.N)/float64(one), "x-of-one-transfer")
		})
	}
}

// Setting the clock back must not extend the time for which a cached report of full disks is used.
func TestFullDisksArePolledAgainAfterAClockJump(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newTestCluster(t, 3, Config{}, 0).nodes[0]
		s.full.all.Store(model.NodeID("n2"), true)
		s.full.all.Store(model.NodeID("n3"), true)
		s.full.asked.Store(time.Now().Add(time.Hour).UnixNano())
		if err := s.EnsureSpace(t.Context(), 1); err != nil {
			t.Errorf("EnsureSpace when no disk is full any more = %v, want nil", err)
		}
	})
}

// A burst of manifests causes a new poll of the other nodes' disks, even if the last one was a moment ago.
func TestFullDisksArePolledAgainAfterManyBytes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 3, Config{}, 0)
		s := c.nodes[0]
		if err := s.EnsureSpace(t.Context(), fullBytes); err != nil {
			t.Fatal(err)
		}

		for _, n := range c.nodes[1:] {
			n.answerWith(reportFullDisk)
		}

		if err := s.EnsureSpace(t.Context(), fullBytes-1); err != nil {
			t.Errorf("EnsureSpace below the byte threshold for a new poll = %v, want nil from the cached result", err)
		}
		if err := s.EnsureSpace(t.Context(), 1); !errors.Is(err, ErrNodesFull) {
			t.Errorf("EnsureSpace with two of three disks full = %v, want ErrNodesFull", err)
		}
	})
}

// reportFullDisk responds to a poll as a node with a full disk does. It returns false for other requests.
func reportFullDisk(w http.ResponseWriter, r *http.Request) bool {
	if r.URL.Path != "/blobs/space" {
		return false
	}

	_, _ = io.WriteString(w, fullResponse)
	return true
}

// A canceled request must not make full disks look free to later requests.
func TestCanceledRequestDoesNotHideFullDisks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 3, Config{}, 0)
		for _, n := range c.nodes[1:] {
			n.answerWith(reportFullDisk)
		}
		gone, hangUp := context.WithCancel(t.Context())
		hangUp()
		_ = c.nodes[0].EnsureSpace(gone, 1)
		if err := c.nodes[0].EnsureSpace(t.Context(), 1); !errors.Is(err, ErrNodesFull) {
			t.Errorf("EnsureSpace with two of three disks full = %v, want ErrNodesFull", err)
		}
	})
}

// Pushes work if one of three nodes is down or full. If one is down and another is full, they can't get enough
// replicas, and CheckPush must report that.
func TestCheckPushFailsWithTooFewUsableNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		full := &testNode{id: "full", cluster: g, reserve: math.MaxInt64 / 2}
		full.build(Config{})
		g.join(full)
		full.run()

		check := func(when string, works bool) {
			t.Helper()

			wait.Until(t, 30*time.Second, when, func() error {
				g.nodes[0].full.asked.Store(0) // Force a new poll of the other nodes' disks.
				if err := g.nodes[0].CheckPush(t.Context()); (err == nil) != works {
					return fmt.Errorf("CheckPush = %v, want success: %v", err, works)
				}
				return nil
			})
		}

		check("one disk is full", true)

		g.nodes[1].down.Store(true)
		check("another node is down too", false)

		g.nodes[1].down.Store(false)
		full.down.Store(true)
		check("only one node is down", true)
	})
}

// The old blobs that a new node lacks count as overdue at once, unlike those of a recent push, so that the cluster
// isn't reported as healthy.
func TestNewNodeReportsMissingOldBlobsAsOverdue(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, Config{}, 0)
		g.nodes[0].push(payload(1000, "old"))
		g.nodes[0].answerWith(func(w http.ResponseWriter, _ *http.Request) bool {
			http.Error(w, "not now", http.StatusServiceUnavailable)
			return true
		})

		x := &testNode{id: "n2", cluster: g}
		x.build(Config{})
		g.join(x)
		x.run()

		wait.Until(t, 30*time.Second, "the new node reports an overdue blob", func() error {
			if s := x.Stats(); s.Missing != 1 || s.OldestMissing < 20*time.Second {
				return fmt.Errorf("statistics = %+v, want 1 blob missing for at least 20s", s)
			}
			return nil
		})
	})
}

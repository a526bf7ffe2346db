package blobsync

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// netBytesReceived returns the bytes that the nodes have downloaded minus the bytes that they have served. For the
// nodes of one zone that serve only each other, this is the traffic that has entered the zone.
func netBytesReceived(nodes []*testNode) (bytes int64) {
	for _, x := range nodes {
		bytes += x.Stats().FetchedBytes - x.Stats().ServedBytes
	}
	return bytes
}

// readAtOnce reads a blob through all given nodes concurrently.
func readAtOnce(t *testing.T, nodes []*testNode, b model.Blob) {
	var clients sync.WaitGroup
	for _, x := range nodes {
		clients.Go(func() {
			if got, err := x.read(b); err != nil || int64(len(got)) != b.Size {
				t.Errorf("read through %s = %d bytes, %v; want %d", x.id, len(got), err, b.Size)
			}
		})
	}
	clients.Wait()
}

// nodesHolding returns the nodes with a copy of a blob.
func (g *testCluster) nodesHolding(b model.Blob) (ids []model.NodeID) {
	for _, x := range g.members() {
		if x.holds(b) {
			ids = append(ids, x.id)
		}
	}
	return ids
}

func TestPushWaitsForAnotherZone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newZones(t, Config{Replication: replication(3, 0)}, 0, "a", "a", "b", "b", "b")
		for _, x := range g.nodes[2:] {
			x.down.Store(true)
		}
		b := g.nodes[0].push(payload(1000, "zones"))
		if _, short := errors.AsType[*TooFewReplicasError](g.nodes[0].Ensure(t.Context(), []model.Blob{b})); !short {
			t.Error("Ensure with only the minority zone up didn't return a TooFewReplicasError")
		}
		g.nodes[4].down.Store(false)
		if err := g.nodes[0].Ensure(t.Context(), []model.Blob{b}); err != nil || !g.nodes[4].holds(b) {
			t.Errorf("Ensure with a second zone up = %v, want success and a replica in that zone", err)
		}
	})
}

// A new blob must be transferred into another zone only once. The links are so slow that, without zones, the waiting
// nodes would also download from the origin.
func TestNewBlobEntersAZoneOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newZones(t, Config{}, 256<<10, "a", "b", "a", "b", "a", "b")
		far := []*testNode{g.nodes[1], g.nodes[3], g.nodes[5]}
		b := g.nodes[0].push(payload(4<<20, "once"))
		for _, x := range g.nodes {
			x.waitForBlobWithin(time.Minute, b)
		}
		if got := netBytesReceived(far); got > b.Size+b.Size/10 {
			t.Errorf("%d bytes have entered the zone for a blob of %d, want about one transfer", got, b.Size)
		}
	})
}

func TestReadsEnterAZoneOnce(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := newZones(t, Config{Replication: replication(3, 0)}, 1<<20,
			"a", "b", "c", "cache", "cache", "cache", "cache", "cache")
		branch := g.nodes[3:]
		b := g.nodes[0].push(payload(3<<20, "branch"))
		time.Sleep(time.Minute)
		readAtOnce(t, branch[:4], b)
		time.Sleep(2 * referralTime)
		readAtOnce(t, branch, b)
		if got := netBytesReceived(branch); got != b.Size {
			t.Errorf("%d bytes have entered the zone for a blob of %d, want exactly one transfer", got, b.Size)
		}
		if got := g.nodesHolding(b); len(got) != 3 {
			t.Errorf("nodes with a replica = %v, want 3", got)
		}
	})
}

func TestHotBlobSpreadsAsATree(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 25, Config{Replication: replication(3, 0)}, 0)
		b := g.nodes[0].push(payload(100_000, "hot"))
		time.Sleep(time.Minute)

		readAtOnce(t, g.nodes, b)
		before := make([]int64, len(g.nodes))
		for i, x := range g.nodes {
			if before[i] = x.Stats().ServedBytes; before[i] > 4*b.Size {
				t.Errorf("%s has sent the blob %d times, want at most 4", x.id, before[i]/b.Size)
			}
		}

		time.Sleep(2 * compareAllIntervals * compareInterval)
		readAtOnce(t, g.nodes, b)
		for i, x := range g.nodes {
			if x.Stats().ServedBytes > before[i] {
				t.Errorf("%s has sent the blob again, want every node to read it locally", x.id)
			}
		}
	})
}

func TestReadSucceedsWhenTheReferredNodeFails(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newZones(t, Config{}, 0, "a", "cache", "cache")
		b := g.nodes[0].push(payload(1000, "gone"))
		readAtOnce(t, g.nodes[1:2], b)
		g.nodes[1].answerWith(func(http.ResponseWriter, *http.Request) bool { panic(http.ErrAbortHandler) })
		readAtOnce(t, g.nodes[2:], b)
	})
}

func TestCachedBlobIsNotAReplicaUntilItIsKept(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newZones(t, Config{Replication: replication(2, 0)}, 0, "a", "b", "c", "cache")
		origin, other, substitute, cache := g.nodes[0], g.nodes[1], g.nodes[2], g.nodes[3]
		b := origin.push(g.payloadPlacedOn(1000, "n1", "n2"))
		other.waitForBlob(b)

		readAtOnce(t, g.nodes, b)
		if s := cache.Stats(); s.Blobs != 0 || s.CacheBytes != b.Size || len(g.nodesHolding(b)) != 2 {
			t.Fatalf("nodes with a replica = %v, cache node = %+v; want 2 replicas, and the blob only cached there",
				g.nodesHolding(b), s)
		}

		other.down.Store(true)
		substitute.down.Store(true)
		if err := origin.Ensure(t.Context(), []model.Blob{b}); err == nil {
			t.Error("Ensure counted a cached blob as a replica")
		}

		substitute.down.Store(false)
		if err := origin.Ensure(t.Context(), []model.Blob{b}); err != nil || !substitute.holds(b) {
			t.Errorf("Ensure = %v, want success and the substitute's cached file kept as a replica", err)
		}
		if got := substitute.Stats().FetchedBytes; got != b.Size {
			t.Errorf("the substitute has fetched %d bytes, want %d", got, b.Size)
		}
	})
}

func TestUploadToACacheStaysUntilItsHoldersHaveIt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newZones(t, Config{}, 0, "a", "cache")
		holder, cache := g.nodes[0], g.nodes[1]
		cache.down.Store(true)
		b := cache.push(payload(1000, "upload"))
		if time.Sleep(30 * time.Second); !cache.holds(b) {
			t.Fatal("the cache node released the only replica")
		}
		cache.down.Store(false)
		if time.Sleep(5 * time.Minute); cache.holds(b) || !holder.holds(b) || cache.Stats().Surplus != 0 {
			t.Errorf("nodes with a replica = %v, want only n1 and no surplus on the cache node", g.nodesHolding(b))
		}
	})
}

func TestPushIsRefusedIfAllNodesAreCaches(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		err := newZones(t, Config{Replication: replication(3, 0)}, 0, "a", "b", "cache").nodes[0].EnsureSpace(t.Context(), 0)
		if err != nil {
			t.Errorf("EnsureSpace with two nodes that store blobs = %v, want nil", err)
		}

		err = newZones(t, Config{Replication: replication(3, 0)}, 0, "cache", "cache").nodes[0].EnsureSpace(t.Context(), 0)
		if few, ok := errors.AsType[*FewHoldersError](err); !ok || *few != (FewHoldersError{Nodes: 0, Replicas: 3}) {
			t.Errorf("EnsureSpace with only cache nodes = %v, want a FewHoldersError with 0 nodes and 3 replicas", err)
		}
	})
}

// If a node that should store a blob has a full disk, another node in its zone stores the replica. The uploading node
// n4 then releases its own replica, although the full node never gets one.
func TestNodeInTheSameZoneSubstitutesForAFullHolder(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cfg := Config{Replication: replication(3, 0)}
		g := newZones(t, cfg, 0, "a", "b", "c", "a")
		full := &testNode{id: "full", zone: "c", cluster: g, reserve: math.MaxInt64 / 2}
		full.build(cfg)
		g.join(full)
		full.run()
		b := g.nodes[3].push(g.payloadPlacedOn(1000, "n1", "full", "n2"))
		time.Sleep(time.Minute)
		if got, s := g.nodesHolding(b), full.Stats(); fmt.Sprint(got) != "[n1 n2 n3]" || s.Missing != 0 || s.Displaced != 1 {
			t.Errorf("nodes with a replica = %v, full node = %+v; want [n1 n2 n3], 0 missing and 1 displaced", got, s)
		}
		g.nodes[2].down.Store(true)
		if time.Sleep(displacedPause + time.Minute); !g.nodes[3].holds(b) {
			t.Error("n4 has no replica after the substitute n3 went down, want n4 to replace it")
		}
	})
}

// For a large blob, the uploading node's own copy counts toward the write quorum. The push therefore needs only one
// responsive peer, and doesn't wait for the two that hang.
func TestOriginOfALargeBlobCountsTowardTheQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 4, Config{Replication: replication(3, 0)}, 0)
		for _, x := range g.nodes[2:] {
			x.answerWith(func(_ http.ResponseWriter, r *http.Request) bool {
				_, _ = io.Copy(io.Discard, r.Body)
				<-r.Context().Done()
				return true
			})
		}
		b, began := g.nodes[0].push(g.payloadPlacedOn(largeBlob, "n2", "n3", "n4")), time.Now()
		if err := g.nodes[0].Ensure(t.Context(), []model.Blob{b}); err != nil || time.Since(began) > 2*lostCheckDelay {
			t.Errorf("Ensure = %v after %v, want success within %v", err, time.Since(began), 2*lostCheckDelay)
		}
	})
}

func TestRangeIsOneRequestToAHolderOfTheZone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newZones(t, Config{Replication: replication(2, 0)}, 0, "a", "b", "a", "b", "b")
		data := g.payloadPlacedOn(2<<20, "n1", "n2")
		b := g.nodes[0].push(data)
		g.nodes[1].waitForBlob(b)

		var requests [5]atomic.Int64
		for i, x := range g.nodes {
			x.answerWith(func(http.ResponseWriter, *http.Request) bool { return requests[i].Add(1) < 0 })
		}

		r, err := g.nodes[3].Open(t.Context(), b, WantRange(b, Range{1, b.Size - 1}))
		if err != nil {
			t.Fatal(err)
		}

		var got bytes.Buffer
		_, err = r.Send(&got, b.Size-2)
		if errors.Join(err, r.Close()) != nil || !bytes.Equal(got.Bytes(), data[1:b.Size-1]) {
			t.Errorf("range read = %d bytes, %v; want the requested range", got.Len(), err)
		}

		for i, want := range []int64{0, 2, 0, 0, 0} { // One request locates the blob, and one reads it.
			if n := requests[i].Load(); n != want {
				t.Errorf("%s received %d requests, want %d", g.nodes[i].id, n, want)
			}
		}
		if n := g.nodes[3].fetches.streams.Load(); n != 0 {
			t.Errorf("%d streams stay open, want 0", n)
		}
	})
}

func TestRangeReadMakesACacheNodeCacheTheWholeBlob(t *testing.T) {
	for name, c := range map[string]struct{ from, n, twice int64 }{
		"the rest": {1000, 1<<20 - 1000, 0}, "a piece": {1000, 500, 500},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			g := newZones(t, Config{}, 512<<10, "a", "cache")
			data, cache := payload(1<<20, "range"), g.nodes[1]
			g.nodes[0].sent.AllowN(time.Now(), 1<<20) // Use up the rate limiter's burst.
			b := g.nodes[0].push(data)

			r, err := cache.Open(t.Context(), b, WantRange(b, Range{c.from, c.from + c.n}))
			if err != nil {
				t.Fatal(err)
			}

			var got bytes.Buffer
			_, err = r.Send(&got, c.n)
			if errors.Join(err, r.Close()) != nil || !bytes.Equal(got.Bytes(), data[c.from:][:c.n]) {
				t.Errorf("range read = %d bytes, %v; want the requested range", got.Len(), err)
			}

			time.Sleep(time.Minute)
			if s := cache.Stats(); s.CacheBytes != b.Size || s.FetchedBytes != b.Size+c.twice {
				t.Errorf("statistics of the cache node = %+v, want %d bytes cached and %d fetched", s, b.Size, b.Size+c.twice)
			}
		})
	}
}

// A push must succeed with two of four nodes down, by using a substitute for an unavailable holder. With three nodes
// down, it must fail.
func TestPushSucceedsWithHalfOfTheNodesDown(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 4, Config{Replication: replication(3, 0)}, 0)
		b := g.nodes[0].push(g.payloadPlacedOn(1000, "n2", "n3", "n4"))
		for _, x := range g.nodes[1:] {
			x.down.Store(true)
		}
		var short *TooFewReplicasError
		if err := g.nodes[0].Ensure(t.Context(), []model.Blob{b}); !errors.As(err, &short) || short.Need != 2 {
			t.Errorf("Ensure with one node up = %v, want a TooFewReplicasError that needs 2 replicas", err)
		}
		g.nodes[1].down.Store(false)
		if err := g.nodes[0].Ensure(t.Context(), []model.Blob{b}); err != nil {
			t.Errorf("Ensure with a holder and a substitute up = %v, want success", err)
		}
	})
}

func TestPushReportsFullDisks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, Config{}, 0)
		full := &testNode{id: "full", cluster: g, reserve: math.MaxInt64 / 2}
		full.build(Config{})
		g.join(full)
		full.run()
		b := g.nodes[0].push([]byte("x"))
		if err := g.nodes[0].Ensure(t.Context(), []model.Blob{b}); !errors.Is(err, ErrNodesFull) {
			t.Errorf("Ensure with a full holder = %v, want ErrNodesFull", err)
		}
	})
}

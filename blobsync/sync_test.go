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
				x.arrives(b)
			}
		}
		for _, x := range g.nodes {
			if f := x.Stats(); f.Blobs != 4 {
				t.Errorf("%s: %+v", x.id, f)
			}
		}
	})
}

func TestReadThroughWhileItComes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 20<<20)
		data := payload(4<<20, "through")
		b := g.nodes[0].push(data)
		var readers sync.WaitGroup
		for range 5 {
			readers.Go(func() {
				if got, err := g.nodes[1].read(b); err != nil || !bytes.Equal(got, data) {
					t.Errorf("%d bytes, %v", len(got), err)
				}
			})
		}
		readers.Wait()
		if n := g.nodes[1].Stats().FetchedBytes; n != int64(len(data)) {
			t.Errorf("five readers and the feed fetched %d bytes, not %d", n, len(data))
		}
	})
}

func TestBrokenTransferGoesOnElsewhere(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{}, 0)
		data := payload(2<<20, "broken")
		b := g.nodes[0].push(data)
		g.nodes[1].arrives(b)
		g.nodes[2].arrives(b)
		late := &testNode{id: "late", cluster: g}
		g.nodes[0].breaks.Store(600 << 10)
		g.nodes[1].breaks.Store(600 << 10)
		late.build(Config{})
		g.join(late)
		late.run()
		late.arrives(b)
		if n := late.Stats().FetchedBytes; n > int64(len(data)) {
			t.Errorf("%d bytes were fetched for %d", n, len(data))
		}
	})
}

func TestWrongBytesAreNoBlob(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		g.nodes[0].corrupts.Store(true)
		data := payload(1<<20, "true")
		b := g.nodes[0].push(data)
		if got, err := g.nodes[1].read(b); err == nil || bytes.Equal(got, data) || len(got) == len(data) {
			t.Errorf("a whole body of %d bytes came, err %v", len(got), err)
		}
		if g.nodes[1].holds(b) {
			t.Error("wrong bytes became a blob")
		}
		g.nodes[0].corrupts.Store(false)
		g.nodes[1].arrives(b)
	})
}

// The disk damages a verified blob, also while a client reads it. The client gets the rest from a peer.
func TestDamageIsRepairedFromAPeer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		data := payload(1000, "heal")
		b := g.nodes[0].push(data)
		x := g.nodes[1]
		x.arrives(b)

		for _, before := range []int{0, 600} {
			r, err := x.Open(t.Context(), b, false)
			if err != nil {
				t.Fatal(err)
			}

			got := make([]byte, b.Size)
			if _, err := io.ReadFull(r, got[:before]); err != nil {
				t.Fatal(err)
			}

			x.damage(b)
			if _, err := io.ReadFull(r, got[before:]); err != nil || !bytes.Equal(got, data) {
				t.Errorf("damaged after %d bytes: other bytes, %v", before, err)
			}
			if err := r.Close(); err != nil {
				t.Error(err)
			}

			x.arrives(b)
		}
	})
}

func TestNoHolder(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{}, 0)
		b := model.Blob{Digest: digest.FromString("nowhere"), Size: 7, Origin: "n1"}
		if _, err := g.nodes[1].Open(context.Background(), b, false); !errors.Is(err, ErrNoHolder) {
			t.Error(err)
		}
		if g.nodes[1].Reachable(context.Background(), b) {
			t.Error("it is reachable")
		}
	})
}

func TestOriginReleasesSurplusBlobs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 4, Config{Replication: replication(2, 0)}, 0)
		for i := range 6 {
			b := g.nodes[0].push(payload(1000, fmt.Sprint(i)))
			holders := place(b.Digest, named("n1", "n2", "n3", "n4"), 2)
			for _, x := range g.nodes {
				if slices.Contains(holders, x.id) {
					x.arrives(b)
				}
			}

			wait.Until(t, 2*compareInterval, "the origin releases the blob", func() error {
				if !slices.Contains(holders, "n1") && g.nodes[0].holds(b) {
					return errors.New("it has the blob")
				}
				return nil
			})

			for _, x := range g.nodes {
				if data, err := x.read(b); err != nil || len(data) != 1000 {
					t.Errorf("%s reads %d bytes, %v", x.id, len(data), err)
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
		g.nodes[1].arrives(before)
		if newcomer.holds(before) {
			t.Fatal("a node outside the cluster downloaded a blob")
		}
		g.join(newcomer)
		after := g.nodes[0].push(payload(1000, "after"))
		newcomer.arrives(after)
		newcomer.arrives(before)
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

func TestStranded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		shared := g.nodes[0].push(payload(10, "s"))
		g.nodes[1].arrives(shared)

		g.nodes[1].down.Store(true)
		alone := g.nodes[0].push(payload(10, "a"))
		g.nodes[1].down.Store(false)
		if g.nodes[1].holds(alone) {
			g.nodes[1].arrives(alone)
		}

		g.link(model.Blob{Digest: digest.FromString("lost on all nodes"), Size: 1})
		if got := g.nodes[1].strandedWithout("n2", nil); got.Blobs != 0 {
			t.Errorf("n2 alone holds %+v", got)
		}

		g.nodes[1].down.Store(true)
		if got := g.nodes[0].strandedWithout("n1", nil); got.Blobs != 2 {
			t.Errorf("with n2 down n1 alone holds %+v", got)
		}
	})
}

// A dead node can be removed although it took layers of an interrupted push with it, but not with layers of an image.
func TestStrandedOnADeadNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		g.nodes[1].down.Store(true)
		image := g.link(model.Blob{Digest: digest.FromString("of an image"), Size: 1})
		g.link(model.Blob{Digest: digest.FromString("of an interrupted push"), Size: 1})
		g.needed = []digest.Digest{image.Digest}
		if got := g.nodes[0].strandedWithout("n2", nil); !slices.Equal(got.Examples, g.needed) {
			t.Errorf("the dead node alone has %+v", got)
		}
	})
}

// A node that leaves must not take one of two copies with it: the other one could be lost before it is copied.
func TestStrandedByLeaving(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 4, Config{Replication: replication(2, 0)}, 0)
		data := payload(10, "b")
		holders := place(digest.FromBytes(data), named("n1", "n2", "n3", "n4"), 2)
		leaver := g.named(holders[0])
		b := leaver.push(data)
		g.named(holders[1]).arrives(b)

		successor := leaver.layoutOf(slices.DeleteFunc(leaver.Nodes(), func(n model.Node) bool { return n.ID == leaver.id }))
		only := leaver.strandedWithout(leaver.id, nil).Blobs
		short := leaver.strandedWithout(leaver.id, successor).Blobs
		if only != 0 || short != 1 {
			t.Errorf("a blob has one other copy: %d have none, %d too few", only, short)
		}

		for _, x := range g.nodes {
			x.view.Store(&map[model.NodeID]model.Node{leaver.id: {Draining: true}})
		}
		err := leaver.Ensure(t.Context(), []model.Blob{b})
		g.link(model.Blob{Digest: digest.FromString("on its way between others"), Size: 1})
		if got := leaver.strandedWithout(leaver.id, successor); got.Blobs != 0 || err != nil {
			t.Errorf("with two other copies, %+v have too few; %v", got, err)
		}
	})
}

// With one node drained, another one may still fail.
func TestPushWithADrainedAndADeadNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for size := 3; size <= 4; size++ {
			g := newTestCluster(t, size, Config{}, 0)
			for _, x := range g.nodes {
				x.view.Store(&map[model.NodeID]model.Node{"n3": {Draining: true}})
			}
			b := g.nodes[0].push(payload(100, "b"))
			g.nodes[1].down.Store(true)
			if err := g.nodes[0].Ensure(t.Context(), []model.Blob{b}); err != nil {
				t.Errorf("%d nodes: %v", size, err)
			}
		}
	})
}

// A push must not wait until a node that fails counts as away. Another node keeps a copy meanwhile.
func TestPushWithADeadHolder(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 4, Config{Replication: replication(2, 0)},
			0)
		data := payload(10, "b")
		holders := place(digest.FromBytes(data), named("n1", "n2", "n3", "n4"), 3)
		origin, dead, next := g.named(holders[0]), g.named(holders[1]), g.named(holders[2])

		dead.answerWith(func(_ http.ResponseWriter, r *http.Request) bool { // it fails during the push
			_, _ = io.Copy(io.Discard, r.Body) // else the server doesn't notice that the client is gone
			<-r.Context().Done()
			dead.down.Store(true)
			return true
		})

		b := origin.push(data)
		if err := origin.Ensure(t.Context(), []model.Blob{b}); err != nil || !next.holds(b) {
			t.Fatalf("with one of two holders down: %v", err)
		}

		time.Sleep(time.Second) // The canceled requests mark the node as down.
		dead.answer.Store(nil)
		dead.down.Store(false)
		dead.arrives(b)
		wait.Until(t, 2*compareInterval, "only the holders keep it", func() error {
			if next.holds(b) {
				return errors.New("it is still there")
			}
			return nil
		})
	})
}

// A holder stops answering after this node last asked for its disk space, and gossip still calls it alive.
func TestPushWithAHolderThatStopsAnswering(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 3, Config{Replication: replication(2, 0)}, 0)
		data := payload(10, "b")
		order := place(digest.FromBytes(data), named("n1", "n2", "n3"), 0)
		origin, blocked, next := g.named(order[0]), g.named(order[1]), g.named(order[2])
		blocked.answerWith(func(http.ResponseWriter, *http.Request) bool { panic(http.ErrAbortHandler) })
		b := origin.push(data)
		if err := origin.Ensure(t.Context(), []model.Blob{b}); err != nil {
			t.Errorf("a substitute is not enough: %v", err)
		}
		if !next.holds(b) {
			t.Error("the substitute has no copy")
		}
	})
}

// One full disk must not stop the pushes of all layers that its node should hold. Another node keeps a copy meanwhile,
// also of a layer that has lost its other copy.
func TestPushWithAFullHolder(t *testing.T) {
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
			t.Fatalf("with one of two holders full: %v", err)
		}

		g.nodes[1].arrives(push(2000))
	})
}

func TestPlaceMovesOnlyWhatMustMove(t *testing.T) {
	nodes := named("a", "b", "c", "d", "e")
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
				t.Fatalf("%s moved off %s because e went", d, id)
			}
		}
	}

	for id, n := range count {
		if n < 600 || n > 1000 {
			t.Errorf("%s holds %d of 4000", id, n)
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
					x.arrivesWithin(5*time.Minute, blob)
				}
				took += time.Since(began)
			}

			one := time.Duration(float64(size) / float64(speed) * float64(time.Second))
			b.ReportMetric(float64(took)/float64(b.N)/float64(one), "x-of-one-transfer")
		})
	}
}

// A clock that is set back must not keep an old answer about full disks for as long.
func TestFullNodesWithAWrongClock(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newTestCluster(t, 3, Config{}, 0).nodes[0]
		s.full.all.Store(model.NodeID("n2"), true)
		s.full.all.Store(model.NodeID("n3"), true)
		s.full.asked.Store(time.Now().Add(time.Hour).UnixNano())
		if err := s.EnsureSpace(t.Context(), 1); err != nil {
			t.Errorf("no disk is full any more: %v", err)
		}
	})
}

// A burst of manifests causes a new poll of the other nodes' disks, even if the last one was a moment ago.
func TestFullNodesAfterManyBytes(t *testing.T) {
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
			t.Errorf("the nodes were polled too early: %v", err)
		}
		if err := s.EnsureSpace(t.Context(), 1); !errors.Is(err, ErrNodesFull) {
			t.Errorf("two of three disks are full: %v", err)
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

// A client that hangs up doesn't make the other nodes' disks look free to the next ones.
func TestFullNodesOfAClientThatHangsUp(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 3, Config{}, 0)
		for _, n := range c.nodes[1:] {
			n.answerWith(reportFullDisk)
		}
		gone, hangUp := context.WithCancel(t.Context())
		hangUp()
		_ = c.nodes[0].EnsureSpace(gone, 1)
		if err := c.nodes[0].EnsureSpace(t.Context(), 1); !errors.Is(err, ErrNodesFull) {
			t.Errorf("two of three disks are full: %v", err)
		}
	})
}

// With one of three nodes down or with a full disk, pushes work. With one down and another full, they wait for copies
// in vain, and the node must say so.
func TestCheckPush(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 2, Config{}, 0)
		full := &testNode{id: "full", cluster: g, reserve: math.MaxInt64 / 2}
		full.build(Config{})
		g.join(full)
		full.run()

		check := func(when string, works bool) {
			t.Helper()

			wait.Until(t, 30*time.Second, when, func() error {
				g.nodes[0].full.asked.Store(0) // ask the others again
				if err := g.nodes[0].CheckPush(t.Context()); (err == nil) != works {
					return fmt.Errorf("pushes work: %v, CheckPush: %v", works, err)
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

// The blobs that a new node lacks aren't on their way as those of a push are. The cluster must not count as healthy.
func TestNewNodeLacksOldBlobs(t *testing.T) {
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

		wait.Until(t, 30*time.Second, "it lacks an old blob", func() error {
			if s := x.Stats(); s.Missing != 1 || s.OldestMissing < 20*time.Second {
				return fmt.Errorf("%+v", s)
			}
			return nil
		})
	})
}

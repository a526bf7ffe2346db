package blobsync

import (
	"flag"
	"fmt"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/blobsync/store"
	"pier/internal/model"
	"pier/test/kit/bubble"
)

func TestOnlyAChangedPlacementListsAllBlobs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := newZones(t, Config{}, 0, "a", "b", "c", "cache")
		x := g.nodes[0]
		x.push(payload(10, "blob"))
		time.Sleep(time.Second)
		before := g.fullListings.Load()

		x.view.Store(&map[model.NodeID]model.Node{"n2": {Epoch: 1}, "n4": {Epoch: 1}})
		time.Sleep(compareInterval)

		if n := g.fullListings.Load() - before; n != 0 {
			t.Errorf("restarts caused %d listings of all blobs, want 0", n)
		}
		if err := x.CheckCaughtUp(); err != nil {
			t.Error(err)
		}

		x.view.Store(&map[model.NodeID]model.Node{"n2": {Away: true}})
		time.Sleep(compareInterval)

		if n := g.fullListings.Load() - before; n != 1 {
			t.Errorf("a new placement caused %d listings of all blobs, want 1", n)
		}
	})
}

var simulatedBlobs = flag.Int("blobs", 100_000, "how many blobs the state of BenchmarkCompare has")

// simulation is a state with many blobs, and a cluster of 200 nodes in ten zones. It makes the blobs up when asked.
type simulation struct {
	Index
	Peers
	next int
}

func (s *simulation) Blobs(after digest.Digest, n int) ([]model.Blob, bool, error) {
	if after == "" {
		s.next = 0
	}
	page := make([]model.Blob, min(n, *simulatedBlobs-s.next))
	for i := range page {
		page[i] = model.Blob{Digest: digest.FromString(strconv.Itoa(s.next)), Size: 1 << 20, Origin: "0", Since: 1}
		s.next++
	}
	return page, s.next < *simulatedBlobs, nil
}

func (s *simulation) Uploads(uint64) ([]model.Blob, uint64, bool) { return nil, 1, true }

func (s *simulation) ID() model.NodeID { return "0" }

func (s *simulation) Nodes() []model.Node {
	nodes := make([]model.Node, 200)
	for i := range nodes {
		nodes[i] = model.Node{ID: model.NodeID(strconv.Itoa(i)), Zone: fmt.Sprint("zone", i%10), Capacity: 1 << 40}
	}
	return nodes
}

// BenchmarkCompare compares an empty disk with the state, so the node has to count its whole share as missing.
func BenchmarkCompare(b *testing.B) {
	st, err := store.Open(store.Config{Dir: b.TempDir()})
	if err != nil {
		b.Fatal(err)
	}

	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc) / 1e6
	}

	var s *Sync
	before, cluster := heap(), new(simulation)
	for b.Loop() {
		if s, err = New(Config{Replication: replication(3, 0)}, st, cluster, cluster); err != nil {
			b.Fatal(err)
		}
		s.comparer.readLayout()
		s.comparer.compareAll(b.Context())
	}

	b.ReportMetric(heap()-before, "MB-kept")
	b.ReportMetric(float64(s.Stats().Missing), "missing")
}

package placement

import (
	"slices"
	"testing"

	"pier/internal/model"
)

// allServing returns the health of a cluster in which every node works, apart from those that are down.
func allServing(l *Layout, down ...model.NodeID) map[model.NodeID]Health {
	health := make(map[model.NodeID]Health)
	for _, n := range l.Nodes() {
		if !slices.Contains(down, n.ID) {
			health[n.ID] = Health{Serves: true, Stores: true, Elects: true}
		}
	}
	return health
}

func on(nodes ...model.NodeID) Census { return Census{Groups: []Group{{Nodes: nodes}}} }

func TestBlobsNeedAllTheirReplicasAndTwoZones(t *testing.T) {
	l := New(inZones("aabb"), Settings{Replicas: 2})

	for _, test := range []struct {
		name   string
		census Census
		down   []model.NodeID
		want   bool
	}{
		{name: "every replica is in its place"},
		{name: "enough replicas in two zones", census: on("a0", "b2")},
		{name: "too few replicas", census: on("a0"), want: true},
		{name: "enough replicas in one zone", census: on("a0", "a1"), want: true},
		{name: "a blob that is still arriving", census: Census{Groups: []Group{{Nodes: nil, Arriving: true}}}},
		{name: "a node is down", down: []model.NodeID{"b3"}, want: true},
	} {
		if got := l.UnderReplicated(allServing(l, test.down...), test.census); got != test.want {
			t.Errorf("%s: UnderReplicated = %t, want %t", test.name, got, test.want)
		}
	}
}

func TestPullsTolerateOnlyWhatTheConfirmedReplicasAllow(t *testing.T) {
	l := New(inZones("abc"), Settings{})

	for _, test := range []struct {
		name   string
		census Census
		down   []model.NodeID
		want   int
	}{
		{name: "three replicas", want: 2},
		{name: "a node hasn't confirmed its replicas", census: Census{Unconfirmed: []model.NodeID{"a0"}}, want: 1},
		{name: "a blob has two replicas", census: on("a0", "b1"), want: 1},
		{name: "a blob's only replica is down", census: on("a0"), down: []model.NodeID{"a0"}, want: -1},
	} {
		if got := l.Tolerance(allServing(l, test.down...), test.census).Pulls; got != test.want {
			t.Errorf("%s: pulls tolerate %d failures, want %d", test.name, got, test.want)
		}
	}
}

func TestCacheNodesDoNotCountAsStorage(t *testing.T) {
	nodes := inZones("abc")
	nodes[2].Capacity = 0

	for replicas, want := range map[int]int{0: 0, 2: 0, 3: 1, 5: 3} {
		if got := New(nodes, Settings{Replicas: replicas}).MissingNodes(); got != want {
			t.Errorf("two storage nodes and a cache lack %d nodes for %d replicas, want %d", got, replicas, want)
		}
	}

	for id, want := range map[model.NodeID]bool{"a0": false, "c2": true, "stranger": false} {
		if got := New(nodes, Settings{}).IsCache(id); got != want {
			t.Errorf("IsCache(%s) = %t, want %t", id, got, want)
		}
	}
}

func TestStrandedCountsAllBlobsAndNamesThree(t *testing.T) {
	var stranded Stranded
	for i := range 5 {
		stranded.Add(model.Blob{Digest: nthDigest(i), Size: 10})
	}

	if stranded.Blobs != 5 || stranded.Bytes != 50 || len(stranded.Examples) != 3 {
		t.Errorf("five stranded blobs of ten bytes = %+v, want 5 blobs, 50 bytes and 3 examples", stranded)
	}
}

// All nodes must rank equal scores alike, or they would disagree about a blob's holders.
func TestTheLowerIDWinsATie(t *testing.T) {
	tied := func(id model.NodeID) scored {
		return scored{&node{ID: id}, score{weight: 1, minusLog: 1}}
	}

	if a, b := tied("a"), tied("b"); !a.beats(b) || b.beats(a) || a.beats(a) {
		t.Errorf("a beats b: %t, b beats a: %t, a beats itself: %t; want only the first", a.beats(b), b.beats(a), a.beats(a))
	}
}

func TestClusterOfOnlyCacheNodesRefusesPushes(t *testing.T) {
	for capacity, want := range map[int64]bool{0: true, 1: false} {
		nodes := []model.Node{{ID: "a"}, {ID: "b", Capacity: capacity}}

		if got := New(nodes, Settings{}).RefusesPushes(); got != want {
			t.Errorf("a cache and a node with the capacity %d refuse pushes: %t, want %t", capacity, got, want)
		}
	}
}

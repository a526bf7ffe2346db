package placement

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

var update = flag.Bool("update", false, "rewrite the golden file; this moves the blobs of every cluster")

func nthDigest(i int) digest.Digest { return digest.FromString(strconv.Itoa(i)) }

// inZones returns voters of equal capacity that are up. A node is named after its zone and its index, such as a0.
func inZones(zones string) []model.Node {
	var nodes []model.Node
	for i, zone := range strings.Split(zones, "") {
		id := model.NodeID(zone + strconv.Itoa(i))
		nodes = append(nodes, model.Node{ID: id, Zone: zone, Capacity: 1 << 30, Up: true, Votes: true})
	}
	return nodes
}

// randomNode returns a node in one of four zones or in none. One in ten is a cache.
func randomNode(r *rand.Rand) model.Node {
	n := model.Node{ID: model.NodeID(fmt.Sprint(r.Uint64())), Capacity: 1 + r.Int64N(1<<r.IntN(50)), Up: true}
	n.Zone, n.Votes = []string{"", "a", "b", "c", "d"}[r.IntN(5)], r.IntN(3) > 0
	if r.IntN(10) == 0 {
		n.Capacity = 0
	}
	return n
}

// eachCluster calls fn with 1000 random clusters. The last node of each always has a nonzero storage capacity.
func eachCluster(fn func(r *rand.Rand, nodes []model.Node, s Settings)) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		nodes := make([]model.Node, 2+r.IntN(11))
		for i := range nodes {
			nodes[i] = randomNode(r)
		}
		nodes[len(nodes)-1].Capacity++
		fn(r, nodes, Settings{Replicas: r.IntN(6)})
	}
}

// countZones returns in how many zones the nodes are.
func countZones(l *Layout, nodes []model.NodeID) int {
	zones := make(map[string]bool)
	for _, id := range nodes {
		if zone := l.Node(id).Zone; zone != "" {
			zones[zone] = true
		} else {
			zones[string(id)] = true
		}
	}
	return len(zones)
}

func TestSharesFollowCapacities(t *testing.T) {
	const digests = 100_000
	for _, capacities := range [][]int64{{1, 1, 1}, {200, 200, 200, 900, 900, 900}, {1 << 50, 2 << 50, 9 << 50, 0}} {
		nodes, total := inZones("aabbcd"[:len(capacities)]), 0.0
		for i, c := range capacities {
			nodes[i].Capacity, total = c, total+float64(c)
		}
		l, held := New(nodes, Settings{Replicas: 1}), make(map[model.NodeID]float64)
		for i := range digests {
			held[l.Holders(nthDigest(i))[0]]++
		}
		for _, n := range nodes {
			if want := digests * float64(n.Capacity) / total; math.Abs(held[n.ID]-want) > 0.05*want {
				t.Errorf("%v: %s holds %v blobs, want %.0f", capacities, n.ID, held[n.ID], want)
			}
		}
	}
}

func TestHoldersAreInAsManyZonesAsPossible(t *testing.T) {
	eachCluster(func(r *rand.Rand, nodes []model.Node, s Settings) {
		l, d := New(nodes, s), nthDigest(r.Int())
		storing := slices.DeleteFunc(slices.Clone(nodes), func(n model.Node) bool { return n.Capacity == 0 })
		want := len(storing)
		if s.Replicas > 0 {
			want = min(want, s.Replicas)
		}

		holders := l.Holders(d)
		if len(holders) != want || countZones(l, holders) != min(want, countZones(l, l.Storing())) || !l.Durable(holders) {
			t.Fatalf("nodes %+v with %+v: holders = %v, want %d durable ones in as many zones as possible",
				nodes, s, holders, want)
		}
		for _, n := range nodes {
			if holds := slices.Contains(holders, n.ID); holds != l.Holds(n.ID, d) || holds && n.Capacity == 0 {
				t.Fatalf("node %+v with the holders %v: Holds disagrees with Holders, or a holder has no capacity", n, holders)
			}
		}

		r.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
		if again := New(nodes, s).Holders(d); !slices.Equal(holders, again) {
			t.Fatalf("shuffling the nodes changed the holders from %v to %v", holders, again)
		}
	})
}

func TestChangingANodeMovesOnlyItsOwnReplicas(t *testing.T) {
	eachCluster(func(r *rand.Rand, nodes []model.Node, s Settings) {
		changed, resized := nodes[0].ID, slices.Clone(nodes)
		resized[0].Capacity = randomNode(r).Capacity
		before := New(nodes, s)
		for _, after := range []*Layout{New(nodes[1:], s), New(resized, s)} { // Removing a node also covers adding one.
			for i := range 20 {
				old, now := before.Holders(nthDigest(i)), after.Holders(nthDigest(i))
				lost := slices.DeleteFunc(slices.Clone(old), func(id model.NodeID) bool { return slices.Contains(now, id) })
				got := slices.DeleteFunc(slices.Clone(now), func(id model.NodeID) bool { return slices.Contains(old, id) })
				if moves := slices.Concat(lost, got); len(lost) > 1 || len(got) > 1 ||
					len(moves) > 0 && !slices.Contains(moves, changed) {
					t.Fatalf("nodes %+v with %+v: changing %s moved the holders from %v to %v, want only that node's replica moved",
						nodes, s, changed, old, now)
				}
			}
		}
	})
}

func TestPlacementMatchesGoldenFile(t *testing.T) {
	const path = "testdata/holders.golden"
	nodes := inZones("aaabbcdd")
	nodes[6].Zone, nodes[7].Zone = "", ""
	for i := range nodes {
		nodes[i].Capacity = int64(1+i%3) << 38
	}

	var got strings.Builder
	l := New(nodes, Settings{})
	for i := range 100 {
		fmt.Fprintln(&got, nthDigest(i), l.Holders(nthDigest(i)))
	}
	for _, u := range []uint32{1, 3, 1<<16 + 1, 1<<31 - 1, 1<<31 + 1, 3<<30 + 1, math.MaxUint32} {
		fmt.Fprintln(&got, u, minusLog(u))
	}

	if *update {
		if err := os.WriteFile(path, []byte(got.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(path); err != nil || got.String() != string(want) {
		t.Errorf("placement differs from %s, so an upgrade would move blobs (%v):\n%s", path, err, &got)
	}
}

func TestMinusLogApproximatesTheNegativeLogarithm(t *testing.T) {
	for u := uint64(1); u < one; u += 1 + min(u, one-u)/100 {
		got, want := float64(minusLog(uint32(u))), -math.Log(float64(u)/one)*one
		if math.Abs(got-want) > 3+want/100_000 {
			t.Fatalf("minusLog(%d) = %v, want %v", u, got, want)
		}
	}
}

func TestDurableNeedsEnoughReplicasAndZones(t *testing.T) {
	witness := inZones("aabbc")
	witness[4].Capacity = 0
	alone := inZones("aabcd")
	alone[2].Capacity, alone[3].Capacity, alone[4].Capacity = 0, 0, 0
	away := inZones("abcde")
	away[3].Away, away[4].Draining = true, true

	// In these layouts, zone b is down, and its vote has moved to zone a.
	moved := inZones("aabc")
	moved[2].Up, moved[2].Votes = false, false
	movedWitness := slices.Clone(moved)
	movedWitness[3].Capacity = 0

	mainSite := inZones("aaabc")
	mainSite[3].Votes, mainSite[3].NonVoter = false, true
	mainSite[4].Votes, mainSite[4].NonVoter = false, true
	mainSiteAndCache := slices.Clone(mainSite)
	mainSiteAndCache[4].Capacity = 0
	idleCache := inZones("aaabc")
	idleCache[4].Capacity, idleCache[4].Votes = 0, false

	for name, c := range map[string]struct {
		nodes  []model.Node
		s      Settings
		copies []model.NodeID
		want   bool
	}{
		"two zones":                  {inZones("aabbcc"), Settings{Replicas: 3}, []model.NodeID{"a0", "b2"}, true},
		"one zone":                   {inZones("aabbcc"), Settings{Replicas: 3}, []model.NodeID{"a0", "a1"}, false},
		"one copy twice":             {inZones("abc"), Settings{}, []model.NodeID{"a0", "a0", "stranger"}, false},
		"the zone of the majority":   {inZones("aaabb"), Settings{Replicas: 3}, []model.NodeID{"a0", "a1"}, true},
		"the zone of half":           {inZones("aabb"), Settings{Replicas: 3}, []model.NodeID{"a0", "a1"}, true},
		"the zone of the minority":   {inZones("aaabb"), Settings{Replicas: 3}, []model.NodeID{"b3", "b4"}, false},
		"a write quorum of 1":        {inZones("aabbcc"), Settings{Replicas: 3, WriteQuorum: 1}, []model.NodeID{"a0"}, true},
		"a witness holds nothing":    {witness, Settings{Replicas: 3}, []model.NodeID{"a0", "c4"}, false},
		"a witness votes":            {witness, Settings{Replicas: 3}, []model.NodeID{"a0", "a1"}, false},
		"no other zone has capacity": {alone, Settings{}, []model.NodeID{"a0", "a1"}, true},
		"a vote has moved":           {moved, Settings{Replicas: 3}, []model.NodeID{"a0", "a1"}, false},
		"moved, with a second zone":  {moved, Settings{Replicas: 3}, []model.NodeID{"a0", "c3"}, true},
		"moved, with a quorum of 1":  {moved, Settings{WriteQuorum: 1}, []model.NodeID{"a0"}, true},
		"moved, with a witness":      {movedWitness, Settings{Replicas: 3}, []model.NodeID{"a0", "a1"}, false},
		"three zones, one votes":     {mainSite, Settings{Replicas: 3}, []model.NodeID{"a0", "a1"}, false},
		"two zones and a cache":      {mainSiteAndCache, Settings{Replicas: 3}, []model.NodeID{"a0", "a1"}, true},
		"a cache without a vote":     {idleCache, Settings{Replicas: 3}, []model.NodeID{"a0", "a1"}, true},
		"absent nodes count":         {away, Settings{}, []model.NodeID{"a0", "b1"}, false},
	} {
		if got := New(c.nodes, c.s).Durable(c.copies); got != c.want {
			t.Errorf("%s: Durable(%v) = %v, want %v", name, c.copies, got, c.want)
		}
	}
}

// If the live nodes, including draining ones, are enough to store a blob durably, Targets must return a durable set.
func TestTargetsAreDurableIfAnyNodesAre(t *testing.T) {
	eachCluster(func(r *rand.Rand, nodes []model.Node, s Settings) {
		var up []model.NodeID
		for i := range nodes {
			if nodes[i].Up, nodes[i].Draining = r.IntN(3) > 0, r.IntN(4) == 0; nodes[i].Up {
				up = append(up, nodes[i].ID)
			}
		}
		l := New(nodes, s)
		targets := l.Targets(nthDigest(0), func(n model.Node) bool { return n.Up })
		if l.Durable(targets) != l.Durable(up) {
			t.Fatalf("nodes %+v with %+v: targets = %v, want them durable exactly if the live nodes are", nodes, s, targets)
		}
	})
}

func TestChainEntersEachZoneOnce(t *testing.T) {
	eachCluster(func(r *rand.Rand, nodes []model.Node, s Settings) {
		l, b := New(nodes, s), model.Blob{Digest: nthDigest(r.Int()), Origin: nodes[0].ID}
		tailers := append([]model.NodeID{b.Origin}, l.Tailers(string(b.Digest), b.Origin)...)
		if !l.Durable(tailers) || len(tailers) > l.Quorum()+1 {
			t.Fatalf("nodes %+v with %+v: tailers = %v, want a durable set of at most the quorum plus one", nodes, s, tailers)
		}

		holders := ids(chain(l.find(b.Origin), l.holders(b.Digest)))
		for _, order := range [][]model.NodeID{holders, tailers} {
			entries := 1
			for i := range order[1:] {
				if !l.SameZone(order[i], order[i+1]) {
					entries++
				}
			}

			if order[0] != b.Origin || entries != countZones(l, order) {
				t.Fatalf("nodes %+v with %+v: chain = %v, want it to start at the origin and enter each zone once", nodes, s, order)
			}
		}
	})
}

func TestNoTwoNodesWaitForEachOther(t *testing.T) {
	eachCluster(func(r *rand.Rand, nodes []model.Node, s Settings) {
		l, b := New(nodes, s), model.Blob{Digest: nthDigest(r.Int()), Origin: nodes[0].ID}
		for _, n := range nodes {
			ahead, rest := l.Sources(n.ID, b)
			all := slices.Sorted(slices.Values(slices.Concat(ahead, rest, []model.NodeID{n.ID})))
			if len(all) != len(nodes) || len(slices.Compact(all)) != len(nodes) {
				t.Fatalf("sources of %s = %v and %v, want every other node exactly once", n.ID, ahead, rest)
			}
			for _, id := range ahead {
				if its, _ := l.Sources(id, b); slices.Contains(its, n.ID) {
					t.Fatalf("%s and %s each precede the other in the replication chain, want no cycle", n.ID, id)
				}
			}
		}
	})
}

func TestAbsentNodesGetBlobsOnlyIfTheOthersAreNoMajority(t *testing.T) {
	for away, want := range map[int]int{0: 5, 2: 3, 3: 5} {
		nodes := inZones("abcde")
		for i := range away {
			nodes[i].Away = true
		}

		if got := New(nodes, Settings{}).Active(); len(got) != want {
			t.Errorf("with %d of five nodes away, blobs are placed on %v, want %d nodes", away, got, want)
		}
	}
}

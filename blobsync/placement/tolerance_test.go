package placement

import (
	"fmt"
	"maps"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/model"
)

// smallLayout returns a random layout of up to six nodes. The nodes that store blobs have equal capacities, so that a
// few hundred blobs cover every possible set of holders.
func smallLayout(random *rand.Rand) *Layout {
	nodes := make([]model.Node, 1+random.IntN(6))
	for i := range nodes {
		nodes[i] = model.Node{
			ID: model.NodeID(fmt.Sprint(i)), Zone: []string{"", "a", "a", "b", "b", "c"}[random.IntN(6)],
			Capacity: min(1, random.Int64N(6)), Votes: i == 0 || random.IntN(4) > 0, Away: random.IntN(12) == 0,
		}
	}
	return New(nodes, Settings{Replicas: random.IntN(5), WriteQuorum: max(0, random.IntN(6)-3)})
}

// holderSets places 400 blobs, and returns each distinct set of nodes that was chosen to store one of them.
func holderSets(l *Layout) (sets [][]model.NodeID) {
	for i := range 400 {
		set := slices.Sorted(slices.Values(l.Holders(digest.Digest(fmt.Sprint(i)))))
		if !slices.ContainsFunc(sets, func(known []model.NodeID) bool { return slices.Equal(known, set) }) {
			sets = append(sets, set)
		}
	}
	return sets
}

// tryAllFailures computes by brute force how many node failures pushes and pulls tolerate. It tries every subset of the
// nodes, and always treats the nodes in the given zone as failed.
func tryAllFailures(l *Layout, sets [][]model.NodeID, health map[model.NodeID]Health, zone string) Tolerance {
	nodes := l.Nodes()
	out := Tolerance{len(nodes), len(nodes)}

	for failed := range uint(1) << len(nodes) {
		var serving, storing []model.NodeID
		lead := 0
		for i, n := range nodes {
			h := health[n.ID]
			if failed>>i&1 == 1 || n.Zone == zone {
				h = Health{}
			}

			if h.Serves {
				serving = append(serving, n.ID)
			}
			if h.Stores {
				storing = append(storing, n.ID)
			}
			if n.Votes && h.Elects {
				lead++
			} else if n.Votes {
				lead--
			}
		}

		if lead <= 0 || !l.Durable(storing) || l.WithCapacity() == 0 {
			out.Pushes = min(out.Pushes, bits.OnesCount(failed)-1)
		}
		for _, set := range sets {
			if !slices.ContainsFunc(set, func(id model.NodeID) bool { return slices.Contains(serving, id) }) {
				out.Pulls = min(out.Pulls, bits.OnesCount(failed)-1)
			}
		}
	}

	return out
}

func TestToleranceMatchesBruteForce(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 5))
	for range 600 {
		l := smallLayout(random)
		sets, health := holderSets(l), map[model.NodeID]Health{}
		for _, n := range l.Nodes() {
			if random.IntN(8) > 0 {
				health[n.ID] = Health{Serves: true, Stores: random.IntN(10) > 0, Elects: random.IntN(10) > 0}
			}
		}
		for _, zone := range []string{"none", "a"} {
			survivors := maps.Clone(health)
			maps.DeleteFunc(survivors, func(id model.NodeID, _ Health) bool { return l.Node(id).Zone == zone })

			got := l.Tolerance(survivors, Census{})
			if want := tryAllFailures(l, sets, health, zone); got != want {
				t.Fatalf("nodes %+v with %+v and health %+v, without zone %s: Tolerance = %+v, want %+v",
					l.Nodes(), l.settings, health, zone, got, want)
			}
		}
	}
}

// mostBlobs returns, by brute force, how many one-byte blobs fit into the nodes' free space if each blob is stored on
// all nodes of one of the sets.
func mostBlobs(sets [][]model.NodeID, free map[model.NodeID]int64) int64 {
	if len(sets) == 0 {
		return 0
	}
	most := mostBlobs(sets[1:], free)
	if !slices.ContainsFunc(sets[0], func(id model.NodeID) bool { return free[id] == 0 }) {
		for _, id := range sets[0] {
			free[id]--
			defer func() { free[id]++ }()
		}
		most = max(most, 1+mostBlobs(sets, free))
	}
	return most
}

func TestFreeSpaceMatchesBruteForce(t *testing.T) {
	random := rand.New(rand.NewPCG(8, 13))
	for range 300 {
		l, free := smallLayout(random), map[model.NodeID]int64{}
		for _, n := range l.Nodes() {
			free[n.ID] = random.Int64N(4)
		}
		if got, want := l.FreeSpace(free), mostBlobs(holderSets(l), free); got != want {
			t.Fatalf("nodes %+v with %+v: FreeSpace(%v) = %d, want %d", l.Nodes(), l.settings, free, got, want)
		}
	}
}

func TestLimitingZoneNamesTheZoneWithTooLittleCapacity(t *testing.T) {
	for _, c := range []struct {
		replicas int
		last     int64 // the capacity of zone c
		want     string
	}{{3, 200, ""}, {3, 170, ""}, {3, 100, "c"}, {2, 100, ""}, {0, 10, ""}} {
		nodes := []model.Node{{ID: "c", Zone: "c", Capacity: c.last}}
		for _, id := range []model.NodeID{"a1", "a2", "b1", "b2"} {
			nodes = append(nodes, model.Node{ID: id, Zone: string(id[:1]), Capacity: 100})
		}
		if got := New(nodes, Settings{Replicas: c.replicas}).LimitingZone(); got != c.want {
			t.Errorf("LimitingZone with %d replicas and capacity %d in zone c = %q, want %q", c.replicas, c.last, got, c.want)
		}
	}
}

func TestFirstOfTwoEqualZonesIsTheLimitingOne(t *testing.T) {
	if got := New(inZones("aaaabc"), Settings{Replicas: 3}).LimitingZone(); got != "b" {
		t.Errorf("LimitingZone with one node in each of the zones b and c = %q, want b", got)
	}
}

// Pushes tolerate no failure in this layout. If node b1 fails, Raft still has a majority, but both remaining replicas
// would be in zone a.
func TestPushesNeedASecondZone(t *testing.T) {
	nodes := []model.Node{
		{ID: "a1", Zone: "a", Capacity: 1, Votes: true}, {ID: "a2", Zone: "a", Capacity: 1},
		{ID: "b1", Zone: "b", Capacity: 1, Votes: true}, {ID: "c1", Zone: "c", Votes: true},
	}
	health := make(map[model.NodeID]Health)
	for _, n := range nodes {
		health[n.ID] = Health{Serves: true, Stores: true, Elects: true}
	}
	if got := New(nodes, Settings{Replicas: 3}).Tolerance(health, Census{}); got != (Tolerance{Pushes: 0, Pulls: 2}) {
		t.Errorf("Tolerance = %+v, want 0 failures for pushes and 2 for pulls", got)
	}
}

func TestZoneLimitsOnlyIfItCostsMoreThanAFifth(t *testing.T) {
	// Without zones, these nodes could store about 200 bytes.
	for last, want := range map[int64]string{160: "", 159: "c"} {
		nodes := inZones("aabbc")
		for i := range nodes {
			nodes[i].Capacity = 110
		}
		nodes[4].Capacity = last

		if got := New(nodes, Settings{Replicas: 3}).LimitingZone(); got != want {
			t.Errorf("LimitingZone with the capacity %d in zone c = %q, want %q", last, got, want)
		}
	}
}

func TestNoSpaceIsFreeWhileNoNodeHasReported(t *testing.T) {
	if got := New(inZones("abc"), Settings{}).FreeSpace(nil); got != 0 {
		t.Errorf("FreeSpace without any reports = %d, want 0", got)
	}
}

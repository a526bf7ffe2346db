package cluster

import (
	"slices"
	"testing"
	"time"

	"pier/cluster/gossip"
	"pier/cluster/raftnet"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

func TestStatusDetectsALaggingNode(t *testing.T) {
	for _, c := range []struct {
		name string
		node NodeStatus
		want bool
	}{
		{"has all", NodeStatus{AppliedIndex: 1000}, false},
		{"blobs on their way", NodeStatus{AppliedIndex: 1000, Stats: Stats{BlobsMissing: 9, MissingFor: time.Second}},
			false},
		{"blobs that don't come", NodeStatus{AppliedIndex: 1000, Stats: Stats{BlobsMissing: 1, MissingFor: time.Minute}},
			true},
		{"still marked as away", NodeStatus{AppliedIndex: 1000, Member: Member{Node: model.Node{Away: true}}}, true},
		{"log on its way", NodeStatus{AppliedIndex: 1000 - raftnet.MaxAppend}, false},
		{"log that doesn't come", NodeStatus{AppliedIndex: 999 - raftnet.MaxAppend}, true},
	} {
		if got := c.node.lag(1000) != ""; got != c.want {
			t.Errorf("%s: the node lags = %v, want %v", c.name, got, c.want)
		}
	}
}

func TestHealthyMeansOneNodeCanFail(t *testing.T) {
	ready := func(role string) NodeStatus {
		return NodeStatus{Member: Member{Role: role, Node: model.Node{Capacity: 1}}, answers: true, fit: true}
	}
	dead, deadNonvoter := ready("voter"), ready("nonvoter")
	dead.answers, dead.fit, deadNonvoter.answers, deadNonvoter.fit = false, false, false, false
	cache, deadCache := ready("nonvoter"), deadNonvoter
	cache.Capacity, deadCache.Capacity = 0, 0
	full := ready("voter")
	full.Full = true
	for name, c := range map[string]struct {
		nodes   []NodeStatus
		canFail int
		healthy bool
	}{
		"one":              {[]NodeStatus{ready("leader")}, 0, true},
		"two":              {[]NodeStatus{ready("leader"), ready("voter")}, 0, true},
		"three":            {[]NodeStatus{ready("leader"), ready("voter"), ready("voter")}, 1, true},
		"one doesn't vote": {[]NodeStatus{ready("leader"), ready("voter"), ready("nonvoter")}, 0, false},
		"five": {[]NodeStatus{ready("leader"), ready("voter"), ready("voter"), ready("voter"), ready("voter")},
			2, true},
		"one of five dead":  {[]NodeStatus{ready("leader"), ready("voter"), ready("voter"), ready("voter"), dead}, 1, false},
		"one of three dead": {[]NodeStatus{ready("leader"), ready("voter"), dead}, 0, false},
		"one disk is full":  {[]NodeStatus{ready("leader"), ready("voter"), full}, 0, false},
		"two of four dead":  {[]NodeStatus{ready("leader"), ready("voter"), dead, deadNonvoter}, -1, false},
		"two and a cache":   {[]NodeStatus{ready("leader"), ready("voter"), cache}, 0, true},
		"caches are dead":   {[]NodeStatus{ready("leader"), ready("voter"), ready("voter"), deadCache, deadCache}, 1, false},
		"a nonvoter is dead": {
			[]NodeStatus{ready("leader"), ready("voter"), ready("voter"), deadNonvoter}, 0, false,
		},
		"more than can vote": {[]NodeStatus{ready("leader"), ready("voter"), ready("voter"), ready("nonvoter")}, 1, true},
	} {
		s := Status{Quorum: true, Nodes: c.nodes}
		for i, n := range s.Nodes {
			s.Nodes[i].ID, s.Nodes[i].Votes = model.NodeID(rune('a'+i)), n.Role != "nonvoter"
		}
		s.now = newScenario(s.Nodes, model.Replication{})
		s.summarize()
		if s.CanFail != c.canFail || s.Healthy != c.healthy {
			t.Errorf("%s: CanFail = %d, Healthy = %t; want %d, %t", name, s.CanFail, s.Healthy, c.canFail, c.healthy)
		}

		s.Quorum = false
		s.summarize()
		if s.CanFail != -1 || s.Healthy {
			t.Errorf("%s, without a quorum: CanFail = %d, Healthy = %t; want -1, false", name, s.CanFail, s.Healthy)
		}
	}
}

func TestStoppedNodeHasLeftAndKilledNodeIsDead(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		m := nodes[2]

		for _, step := range []struct {
			end  func()
			want string
		}{{m.stop, gossip.Left}, {m.kill, gossip.Dead}} {
			waitHealthy(t, nodes)
			step.end()
			time.Sleep(20 * time.Second)

			for _, asked := range nodes[:2] {
				if got := status(t, asked).Nodes[2].State; got != step.want {
					t.Errorf("%s reports the third node as %s, want %s", asked.name, got, step.want)
				}
			}

			startAll(m)
		}
	})
}

func TestEmptyRegistryLacksNoReplicas(t *testing.T) {
	for blobs, want := range map[int64][]string{
		0: {"c does not answer"},
		1: {"some layers have too few replicas", "c does not answer"},
	} {
		s := Status{Quorum: true}
		for _, id := range []model.NodeID{"a", "b", "c"} {
			n := NodeStatus{Member: Member{Node: model.Node{ID: id, Capacity: 1}}, answers: id != "c", fit: id != "c"}
			n.Votes = true
			s.Nodes = append(s.Nodes, n)
		}
		s.Nodes[0].Blobs = blobs
		s.now = newScenario(s.Nodes, model.Replication{})

		s.summarize()
		if s.Healthy || !slices.Equal(s.Problems, want) {
			t.Errorf("with %d blobs, the problems are %q, want %q", blobs, s.Problems, want)
		}
		if s.UnderReplicated != (blobs > 0) {
			t.Errorf("with %d blobs, UnderReplicated = %t, want %t", blobs, s.UnderReplicated, blobs > 0)
		}
	}
}

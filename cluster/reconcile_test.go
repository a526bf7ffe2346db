package cluster

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"pier/internal/model"
	"pier/internal/peerstats"
	"pier/test/kit/bubble"
)

// up describes a member that is alive and has caught up.
func up(id model.NodeID, voter bool) memberHealth {
	return memberHealth{
		id: id, voter: voter, alive: true, aliveFor: time.Minute, caughtUp: true, recorded: true,
		address: string(id) + ":7000",
	}
}

// down describes a member that has been dead for the given time.
func down(id model.NodeID, voter bool, dead time.Duration) memberHealth {
	return memberHealth{id: id, voter: voter, deadFor: dead, recorded: true, address: string(id) + ":7000"}
}

func aliveFor(d time.Duration, m memberHealth) memberHealth { m.aliveFor = d; return m }
func behind(m memberHealth) memberHealth                    { m.caughtUp = false; return m }
func draining(m memberHealth) memberHealth                  { m.draining = true; return m }
func away(m memberHealth) memberHealth                      { m.away = true; return m }
func unrecorded(m memberHealth) memberHealth                { m.recorded = false; return m }
func asLeader(m memberHealth) memberHealth                  { m.self = true; return m }

// replaced marks a member whose address another node has taken over.
func replaced(m memberHealth, by model.NodeID) memberHealth {
	m.lastAddress = m.address
	m.address = string(replacedBy(by))
	return m
}

func withAddress(address string, m memberHealth) memberHealth {
	m.address = address
	return m
}

func TestReconcilerDecidesTheNextMembershipChange(t *testing.T) {
	a, b, c, d := up("a", true), up("b", true), up("c", true), up("d", true)
	dead := down("c", true, time.Minute)

	for name, x := range map[string]struct {
		members []memberHealth
		max     int
		want    action
	}{
		"all is well":         {members: []memberHealth{a, b, c}},
		"a new node votes":    {members: []memberHealth{a, up("b", false)}, want: action{"promote", "b"}},
		"not while it lags":   {members: []memberHealth{a, behind(up("b", false))}},
		"not while it drains": {members: []memberHealth{a, draining(up("b", false))}},
		"not at once":         {members: []memberHealth{a, b, c, aliveFor(time.Second, up("d", false))}},
		"at once if a voter is missing": {
			members: []memberHealth{a, b, aliveFor(0, up("c", false))}, want: action{"promote", "c"},
		},
		"at once if the number of voters is even": {
			members: []memberHealth{a, b, c, d, aliveFor(0, up("e", false))}, want: action{"promote", "e"},
		},
		"not beyond the limit": {max: 1, members: []memberHealth{a, up("b", false)}},
		"beyond the limit if a voter is dead": {
			max: 3, members: []memberHealth{a, b, dead, up("d", false)}, want: action{"promote", "d"},
		},
		"the dead voter is demoted after that": {max: 3, members: []memberHealth{a, b, dead, d}, want: action{"demote", "c"}},
		"a dead voter is kept":                 {members: []memberHealth{a, b, dead}},
		"a dead voter of four is kept":         {members: []memberHealth{a, b, c, down("d", true, time.Minute)}},
		"a replaced voter is retired": {
			members: []memberHealth{a, b, replaced(dead, "d"), d}, want: action{"retire", "c"},
		},
		"not while the new one lags": {members: []memberHealth{a, b, replaced(dead, "d"), behind(up("d", false))}},
		"a replaced nonvoter is retired": {
			members: []memberHealth{a, replaced(down("b", false, time.Minute), "c"), c}, want: action{"retire", "b"},
		},
		"the new node has restarted with another ID": {
			members: []memberHealth{a, b, replaced(dead, "d"), withAddress("c:7000", up("e", false))},
			want:    action{"retire", "c"},
		},
		"an interrupted join leaves no member behind": {
			members: []memberHealth{a, b, c, replaced(unrecorded(down("d", false, time.Minute)), "e")},
			want:    action{"retire", "d"},
		},
		"one machine never has two votes": {
			members: []memberHealth{a, b, replaced(down("c", true, time.Second), "d"), up("d", false)},
		},
		"a node at another address replaces nobody": {members: []memberHealth{a, b, replaced(dead, "x"), d}},
		"a member that lost its address is kept":    {members: []memberHealth{a, b, replaced(dead, "c")}},
		"a long absence is marked": {
			members: []memberHealth{a, b, down("c", true, time.Hour)}, want: action{"away", "c"},
		},
		"the return too":                {members: []memberHealth{a, b, away(c)}, want: action{"back", "c"}},
		"not without a record":          {members: []memberHealth{a, b, unrecorded(down("c", true, time.Hour))}},
		"a leader never demotes itself": {max: 1, members: []memberHealth{asLeader(down("a", true, time.Minute)), b}},
		"live voters are never demoted": {max: 1, members: []memberHealth{a, b, c}},
	} {
		t.Run(name, func(t *testing.T) {
			if x.max == 0 {
				x.max = 5
			}

			got, ok := decide(x.members, x.max, 10*time.Second, 15*time.Minute)
			if ok != (x.want != action{}) || got != x.want {
				t.Fatalf("decide chose the membership change %v, want %v", got, x.want)
			}
		})
	}
}

// A spare node takes over the vote of a node that is down. When that node returns, it is still a member.
func TestSpareNodeReplacesDeadVoter(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		h.cfg = func(c *Config) { c.MaxVoters = 3 }
		nodes := h.startNodes(4)
		ldr := waitLeader(t, nodes)

		voters := votersOf(ldr.cluster.raft.Servers())
		i := slices.IndexFunc(nodes, func(m *testNode) bool { return m != ldr && slices.Contains(voters, m.cluster.ID()) })
		down := nodes[i]
		id := down.cluster.ID()

		down.kill()
		eventually(t, func() error {
			if now := votersOf(ldr.cluster.raft.Servers()); len(now) != 3 || slices.Contains(now, id) {
				return fmt.Errorf("voters = %v, want 3 without the dead node", now)
			}
			return nil
		})

		down.start()
		down.waitReady()
		eventually(t, func() error {
			if s := status(t, down); len(s.Nodes) != 4 || !s.Healthy {
				return fmt.Errorf("status = %+v, want 4 healthy nodes", s)
			}
			return nil
		})
	})
}

func TestMemberIsUnreachableOnlyIfMostOtherVotersAgree(t *testing.T) {
	cases := []struct {
		voters, cutOff []model.NodeID
		want           bool
	}{
		{[]model.NodeID{"a", "b", "sick"}, []model.NodeID{"a"}, false},
		{[]model.NodeID{"a", "b"}, []model.NodeID{"a"}, false},
		{[]model.NodeID{"a", "b", "c", "d", "sick"}, []model.NodeID{"a", "b"}, false},

		// The member "sick" must count as unreachable before, while and after "spare" takes over its vote, although "spare"
		// can reach it.
		{[]model.NodeID{"a", "b", "sick"}, []model.NodeID{"a", "b"}, true},
		{[]model.NodeID{"a", "b", "sick", "spare"}, []model.NodeID{"a", "b"}, true},
		{[]model.NodeID{"a", "b", "spare"}, []model.NodeID{"a", "b"}, true},
	}

	for _, c := range cases {
		reports := make(map[model.NodeID]report)
		for _, id := range c.cutOff {
			reports[id] = report{Links: map[model.NodeID]peerstats.Link{"sick": {Silent: true}}}
		}

		if got := isSilentToMajority("sick", c.voters, reports); got != c.want {
			t.Errorf("verdict when %v of %v can't reach the member = %t, want %t", c.cutOff, c.voters, got, c.want)
		}
	}
}

// A leader can be deposed between observing a member and marking it.
func TestOnlyTheLeaderMarksAMemberAsAway(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(2)
		leader := waitLeader(t, nodes)
		follower := nodesExcept(nodes, leader)[0]

		err := follower.cluster.reconciler.markAway(t.Context(), leader.cluster.ID(), true)
		if !errors.Is(err, errNotLeader) {
			t.Errorf("marking a member on a follower = %v, want %v", err, errNotLeader)
		}
	})
}

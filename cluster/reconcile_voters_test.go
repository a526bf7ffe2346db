package cluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// parseMembers makes a member of each word, such as a1. The letter is the zone, and x is none. After the name, * marks
// a voter, L the leader, - a dead node, ? a node that has just failed, C a cache, and N a node with --voter=false.
func parseMembers(text string) (members []memberHealth) {
	for word := range strings.FieldsSeq(text) {
		has := func(marks string) bool { return strings.ContainsAny(word[2:], marks) }
		m := up(model.NodeID(word[:2]), has("*L"))
		if has("-") {
			m = down(m.id, m.voter, time.Minute)
		} else if has("?") {
			m = down(m.id, m.voter, time.Second)
		}
		m.self, m.traits = has("L"), traits{Zone: strings.Trim(word[:1], "x"), Cache: has("C"), NonVoter: has("N")}
		members = append(members, m)
	}
	return members
}

// settleVoters applies the membership changes that decide proposes until there are no more. It returns the IDs of the
// resulting voters, separated by spaces.
func settleVoters(t *testing.T, members []memberHealth, maxVoters int) string {
	t.Helper()

	find := func(match func(memberHealth) bool) *memberHealth { return &members[slices.IndexFunc(members, match)] }
	for range 100 {
		next, ok := decide(members, maxVoters, voterDelay, time.Hour)
		if !ok {
			var voters []string
			for _, m := range members {
				if m.voter {
					voters = append(voters, string(m.id))
				}
			}
			return strings.Join(voters, " ")
		}

		m := find(func(m memberHealth) bool { return m.id == next.id })
		if next.kind == "resign" {
			m.self = false
			find(func(m memberHealth) bool { return m.alive && slices.Contains(eligibleVoters(members), m.id) }).self = true
			continue
		}

		before := hasLiveMajority(members)
		if m.voter = next.kind == "promote"; m.voter && m.NonVoter || before && !hasLiveMajority(members) {
			t.Fatalf("the action %v gives a vote to a non-voter or loses the live majority: %+v", next, members)
		}
	}

	t.Fatalf("the voters haven't settled after 100 actions: %+v", members)
	return ""
}

func hasLiveMajority(members []memberHealth) bool {
	lead := 0
	for _, m := range members {
		if m.voter && m.alive {
			lead++
		} else if m.voter {
			lead--
		}
	}
	return lead > 0
}

func TestVotersAreChosenByHealthZoneAndSettings(t *testing.T) {
	for _, c := range []struct {
		name          string
		max           int
		members, want string
	}{
		{"without zones all vote", 7, "x1L x2 x3 x4", "x1 x2 x3 x4"},
		{"one node replaces a dead voter", 3, "x1L x2* x3*- x4 x5 x6", "x1 x2 x4"},
		{"a far node doesn't", 3, "x1L x2* x3*- x4N", "x1 x2 x3"},
		{"a voter gives up its vote", 7, "x1L x2* x3*N", "x1 x2"},
		{"so does the leader", 3, "x1LN x2* x3* x4", "x2 x3 x4"},
		{"and the only voter", 1, "x1LN x2", "x2"},
		{"not while it is needed", 7, "x1L x2*- x3*N", "x1 x2 x3"},
		{"not if no other node may vote", 7, "x1LN x2*N", "x1 x2"},
		{"votes spread over zones", 3, "a1L a2* a3* b1 b2 c1", "a1 b1 c1"},
		{"not while a voter is in doubt", 3, "a1L a2* b1*? c1", "a1 a2 b1"},
		{"a dead zone's vote moves", 3, "a1L a2 b1* b2 c1*- c2-", "a1 a2 b1"},
		{"in the zone if possible", 3, "a1L a2 b1* c1*- c2", "a1 b1 c2"},
		{"no zone gets half of the votes", 7, "a1L a2* b1* c1*", "a1 b1 c1"},
		{"seven of nine", 7, "a1L a2 a3 b1 b2 b3 c1 c2 c3", "a1 a2 a3 b1 b2 c1 c2"},
		{"a cache doesn't vote", 7, "x1L x2* x3* x4C x5*C x6*C-", "x1 x2 x3"},
		{"not even beside one node", 7, "x1L x2C", "x1"},
		{"one breaks the tie of two nodes", 7, "x1L x2* x3C x4C", "x1 x2 x3"},
		{"and of two zones", 7, "a1L a2 a3C b1 b2 c1C", "a1 a2 b1 b2 c1"},
		{"another one if it is dead", 7, "x1L x2* x3*C- x4C", "x1 x2 x4"},
		{"caches vote if no other node may", 7, "x1LC x2C x3C x4N", "x1 x2 x3"},
	} {
		if got := settleVoters(t, parseMembers(c.members), c.max); got != c.want {
			t.Errorf("%s: voters = %s, want %s", c.name, got, c.want)
		}
	}
}

// For random clusters with random failures, the choice of voters must converge. With three or more zones, no zone may
// end up with half of the votes or more.
func TestVotersSettleAndSurviveEachZone(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		text, zones := "a0L", map[string]bool{"a": true}
		for i := range random.IntN(10) {
			zone, marks := string(rune('a'+random.IntN(4))), []string{"", "", "", "C", "N"}[random.IntN(5)]
			if marks == "" {
				zones[zone] = true
			}
			text += fmt.Sprint(" ", zone, i+1, marks, []string{"", "*", "-", "*-"}[random.IntN(4)])
		}

		members, maxVoters := parseMembers(text), 3+random.IntN(5)
		settleVoters(t, members, maxVoters)

		for i := range members {
			members[i].alive, members[i].aliveFor, members[i].deadFor, members[i].caughtUp = true, time.Minute, 0, true
		}
		voters := settleVoters(t, members, maxVoters)
		for zone := range zones {
			if len(zones) >= 3 && 2*strings.Count(voters, zone) >= len(strings.Fields(voters)) {
				t.Fatalf("members %s with at most %d voters: voters = %s, want fewer than half in each zone",
					text, maxVoters, voters)
			}
		}
	}
}

// editConfig changes a node's settings for its next start.
func (m *testNode) editConfig(edit func(*Config)) {
	before := m.cfg
	m.cfg = func(c *Config) {
		if before != nil {
			before(c)
		}
		edit(c)
	}
}

func nonVoter(c *Config) { c.NonVoter = true }

// waitVoters waits until the first node knows that exactly these nodes vote.
func waitVoters(t *testing.T, want ...*testNode) {
	t.Helper()
	eventually(t, func() error {
		got := votersOf(want[0].cluster.raft.Servers())
		lacks := func(m *testNode) bool { return !slices.Contains(got, m.cluster.ID()) }
		if len(got) != len(want) || slices.ContainsFunc(want, lacks) {
			return fmt.Errorf("voters = %v, want exactly the %d given nodes", got, len(want))
		}
		return nil
	})
}

func TestNonVoterNeverVotesOrLeads(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).newNodes(3)
		nodes[0].editConfig(nonVoter)
		nodes[2].editConfig(nonVoter)
		startAll(nodes...)
		only := nodes[1].cluster

		time.Sleep(2 * voterDelay)
		if _, index := only.raft.Committed(); index != 1 {
			t.Errorf("the Raft configuration changed at index %d, want the initial one from index 1 unchanged", index)
		}

		waitVoters(t, nodes[1])
		if only.Transfer(t.Context(), nodes[0].cluster.ID()) == nil || only.Drain(t.Context(), only.ID(), false) == nil {
			t.Error("Transfer or Drain succeeded on the only voter, want both to fail")
		}

		nodes[1].stop()
		nodes[1].editConfig(nonVoter)
		if err := nodes[1].open(); err == nil || !strings.Contains(err.Error(), "must vote") {
			t.Errorf("start of the last voter with --voter=false = %v, want an error that it must vote", err)
		}
	})
}

func TestOnlyVoterHandsOverAfterItsRestart(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		h.cfg = func(c *Config) { c.MaxVoters = 1 }
		nodes := h.startNodes(2)
		first := waitLeader(t, nodes)
		first.mustPut("a", "1")
		first.kill()
		first.editConfig(nonVoter)
		startAll(first)
		waitVoters(t, nodesExcept(nodes, first)...)
		first.mustGet("a", "1")
	})
}

// A node that restarts with --voter=false must not be demoted while another voter is dead, even if gossip still reports
// that voter as alive. The demotion would cost the cluster its quorum.
func TestNoDemotionThatLosesTheMajority(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		ldr := waitLeader(t, nodes)
		rest := nodesExcept(nodes, ldr)
		rest[0].stop()
		rest[0].editConfig(nonVoter)
		rest[1].kill()
		startAll(rest[0])
		time.Sleep(2 * voterDelay)
		ldr = waitLeader(t, nodes)
		ldr.mustPut("a", "1")
		startAll(rest[1])
		waitVoters(t, nodesExcept(nodes, rest[0])...)
	})
}

func TestRecoveredZoneRegainsItsVoter(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		h.cfg = func(c *Config) { c.MaxVoters = 3 }
		nodes := h.newNodes(4)
		for i, zone := range []string{"a", "a", "b", "c"} {
			nodes[i].editConfig(func(c *Config) { c.Zone = zone })
		}
		startAll(nodes...)

		nodes[3].kill()
		waitVoters(t, nodes[:3]...)

		startAll(nodes[3])
		eventually(t, func() error {
			voters := votersOf(nodes[2].cluster.raft.Servers())
			if len(voters) != 3 || !slices.Contains(voters, nodes[2].cluster.ID()) ||
				!slices.Contains(voters, nodes[3].cluster.ID()) {
				return fmt.Errorf("voters = %v, want one in each of the 3 zones", voters)
			}
			return nil
		})
	})
}

func TestImpossibleSettingsAreRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		refused := func(m *testNode, want string, edit func(*Config)) {
			t.Helper()
			before := m.cfg
			m.editConfig(edit)
			if err := m.open(); err == nil || !strings.Contains(err.Error(), want) {
				t.Fatalf("starting the node = %v, want an error containing %q", err, want)
			}
			m.cfg = before
		}
		alone := h.newNode(nil)
		// Check the invalid settings twice: before and after the node has formed its cluster.
		for range 2 {
			refused(alone, "no node could lead", nonVoter)
			refused(alone, "no node would store", func(c *Config) { c.Capacity = 0 })
			startAll(alone)
			alone.stop()
		}

		pair := h.newNodes(2)
		for _, m := range pair {
			m.editConfig(nonVoter)
			m.start()
		}
		eventually(t, func() error {
			if err := pair[0].cluster.JoinFault(); !strings.Contains(fmt.Sprint(err), "all nodes run with --voter=false") {
				return fmt.Errorf("join fault = %v, want it to say that all nodes run with --voter=false", err)
			}
			return nil
		})
		for _, m := range pair {
			m.stop()
			m.editConfig(func(c *Config) { c.NonVoter = false })
		}
		startAll(pair...)
		pair[0].mustPut("a", "1")
		pair[0].mustGet("a", "1")
		pair[0].stop()
		refused(pair[0], "each blob needs 2", func(c *Config) { c.Capacity, c.ReplicationFlags.Replicas = 0, model.Given(2) })
		pair[0].editConfig(func(c *Config) { c.Capacity = 0 })
		startAll(pair[0])
	})
}

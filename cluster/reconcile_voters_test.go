package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/cluster/health"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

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

		time.Sleep(2 * health.VoterDelay)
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
		time.Sleep(2 * health.VoterDelay)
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

package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// trio is a cluster of three voters.
type trio struct {
	*testCluster
	leader, a, b *testNode
}

func startTrio(t *testing.T) trio {
	h := newTestCluster(t)
	nodes := h.startNodes(3)
	first := waitLeader(t, nodes)
	first.mustPut("first", "1")

	rest := nodesExcept(nodes, first)
	return trio{testCluster: h, leader: first, a: rest[0], b: rest[1]}
}

// delayLog simulates a slow write to the Raft log by sleeping for the node's logDelay.
func (m *testNode) delayLog() { time.Sleep(time.Duration(m.logDelay.Load())) }

// keepWriting writes through the nodes c.a and c.b for the given duration. It returns the latency of the slowest write,
// and how many new Raft terms began meanwhile.
func (c trio) keepWriting(duration time.Duration) (longest time.Duration, terms uint64) {
	term := c.a.cluster.Term()

	for start := time.Now(); time.Since(start) < duration; time.Sleep(200 * time.Millisecond) {
		for _, m := range []*testNode{c.a, c.b} {
			began := time.Now()
			m.mustPut("key", began.String())
			longest = max(longest, time.Since(began))
		}
	}

	return longest, c.a.cluster.Term() - term
}

// addLatency adds network latency between a node and all others.
func (c trio) addLatency(m *testNode) {
	for _, other := range nodesExcept(c.nodes, m) {
		c.net.RoundTrip(m.name, other.name, 40*time.Millisecond)
	}
}

func TestFaultyLeaderTransfersLeadershipExactlyOnce(t *testing.T) {
	tier.Full(t)

	faults := map[string]func(trio){
		"hanging disk": func(c trio) { c.t.Cleanup(c.leader.hangLog()) },
		"slow disk":    func(c trio) { c.leader.logDelay.Store(int64(300 * time.Millisecond)) },
		"blocked port": func(c trio) { c.net.BlockTCP(c.leader.name) },
		"cut link":     func(c trio) { c.net.Cut(c.leader.name, c.b.name) },
		"refused link": func(c trio) { c.net.Refuse(c.b.name, c.leader.name) },
		"far away":     func(c trio) { c.addLatency(c.leader) },
	}

	for name, inject := range faults {
		bubble.Run(t, name, func(t *testing.T) {
			c := startTrio(t)
			// Let the cluster become idle before injecting the fault, because an idle cluster must detect it too.
			time.Sleep(2 * busyTime)

			inject(c)
			longest, terms := c.keepWriting(20 * time.Second)
			if longest > 4*time.Second || terms != 1 {
				t.Errorf("the longest write took %s on the fake clock, with %d new terms; want at most 4s and 1 term",
					longest, terms)
			}

			if successor := waitLeader(t, []*testNode{c.a, c.b}); strings.HasSuffix(name, "link") && successor != c.a {
				t.Error("the new leader is at an end of the broken link, want the node that reaches both peers")
			}
		})
	}
}

// setHeartbeatTimeout sets the silence after which Raft itself makes this node a candidate. Raft won't repeat the
// election during the test.
func (m *testNode) setHeartbeatTimeout(timeout time.Duration) {
	m.t.Helper()

	config := m.cluster.raft.ReloadableConfig()
	config.HeartbeatTimeout = timeout
	config.ElectionTimeout = time.Hour

	if err := m.cluster.raft.ReloadConfig(config); err != nil {
		m.t.Fatalf("can't change Raft's timeouts: %v", err)
	}
}

// startTrioWithoutTimers starts a cluster in which Raft's random timers can neither start an election nor split a vote.
func startTrioWithoutTimers(t *testing.T) trio {
	c := startTrio(t)
	c.a.setHeartbeatTimeout(time.Hour)
	c.b.setHeartbeatTimeout(time.Hour)

	// Let the timers that are already running expire.
	c.keepWriting(3 * time.Second)
	return c
}

func TestElectionDoesNotWaitForRandomTimers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startTrioWithoutTimers(t)
		c.net.Freeze(c.leader.name)
		defer c.net.Heal()

		if longest, _ := c.keepWriting(time.Second); longest > 1800*time.Millisecond {
			t.Errorf("a write took %s on the fake clock, want at most 1.8s", longest)
		}
	})
}

// On a slow disk, a candidate needs several rounds of probes before it asks for votes.
func TestSlowCandidateGetsNoRival(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startTrioWithoutTimers(t)
		c.net.Freeze(c.leader.name)
		defer c.net.Heal()

		first, second := c.a, c.b
		if second.cluster.id < first.cluster.id {
			first, second = second, first
		}

		release := first.hangLog()
		time.Sleep(2 * time.Second)
		state := second.cluster.raft.State()
		release()

		if state != raft.Follower {
			t.Fatalf("the second voter is a %s while the first one stores its term, want a follower", state)
		}
		second.mustPut("key", "value")
	})
}

func TestVoterWithTheLongestLogIsElectedAfterARefusedPreVote(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startTrioWithoutTimers(t)
		c.net.Cut(c.leader.name, c.b.name)
		c.leader.mustPut("missed", "by b")
		c.net.Freeze(c.leader.name)
		defer c.net.Heal()

		// Hold back the other voter's report until Raft has noticed the silence. It checks a shortened timeout at once.
		time.Sleep(500 * time.Millisecond)
		c.net.Freeze(c.b.name)
		time.Sleep(600 * time.Millisecond)
		c.a.setHeartbeatTimeout(time.Second)
		time.Sleep(20 * time.Millisecond)
		if state := c.a.cluster.raft.State(); state != raft.Candidate {
			t.Fatalf("the voter with the longest log is a %s after its timeout, want a candidate", state)
		}

		// The other voter's Raft still has a leader, and so refuses the pre-vote.
		c.net.Thaw(c.b.name)
		if _, terms := c.keepWriting(time.Second); terms != 1 {
			t.Errorf("the election took %d terms, want 1", terms)
		}
	})
}

func TestLeaderStaysIfNoVoterWouldDoBetter(t *testing.T) {
	tier.Full(t)

	faults := map[string]func(trio){
		"all disks slow": func(c trio) {
			for _, m := range c.nodes {
				m.logDelay.Store(int64(300 * time.Millisecond))
			}
		},
		"link between the followers": func(c trio) { c.net.Cut(c.a.name, c.b.name) },
		"distant follower":           func(c trio) { c.addLatency(c.b) },
		"restarted follower": func(c trio) {
			c.b.kill()
			time.Sleep(3 * time.Second)
			startAll(c.b)
		},
		"frozen follower": func(c trio) {
			c.net.Freeze(c.b.name)
			time.Sleep(8 * time.Second)
			c.net.Thaw(c.b.name)
		},
	}

	for name, inject := range faults {
		bubble.Run(t, name, func(t *testing.T) {
			c := startTrio(t)
			term := c.leader.cluster.Term()

			inject(c)
			c.keepWriting(20 * time.Second)

			if now := c.leader.cluster.Term(); now != term {
				t.Errorf("the term went from %d to %d, want no election", term, now)
			}
		})
	}
}

// Leadership must not keep moving when every handover looks like an improvement. To provoke that, the test always slows
// down the disk of the current leader.
func TestLeadershipDoesNotFlap(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := startTrio(t)

		var terms uint64
		for start := time.Now(); time.Since(start) < handoverPause/2; {
			for _, m := range c.nodes {
				m.logDelay.Store(0)
			}
			waitLeader(t, c.nodes).logDelay.Store(int64(300 * time.Millisecond))

			_, more := c.keepWriting(5 * time.Second)
			terms += more
		}

		if terms != 2 {
			t.Errorf("leadership changed %d times, want 2", terms)
		}
	})
}

func TestHandoverPauseDoesNotDelayHandoverForAnotherFault(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startTrio(t)
		c.leader.logDelay.Store(int64(300 * time.Millisecond))
		c.keepWriting(5 * time.Second)
		c.leader.logDelay.Store(0)

		// Cut the link between a and b, so that only the original leader reaches both of its peers.
		c.net.Cut(c.a.name, c.b.name)
		c.keepWriting(5 * time.Second)

		if waitLeader(t, c.nodes) != c.leader {
			t.Error("a node at an end of the broken link leads, want the original leader, which reaches both peers")
		}
	})
}

func TestOneSlowWriteCausesNoHandover(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startTrio(t)
		c.keepWriting(2 * time.Second)

		_ = c.leader.cluster.cfg.Disk.Do(0, func() error {
			time.Sleep(time.Second)
			return nil
		})

		if _, terms := c.keepWriting(5 * time.Second); terms != 0 || waitLeader(t, c.nodes) != c.leader {
			t.Error("the leader changed after a single slow write, want no handover")
		}
	})
}

func TestOperatorMayChooseADistantLeader(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := startTrio(t)
		c.addLatency(c.b)

		if err := c.a.cluster.Transfer(t.Context(), c.b.cluster.ID()); err != nil {
			t.Fatal(err)
		}
		c.keepWriting(20 * time.Second)

		if waitLeader(t, c.nodes) != c.b {
			t.Error("the distant node that the operator chose is no longer the leader, want it to stay the leader")
		}
	})
}

func TestStatusReportsSlowDiskAndBrokenLink(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := startTrio(t)
		wantProblem := func(problem string) {
			t.Helper()
			if s := status(t, c.leader); s.Healthy || !slices.Contains(s.Problems, problem) {
				t.Errorf("the status lists the problems %q, want an unhealthy status with %q", s.Problems, problem)
			}
		}

		c.b.logDelay.Store(int64(600 * time.Millisecond))
		c.keepWriting(5 * time.Second)
		wantProblem(c.b.name + " has a slow disk")

		c.net.Cut(c.a.name, c.b.name)
		wantProblem(fmt.Sprintf("%s can't reach %s at its cluster port", c.a.name, c.b.name))
	})
}

// When the link between the two followers is cut, CheckStop must object to stopping the leader, because the followers
// can't form a majority without it.
func TestStoppingTheOnlyConnectingNodeIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startTrio(t)
		time.Sleep(2 * busyTime)
		c.net.Cut(c.a.name, c.b.name)

		for _, m := range c.nodes {
			reasons, err := c.leader.cluster.CheckStop(t.Context(), []model.NodeID{m.cluster.ID()})
			if err != nil {
				t.Fatal(err)
			}

			namesLink := strings.Contains(fmt.Sprint(reasons), "can't reach")
			if isBridge := m == c.leader; namesLink != isBridge || (len(reasons) > 0) != isBridge {
				t.Errorf("reasons against stopping %s (only %s reaches both peers) = %q, want the broken link for that node alone",
					m.name, c.leader.name, reasons)
			}
		}

		if s := status(t, c.leader); s.CanFail != 0 {
			t.Errorf("the status says that %d nodes can fail, want 0", s.CanFail)
		}
	})
}

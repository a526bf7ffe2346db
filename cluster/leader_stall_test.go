package cluster

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// loseLargePackets injects the fault into all links of the given nodes.
func (h *testCluster) loseLargePackets(sick ...*testNode) {
	for _, m := range sick {
		for _, other := range nodesExcept(h.nodes, m) {
			h.net.LoseLargePackets(m.name, other.name)
		}
	}
}

// throttle makes the links of the given nodes so narrow that putLarge takes over ten seconds.
func (h *testCluster) throttle(sick ...*testNode) {
	for _, m := range sick {
		for _, other := range nodesExcept(h.nodes, m) {
			h.net.Throttle(m.name, other.name, 64<<10)
		}
	}
}

func (m *testNode) putLarge() error { return m.put("large", strings.Repeat("x", 700<<10)) }

// keepDiskBusy writes for as long as the node has a logDelay. The disk would otherwise seem fast between appends,
// because that delay doesn't apply to its probes.
func (m *testNode) keepDiskBusy() {
	disk := m.cluster.cfg.Disk
	for m.logDelay.Load() > 0 {
		_ = disk.Do(0, m.injectLogFaults)
	}
}

// stall gives the leader an entry that it can't commit, and waits until the proposal has failed.
func (c trio) stall() {
	c.t.Helper()

	if err := c.leader.putLarge(); err == nil {
		c.t.Fatal("a large write succeeded, want the fault to stop it")
	}
	time.Sleep(time.Second)
}

func TestStalledLeaderHandsOverOnce(t *testing.T) {
	for name, test := range map[string]struct {
		size, dead int
		inject     func(*testCluster, ...*testNode)
	}{
		"lost packets":     {size: 3, inject: (*testCluster).loseLargePackets},
		"narrow link":      {size: 3, inject: (*testCluster).throttle},
		"one of five dead": {size: 5, dead: 1, inject: (*testCluster).loseLargePackets},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			if name != "lost packets" {
				tier.Full(t)
			}

			h := newTestCluster(t)
			defer h.net.Heal()

			sick := waitLeader(t, h.startNodes(test.size))
			others := nodesExcept(h.nodes, sick)
			eventually(t, others[0].cluster.CheckRejoined)
			for _, m := range others[len(others)-test.dead:] {
				m.kill()
			}

			term := sick.cluster.Term()
			test.inject(h, sick)
			sick.cluster.raft.Apply([]byte("{}"+strings.Repeat(" ", 700<<10)), 0)
			time.Sleep(4 * time.Second)

			// A large request also blocks the connections that the leader's RPCs share.
			for _, m := range others[:len(others)-test.dead] {
				peers, id := sick.cluster.peers, m.cluster.ID()
				go func() { _ = peers.send(t.Context(), id, "padding", make([]byte, minTrialBytes), nil) }()
			}

			time.Sleep(4 * time.Second)
			if sick.cluster.raft.Leading() {
				t.Error("the stalled node still leads, want a handover before the waiting proposals fail")
			}

			others[0].mustPut("small", "1")
			if err := others[1].putLarge(); err != nil {
				t.Errorf("a large write through a sound node = %v, want success", err)
			}

			time.Sleep(20 * time.Second)
			if now := others[0].cluster.Term(); now != term+1 {
				t.Errorf("the term went from %d to %d, want one election", term, now)
			}
		})
	}
}

func TestStalledLeaderStaysIfNoVoterWouldDoBetter(t *testing.T) {
	tier.Full(t)

	faults := map[string]func(trio){
		"all links lose packets": func(c trio) { c.loseLargePackets(c.nodes...) },
		"all links are narrow":   func(c trio) { c.throttle(c.nodes...) },
		"all disks are slow": func(c trio) {
			for _, m := range c.nodes {
				m.logDelay.Store(int64(8 * time.Second))
				go m.keepDiskBusy()
			}
		},
		"the followers are overloaded": func(c trio) {
			c.a.logDelay.Store(int64(8 * time.Second))
			c.b.logDelay.Store(int64(8 * time.Second))
		},
		"the followers are full": func(c trio) {
			c.a.full.Store(true)
			c.b.full.Store(true)
		},
		"a successor would lack votes": func(c trio) {
			c.loseLargePackets(c.leader)
			c.b.kill()
		},
	}

	for name, inject := range faults {
		bubble.Run(t, name, func(t *testing.T) {
			c := startTrio(t)
			term := c.leader.cluster.Term()

			inject(c)
			for start := time.Now(); time.Since(start) < handoverPause+maxTrialPause; time.Sleep(20 * time.Second) {
				_ = c.leader.putLarge()
			}

			if now := c.a.cluster.Term(); now != term || c.leader.cluster.recentHandover() == logIsStalled {
				t.Errorf("the leader has tried to hand over, and the term went from %d to %d; want it to stay", term, now)
			}

			c.net.Heal()
			for _, m := range c.nodes {
				m.logDelay.Store(0)
				m.full.Store(false)
			}
			time.Sleep(proposeTimeout)
			c.a.mustPut("key", "after the repair")
		})
	}
}

// An overloaded leader always has uncommitted entries, but its log advances.
func TestBusyLeaderIsNotStalled(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startTrio(t)
		term := c.leader.cluster.Term()
		c.a.logDelay.Store(int64(400 * time.Millisecond))
		c.b.logDelay.Store(int64(400 * time.Millisecond))

		for range 150 {
			c.leader.cluster.raft.Apply([]byte("{}"), 0)
			time.Sleep(100 * time.Millisecond)
		}

		if now := c.a.cluster.Term(); now != term {
			t.Errorf("the term went from %d to %d, want no election", term, now)
		}

		c.a.logDelay.Store(0)
		c.b.logDelay.Store(0)
	})
}

// A former leader may look like the best successor, although it still receives no large entries.
func TestLeaderDoesNotHandBackToANodeThatGetsNoEntries(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := startTrio(t)
		defer c.net.Heal()

		c.loseLargePackets(c.b)
		if err := c.leader.putLarge(); err != nil {
			t.Fatal(err)
		}

		// Both followers are nearer to a majority than the leader is, but the sound one has a slower disk.
		c.a.logDelay.Store(int64(200 * time.Millisecond))
		c.addLatency(c.leader)
		for range 4 * distanceTime / time.Second {
			c.leader.mustPut("key", "value")
			time.Sleep(time.Second)
		}

		if reason := c.leader.cluster.recentHandover(); reason != noReason {
			t.Errorf("the leader has tried to hand over because %s, want no attempt", reasonTexts[reason])
		}
	})
}

func TestStatusReportsAStalledLeader(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startTrio(t)
		c.loseLargePackets(c.nodes...)
		c.stall()

		want := "the leader " + c.leader.name + " can't commit changes, so pushes fail"
		for _, m := range c.nodes {
			if s := status(t, m); s.Healthy || s.CanFail != -1 || !slices.Contains(s.Problems, want) {
				t.Errorf("%s reports CanFail %d and the problems %q, want -1 and %q", m.name, s.CanFail, s.Problems, want)
			}
		}

		reasons, err := c.a.cluster.CheckStop(t.Context(), []model.NodeID{c.b.cluster.ID()})
		if err != nil || len(reasons) == 0 {
			t.Errorf("reasons against stopping a follower = %q, %v; want some", reasons, err)
		}

		c.net.Heal()
		c.keepWriting(time.Second)
		if s := status(t, c.a); !s.Healthy {
			t.Errorf("problems after the repair = %q, want none", s.Problems)
		}
	})
}

func TestOperatorTransfersAwayFromAStalledLeader(t *testing.T) {
	for _, name := range []string{"to any node", "to a named node"} {
		bubble.Run(t, name, func(t *testing.T) {
			c := startTrio(t)
			defer c.net.Heal()

			c.loseLargePackets(c.nodes...)
			c.stall()

			var to model.NodeID
			if name == "to a named node" {
				to = c.b.cluster.ID()
			}
			if err := c.a.cluster.Transfer(t.Context(), to); err != nil {
				t.Fatalf("the transfer = %v, want success", err)
			}

			c.a.mustPut("small", "1")
			if leader := waitLeader(t, c.nodes); leader == c.leader || (to != "" && leader != c.b) {
				t.Errorf("%s leads after a transfer from %s %s", leader.name, c.leader.name, name)
			}
		})
	}
}

func TestStalledLeaderRefusesAHopelessTransfer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startTrio(t)
		defer c.net.Heal()

		c.b.kill()
		c.loseLargePackets(c.leader)
		c.stall()

		if err := c.a.cluster.Transfer(t.Context(), ""); !errors.Is(err, ErrCantLead) {
			t.Errorf("a transfer that needs the stalled leader's vote = %v, want ErrCantLead", err)
		}
	})
}

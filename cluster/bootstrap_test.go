package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

func TestSingleNodeFormsACluster(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		m := h.newNode(nil)
		startAll(m)
		m.mustPut("a", "1")
		m.mustGet("a", "1")
		m.kill()
		startAll(m)
		m.mustGet("a", "1")
		m.stop()
		startAll(m)
		m.mustGet("a", "1")
	})
}

// Each connection costs a TLS handshake, so their number must not grow with the wait for the first election.
func TestFoundersOpenFewConnections(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const maxDials = 100

		h := newTestCluster(t)
		h.raftTimeout = 10 * time.Second
		h.startNodes(3)

		if dials := h.net.Dials(); dials > maxDials {
			t.Errorf("three nodes opened %d connections to form a cluster, want at most %d", dials, maxDials)
		}
	})
}

// A node must start again after it was killed in the middle of its bootstrap, when Raft had stored the first term but
// not yet the first configuration.
func TestNodeKilledDuringBootstrapStartsAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := newTestCluster(t).newNode(nil)
		log, err := openLog(filepath.Join(m.dir, logFile))
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(log.SetUint64([]byte("CurrentTerm"), 1), log.Close()); err != nil {
			t.Fatal(err)
		}
		m.start()
		m.waitReady()
		m.mustPut("a", "1")
	})
}

func TestThreeNodesFormInAnyOrder(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	for _, order := range [][]int{{0, 1, 2}, {2, 1, 0}, {1, 2, 0}} {
		bubble.Run(t, fmt.Sprint(order), func(t *testing.T) {
			h := newTestCluster(t)
			nodes := h.newNodes(3)
			for _, i := range order {
				nodes[i].start()
			}
			for _, m := range nodes {
				m.waitReady()
			}

			for i, m := range nodes {
				m.mustPut(fmt.Sprint(i), "x")
			}
			for _, m := range nodes {
				for i := range nodes {
					m.mustGet(fmt.Sprint(i), "x")
				}
			}

			eventually(t, func() error {
				s := status(t, nodes[0])
				if !s.Quorum || !s.Healthy || len(s.Nodes) != 3 || s.ClusterID == "" {
					return fmt.Errorf("status = %+v, want 3 healthy nodes with a quorum and a cluster ID", s)
				}
				return nil
			})
		})
	}
}

func TestBootstrapWaitsForAllExpectedNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.newNodes(3)
		nodes[0].start()
		nodes[1].start()

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := propose(ctx, nodes[0].cluster, command{Op: "put", Key: "a"}); err == nil {
			t.Fatal("two of three nodes accepted a write before the cluster was formed, want an error")
		}

		for _, m := range nodes[:2] {
			select {
			case <-m.cluster.Ready():
				t.Fatalf("%s became ready before the third node started, want it to wait for all three", m.name)
			default:
			}
		}

		nodes[2].start()
		for _, m := range nodes {
			m.waitReady()
		}
		nodes[2].mustPut("a", "1")
	})
}

func TestWritesSurviveRestartOfAllNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		for i := range 50 {
			nodes[i%3].mustPut(fmt.Sprint(i), fmt.Sprint(i))
		}

		for round := range 2 {
			for _, m := range nodes {
				if round == 0 {
					m.kill()
				} else {
					m.stop()
				}
			}

			for _, m := range nodes {
				m.start()
			}
			for _, m := range nodes {
				m.waitReady()
				for i := range 50 {
					m.mustGet(fmt.Sprint(i), fmt.Sprint(i))
				}
			}
		}
	})
}

func TestWipedNodeJoinsAsANewOne(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		nodes[0].mustPut("a", "1")
		old := nodes[2].cluster.ID()

		nodes[2].kill()
		nodes[2].wipe()
		nodes[2].start()
		nodes[2].waitReady()

		if nodes[2].cluster.ID() == old {
			t.Fatal("the node kept its ID after its disk was wiped, want a new ID")
		}
		nodes[2].mustGet("a", "1")

		// Wait until the wiped node votes under its new ID and its old ID is removed. The cluster must then tolerate another
		// node failure.
		eventually(t, func() error {
			s := status(t, nodes[0])
			if len(s.Nodes) != 3 || !s.Healthy {
				return fmt.Errorf("status = %+v, want 3 healthy nodes", s)
			}
			for _, n := range s.Nodes {
				if n.ID == old || n.Role == "nonvoter" {
					return fmt.Errorf("status = %+v, want only voters, without the old ID", s)
				}
			}
			return nil
		})

		nodes[1].kill()
		nodes[0].mustPut("b", "2")
		nodes[2].mustGet("b", "2")
	})
}

// No cluster forms if --bootstrap-expect is lower than the number of nodes in --join, because the remaining nodes could
// form a second one.
func TestTooLowBootstrapExpectFormsNoCluster(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	for expect := range 3 {
		bubble.Run(t, fmt.Sprint(expect), func(t *testing.T) {
			h := newTestCluster(t)
			nodes := h.newNodes(3)
			for _, m := range nodes {
				all := m.cfg
				m.cfg = func(c *Config) { all(c); c.BootstrapExpect = expect }
				m.start()
			}

			for _, m := range nodes {
				eventually(t, func() error {
					if err := m.cluster.JoinFault(); err == nil || !strings.Contains(err.Error(), "bootstrap-expect") {
						return fmt.Errorf("join fault of %s = %w, want advice about bootstrap-expect", m.name, err)
					}
					return nil
				})
			}

			for _, m := range nodes {
				m.stop()
				all := m.cfg
				m.cfg = func(c *Config) { all(c); c.BootstrapExpect = 3 }
			}
			startAll(nodes...)

			if s := status(t, nodes[0]); len(s.Nodes) != 3 {
				t.Errorf("status = %+v, want 3 nodes", s)
			}
		})
	}
}

// A node that was reset doesn't form a cluster of its own, which would have no users and so be open to everyone.
func TestResetNodeFormsNoClusterOfItsOwn(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		m := h.newNode(func(c *Config) { c.BootstrapExpect = 1 })
		m.start()
		m.waitReady()
		m.stop()

		m.state = newMapState()
		if err := errors.Join(Forget(m.dir), m.open()); err != nil {
			t.Fatal(err)
		}
		defer func() {
			m.cluster.Close()
			m.cluster = nil
		}()

		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if err := m.cluster.bootstrap.formOrJoin(ended); err == nil {
			t.Errorf("the reset node formed a cluster of %v, want it to wait", m.cluster.raft.Servers())
		}
	})
}

// Several reset nodes don't form a cluster together while the cluster that they should join is down.
func TestResetNodesFormNoClusterTogether(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		member := h.newNode(func(c *Config) { c.BootstrapExpect = 1 })
		startAll(member)
		member.mustPut("a", "1")
		member.stop()

		join := []string{member.address}
		var reset []*testNode
		for range 2 {
			m := h.newNode(func(c *Config) { c.Join, c.BootstrapExpect = join, 2 })
			if err := Forget(m.dir); err != nil {
				t.Fatal(err)
			}
			join, reset = append(join, m.address), append(reset, m)
		}
		for _, m := range reset {
			m.start()
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := propose(ctx, reset[0].cluster, command{Op: "put", Key: "b"}); err == nil {
			t.Fatal("the reset nodes formed their own cluster and accepted a write, want them to wait for the existing cluster")
		}

		member.start()
		for _, m := range reset {
			m.waitReady()
			m.mustGet("a", "1")
		}
	})
}

// A member without a log and a state refuses to start.
func TestLostLogAndStateAreRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		m := nodes[0]
		eventually(t, func() error {
			if !m.cluster.memberInfo().Member {
				return errors.New("the node doesn't know yet that it is a member")
			}
			return nil
		})

		m.kill()
		if err := os.Remove(filepath.Join(m.dir, logFile)); err != nil {
			t.Fatal(err)
		}
		m.state = newMapState()

		if err := m.open(); !errors.Is(err, ErrStateLost) {
			if err == nil {
				m.cluster.Close()
				m.cluster = nil
			}
			t.Fatalf("start without the log and the state = %v, want ErrStateLost", err)
		}
	})
}

// Raft blocks when the disk with its log hangs. The node must still be able to stop.
func TestNodeStopsDespiteAHungLog(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		m := h.newNode(nil)
		startAll(m)

		eventually(t, func() error {
			if status(t, m).ClusterID == "" {
				return errors.New("the cluster has no ID yet")
			}
			return nil
		})

		defer m.hangLog()()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := propose(ctx, m.cluster, command{Op: "put", Key: "a"}); err == nil {
			t.Fatal("a write succeeded although the disk hangs")
		}

		m.kill()
	})
}

// Commands that are queued when Raft ends return an error.
func TestQueuedCommandsFailWhenRaftStops(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		m := h.newNode(nil)
		startAll(m)
		defer m.hangLog()()

		c := m.cluster
		const queued = 5
		answers := make(chan error, queued)
		for range queued {
			future := c.raft.Apply([]byte("{}"), time.Second)
			go func() { answers <- c.raft.Await(context.Background(), future) }()
		}

		m.kill()
		for range queued {
			select {
			case err := <-answers:
				if err == nil {
					t.Error("a queued command succeeded although the disk hangs")
				}
			case <-time.After(testTimeout):
				t.Fatal("a queued command didn't return after Raft had stopped")
			}
		}
	})
}

// The cluster must form even if a node loses its disk during the bootstrap and returns with the lowest ID. That node
// has to accept the founder that the other nodes have already voted for, because they can't vote again.
func TestClusterFormsAlthoughNodeIsWipedDuringBootstrap(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.newNodes(3)
		ids := []model.NodeID{"00000000", "10000000", "20000000"}
		for i, m := range nodes {
			id := identity{ID: ids[i], Seen: map[model.NodeID]boot{}}
			if i > 0 {
				id.BootstrapVote = ids[1]
			}
			if err := writeIdentity(m.dir, id); err != nil {
				t.Fatal(err)
			}
			m.start()
		}

		for _, m := range nodes {
			m.waitReady()
		}

		nodes[0].mustPut("a", "1")
		if s := status(t, nodes[2]); len(s.Nodes) != 3 {
			t.Fatalf("status = %+v, want 3 nodes", s)
		}
	})
}

// A node that listens on a wildcard address, such as 0.0.0.0, advertises the machine's host name instead.
func TestUnspecifiedAddressIsAdvertisedByName(t *testing.T) {
	name, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	for bound, want := range map[string]string{
		"[::]:7000": name + ":7000", "0.0.0.0:7000": name + ":7000", "10.0.0.1:7000": "10.0.0.1:7000",
	} {
		if got := Reachable(bound, ""); got != want {
			t.Errorf("Reachable(%s) = %s, want %s", bound, got, want)
		}
	}
}

// The bootstrap is stuck if nodes have voted for a founder that lost its disk, or for two different founders. Each
// blocked node tells the operator what to do, and following that advice yields one cluster.
func TestAdviceResolvesConflictingBootstrapVotes(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	ids := []model.NodeID{"00000000", "10000000", "20000000"}
	for name, votes := range map[string][]model.NodeID{
		"lost": {"", "30000000", "30000000"}, "split": {ids[0], ids[1], ""},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			h := newTestCluster(t)
			nodes := h.newNodes(3)
			for i, m := range nodes {
				err := writeIdentity(m.dir, identity{ID: ids[i], Seen: map[model.NodeID]boot{}, BootstrapVote: votes[i]})
				if err != nil {
					t.Fatal(err)
				}

				// Store a Raft term too, as if the node had also voted in Raft's first election.
				if name == "lost" && votes[i] != "" {
					log, err := openLog(filepath.Join(m.dir, logFile))
					if err == nil {
						err = errors.Join(log.SetUint64([]byte("CurrentTerm"), 2), log.Close())
					}
					if err != nil {
						t.Fatal(err)
					}
				}

				m.start()
			}

			eventually(t, func() (err error) {
				for _, m := range nodes {
					if isClosed(m.cluster.ready) {
						continue
					}

					fault := fmt.Sprint(m.cluster.JoinFault())
					err = fmt.Errorf("%s waits: %s", m.name, fault)
					identity, log := filepath.Join(m.dir, identityFile), filepath.Join(m.dir, logFile)
					if strings.Contains(fault, "stop "+m.name+", delete "+identity+" and "+log) {
						m.kill()
						if err := errors.Join(os.Remove(identity), os.Remove(log)); err != nil {
							t.Fatal(err)
						}
						m.start()
					}
				}
				return err
			})

			if s := status(t, nodes[0]); len(s.Nodes) != 3 {
				t.Errorf("status = %+v, want 3 nodes", s)
			}
		})
	}
}

// A node that restarts between its bootstrap vote and the first election keeps its vote, and the cluster forms.
func TestClusterFormsAfterRestartFollowingBootstrapVote(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.newNodes(3)
		for _, m := range nodes {
			m.start()
		}

		eventually(t, func() error {
			for _, m := range nodes {
				id, err := loadIdentity(m.dir)
				if err != nil || id.BootstrapVote == "" {
					return fmt.Errorf("%s has not voted, %v", m.name, err)
				}
			}
			return nil
		})

		for _, m := range nodes {
			m.kill()
			m.start()
		}
		for _, m := range nodes {
			m.waitReady()
		}

		nodes[2].mustPut("a", "1")
		nodes[0].mustGet("a", "1")
		if s := status(t, nodes[1]); len(s.Nodes) != 3 {
			t.Fatalf("cluster status after the restart = %+v, want 3 nodes", s)
		}
	})
}

// A repeated failure is logged once, also when two failures alternate and the ports in the errors differ.
func TestRepeatedFailuresAreLoggedOnce(t *testing.T) {
	var log bytes.Buffer
	once := onceLogger{logger: slog.New(slog.NewTextHandler(&log, nil))}
	for number := range 5 {
		from := &net.TCPAddr{Port: 40_000 + number}
		once.info(
			"no secret",
			"a",
			&net.OpError{Op: "read", Source: from, Err: os.NewSyscallError("read", syscall.ECONNRESET)},
		)
		once.info("no member", "b", nil)
	}
	once.info("no secret", "a", syscall.ECONNREFUSED)
	if n := strings.Count(log.String(), "\n"); n != 3 {
		t.Errorf("the log has %d lines, want 3:\n%s", n, log.String())
	}
}

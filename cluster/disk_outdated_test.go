package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pier/cluster/raftlog"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// waitVoting waits until the node votes in elections and no longer considers its disk outdated.
func (m *testNode) waitVoting() {
	m.t.Helper()
	eventually(m.t, func() error {
		if !m.cluster.Voting() || m.cluster.identity.get().outdated() {
			return fmt.Errorf("%s does not vote", m.name)
		}
		return nil
	})
}

// wantWriteRefused proposes a write through the node. If the write succeeds, it fails the test with the message why.
func (m *testNode) wantWriteRefused(why string) {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), 10*m.testCluster.raftTimeout)
	defer cancel()
	if _, err := propose(ctx, m.cluster, command{Op: "put", Key: "a", Value: "lost"}); err == nil {
		m.t.Fatal(why)
	}
}

const journalFile = logFile + raftlog.JournalSuffix

// overwriteFiles copies the named files from dir over those in the node's data directory.
func (m *testNode) overwriteFiles(dir string, names ...string) {
	m.t.Helper()
	for _, name := range names {
		data, err := os.ReadFile(filepath.Join(dir, name))
		if err = errors.Join(err, os.WriteFile(filepath.Join(m.dir, name), data, 0o600)); err != nil {
			m.t.Fatal(err)
		}
	}
}

// A node with an outdated disk must not help to elect a leader that lacks acknowledged writes. It votes again when
// every other voter has answered.
func TestOutdatedDiskVotesAfterAllOthersAnswer(t *testing.T) {
	t.Parallel()

	for name, lose := range map[string]func(m *testNode, dir string, state *mapState){
		"a copy from this life": func(m *testNode, dir string, state *mapState) { m.dir, m.state = dir, state },
		"no raft log": func(m *testNode, _ string, _ *mapState) {
			if err := os.Remove(filepath.Join(m.dir, logFile)); err != nil {
				m.t.Fatal(err)
			}
		},
		"an old raft log in the same file": func(m *testNode, dir string, _ *mapState) {
			m.overwriteFiles(dir, logFile, journalFile)
		},
		"an old journal": func(m *testNode, dir string, _ *mapState) { m.overwriteFiles(dir, journalFile) },
		"no journal, and an old state": func(m *testNode, _ string, state *mapState) {
			if err := os.Remove(filepath.Join(m.dir, journalFile)); err != nil {
				m.t.Fatal(err)
			}
			m.state = state
		},
		"both databases over the newer files": func(m *testNode, dir string, state *mapState) {
			m.overwriteFiles(dir, logFile, journalFile)
			m.state = state
		},
		"a copy over the newer files": func(m *testNode, dir string, state *mapState) {
			m.overwriteFiles(dir, logFile, journalFile, identityFile)
			m.state = state
		},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			if name != "a copy from this life" {
				tier.Full(t)
			}

			h := newTestCluster(t)
			nodes := h.startNodes(3)
			ldr := waitLeader(t, nodes)
			forgets, absent := nodesExcept(nodes, ldr)[0], nodesExcept(nodes, ldr)[1]

			ldr.mustPut("a", "1")
			forgets.mustGet("a", "1")
			dir, state := forgets.saveDisk()

			absent.kill()
			ldr.mustPut("a", "2")
			forgets.mustGet("a", "2")
			eventually(t, func() error {
				if forgets.cluster.identity.get().Applied <= state.AppliedIndex() {
					return errors.New("the identity has not been written again")
				}
				return nil
			})

			ldr.kill()
			forgets.kill()
			lose(forgets, dir, state)
			forgets.start()
			absent.start()
			absent.wantWriteRefused("a disk that has forgotten an acknowledged write helped to elect a leader")

			forgets.kill() // The node must remember that its disk is outdated.
			forgets.start()
			absent.wantWriteRefused("after a restart, the node with the outdated disk helped to elect a leader")

			ldr.start()
			for _, m := range nodes {
				m.waitReady()
				m.mustGet("a", "2")
			}
			forgets.waitVoting()

			ldr.kill()
			absent.mustPut("a", "3")
			forgets.mustGet("a", "3")
		})
	}
}

// A node is restarted from a disk snapshot that predates its last three starts. Its peers must detect this from its
// boot history, and the node must stop voting until it has caught up.
func TestDiskFromAnEarlierBootIsDetected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		old := nodesExcept(nodes, waitLeader(t, nodes))[0]

		old.stop()
		dir, state := old.saveDisk()
		for range 3 {
			startAll(old)
			old.stop()
		}

		old.dir, old.state = dir, state
		identity, err := loadIdentity(dir)
		if err != nil {
			t.Fatal(err)
		}
		// Record the file ID of the copied log, so that the copy looks like a restored snapshot of the whole disk.
		if identity.Log, err = fileID(filepath.Join(dir, logFile)); err != nil {
			t.Fatal(err)
		}
		if err := writeIdentity(dir, identity); err != nil {
			t.Fatal(err)
		}

		absent := nodesExcept(nodes, waitLeader(t, nodesExcept(nodes, old)), old)[0]
		// Disconnect the two followers from each other. The leader still reaches both, so it keeps its majority.
		h.cut([]*testNode{old}, []*testNode{absent})
		startAll(old)
		old.mustPut("a", "1")
		eventually(t, func() error {
			if !old.cluster.identity.get().outdated() || old.cluster.Voting() {
				return errors.New("the node doesn't know yet that its disk is outdated")
			}
			return nil
		})

		h.net.Heal()
		old.waitVoting()
		eventually(t, func() error {
			if s := status(t, old); !s.Healthy {
				return fmt.Errorf("status = %+v, want a healthy cluster", s)
			}
			return nil
		})
	})
}

// Starts that fail, for example because of a wrong setting, don't make a disk look outdated, however many there are.
func TestFailedStartsDoNotOutdateTheDisk(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		m := nodesExcept(nodes, waitLeader(t, nodes))[0]
		m.stop()
		for range maxFormerBoots + 1 {
			if err := m.open(); err != nil {
				t.Fatal(err)
			}
			m.cluster.Close()
		}
		startAll(m)
		if m.cluster.identity.get().outdated() {
			t.Error("the disk counts as outdated, although only starts have failed")
		}
	})
}

// The cluster must keep its latest write when all nodes restart from copies of their disks, even though one copy lacks
// that write.
func TestClusterRestartsFromCopiedDisks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		nodes[0].mustPut("a", "1")
		behind := nodesExcept(nodes, waitLeader(t, nodes))[0]
		behind.kill()
		nodesExcept(nodes, behind)[0].mustPut("a", "2")
		for _, m := range nodes {
			m.kill()
			m.dir, m.state = m.saveDisk()
		}
		startAll(nodes...)
		for _, m := range nodes {
			m.waitVoting()
			m.mustGet("a", "2")
		}
	})
}

// A copy of a data directory is refused while the original runs: the two would vote twice.
func TestCopyIsRefusedWhileTheOriginalRuns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		second := h.newNode(nil)
		second.dir, second.state = nodes[0].saveDisk()
		second.start()
		select {
		case err := <-second.done:
			second.done <- err
			if !errors.Is(err, ErrCopied) {
				t.Errorf("the copy stopped with %v, want ErrCopied", err)
			}
		case <-time.After(testTimeout):
			t.Error("the copy of a running node is still running, want it to stop with ErrCopied")
		}
	})
}

// A node is moved to a copy of its disk, and then the original machine starts again. The original must stop with
// ErrCopied, and the copy must keep working.
func TestOriginalIsRefusedWhileItsCopyRuns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		original := nodesExcept(nodes, waitLeader(t, nodes))[0]

		original.kill()
		moved := h.newNode(nil)
		moved.dir, moved.state = original.saveDisk()
		startAll(moved)
		moved.waitVoting()
		moved.mustPut("a", "1")

		// Wait until all members know the copy's address. Before that, starting the original would stop the copy.
		eventually(t, func() error {
			for _, m := range nodesExcept(h.nodes, original) {
				if s, _ := m.cluster.raft.Server(moved.cluster.ID()); string(s.Address) != moved.address {
					return fmt.Errorf("%s has the old address", m.name)
				}
			}
			return nil
		})

		original.start()
		select {
		case err := <-original.done:
			original.done <- err
			if !errors.Is(err, ErrCopied) {
				t.Errorf("the original stopped with %v, want ErrCopied", err)
			}
		case <-time.After(testTimeout):
			t.Error("the original node is still running beside its copy, want it to stop with ErrCopied")
		}

		moved.mustPut("a", "2")
	})
}

// A node must vote again after it was moved to a copy of its disk and given a new advertised address, even though it
// also still responds at its old address.
func TestCopiedNodeVotesAgainUnderNewHostName(t *testing.T) {
	tier.Full(t)

	t.Parallel()
	for _, size := range []int{1, 3} {
		bubble.Run(t, fmt.Sprint(size), func(t *testing.T) {
			h := newTestCluster(t)
			nodes := h.startNodes(size)
			m := nodes[0]
			m.mustPut("a", "1")
			m.stop()
			m.dir, m.state = m.saveDisk()
			_, port, _ := net.SplitHostPort(m.address)
			m.cfg = func(c *Config) { c.Advertise = net.JoinHostPort("::ffff:127.0.0.1", port) } // a name that needs no DNS
			startAll(m)
			m.waitVoting()
			m.mustGet("a", "1")
		})
	}
}

// After a power cut, one machine stays dead. A node whose last journal record is torn can still vote. A node with
// earlier damage can't, and the status says why.
func TestNodeVotesWithTornJournalButNotWithDamagedOne(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	const block, header = 4096, 16
	for _, torn := range []bool{true, false} {
		bubble.Run(t, fmt.Sprint("torn=", torn), func(t *testing.T) {
			nodes := newTestCluster(t).startNodes(3)
			dead := waitLeader(t, nodes)
			harmed, other := nodesExcept(nodes, dead)[0], nodesExcept(nodes, dead)[1]

			dead.mustPut("a", "1")
			harmed.mustGet("a", "1")
			for _, m := range nodes {
				m.kill()
			}

			path := filepath.Join(harmed.dir, journalFile)
			journal, err := os.ReadFile(path)
			if torn {
				// Find the last record. Every record begins with the journal's 8-byte ID.
				last := bytes.LastIndex(journal, journal[:8])
				copy(journal[last+block:], journal[last:last+header])
			} else {
				journal[block+header]++
			}
			if err := errors.Join(err, os.WriteFile(path, journal, 0o600)); err != nil {
				t.Fatal(err)
			}

			harmed.start()
			other.start()
			if !torn {
				other.wantWriteRefused("a node with a damaged journal has voted")
				for _, n := range status(t, other).Nodes {
					if strings.HasPrefix(n.NotVoting, faultDamaged) != (n.ID == harmed.cluster.ID()) {
						t.Errorf("reason why %s doesn't vote = %q, want damage reported for exactly the damaged node",
							n.Name, n.NotVoting)
					}
				}
				dead.start()
			}

			harmed.waitVoting()
			harmed.mustGet("a", "1")
			harmed.mustPut("a", "2")
		})
	}
}

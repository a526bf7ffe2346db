package cluster

import (
	"errors"
	"strings"
	"testing"
	"time"

	"pier/test/kit/bubble"
)

// putDatabasesBack overwrites a stopped node's databases in place, as cp does, and leaves its identity file alone.
func (m *testNode) putDatabasesBack(dir string, state *mapState) {
	m.overwriteFiles(dir, logFile, journalFile)
	m.state = state
}

// wantFault opens a stopped node without running it, and checks why it finds its disk outdated.
func (m *testNode) wantFault(want string) {
	m.t.Helper()
	if err := m.open(); err != nil {
		m.t.Fatal(err)
	}

	got := m.cluster.identity.get().Fault
	m.cluster.Close()
	m.cluster = nil

	if got != want {
		m.t.Errorf("the fault of the disk = %q, want %q", got, want)
	}
}

// The regular record of the progress lags, so these copies are noticed only through the records at a start and a stop.
func TestRecentCopiesOfTheDatabasesAreDetected(t *testing.T) {
	t.Parallel()

	bubble.Run(t, "from before the last start", func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		m := nodesExcept(nodes, waitLeader(t, nodes))[0]

		m.stop()
		dir, state := m.saveDisk()
		startAll(m)
		m.waitVoting()
		sleepUntilNextContact()

		m.kill()
		m.putDatabasesBack(dir, state)
		m.wantFault(faultRolledBack)
	})

	bubble.Run(t, "from just before a stop", func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		m := nodesExcept(nodes, waitLeader(t, nodes))[0]
		sleepUntilNextContact()

		dir, state := m.saveDisk()
		m.mustPut("a", "1")
		m.mustGet("a", "1")

		m.stop()
		m.putDatabasesBack(dir, state)
		m.wantFault(faultRolledBack)
	})
}

func sleepUntilNextContact() { time.Sleep(2 * contactInterval) }

// A power cut takes the state back to its last flush, while the log has every entry. The other two nodes of three must
// then still elect a leader.
func TestStateThatLostItsUnflushedChangesStillVotes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		leader := waitLeader(t, nodes)
		m := nodesExcept(nodes, leader)[0]

		_, flushed := m.saveDisk()
		leader.mustPut("a", "1")
		eventually(t, func() error {
			if m.cluster.identity.get().Applied <= flushed.AppliedIndex() {
				return errors.New("the node has not recorded its progress")
			}
			return nil
		})

		leader.kill()
		m.kill()
		m.state = flushed
		m.wantFault("")

		startAll(m)
		m.mustGet("a", "1")
	})
}

// A leader may replace the uncommitted end of a log with fewer entries, so that end must not count as progress.
func TestEndOfTheLogIsNotRecordedAsProgress(t *testing.T) {
	n := &node{state: newMapState()}
	id := identity{Applied: 5}

	n.detectRewoundState(&id, 9)
	if id.Applied != 5 || id.ReplayTo != 9 {
		t.Errorf("Applied = %d and ReplayTo = %d, want 5 and 9", id.Applied, id.ReplayTo)
	}
}

func TestSingleNodeStartsWithOldDatabases(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := newTestCluster(t).startNodes(1)[0]
		m.mustPut("a", "1")
		m.stop()
		dir, state := m.saveDisk()

		startAll(m)
		m.mustPut("a", "2")
		m.stop()

		m.putDatabasesBack(dir, state)
		startAll(m)
		m.mustGet("a", "1")
		m.waitVoting()

		m.stop()
		m.wantFault("")
	})
}

// The databases are from the time when the node was alone. With them, it would form a second cluster.
func TestFormerOnlyVoterRefusesToStartWithOldDatabases(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		m := h.startNodes(1)[0]
		dir, state := m.saveDisk()

		startAll(h.newNode(func(c *Config) { c.Join = []string{m.address} }))
		eventually(t, func() error {
			if len(m.cluster.identity.get().Members) < 2 {
				return errors.New("the node has not recorded the new member")
			}
			return nil
		})

		m.stop()
		m.putDatabasesBack(dir, state)

		err := m.open()
		if err == nil || !strings.Contains(err.Error(), faultRolledBack) {
			t.Errorf("the start with old databases = %v, want a refusal that names the cause", err)
		}
	})
}

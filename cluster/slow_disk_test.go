package cluster

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"pier/internal/disk"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// wantRunning fails the test if one of the nodes has reported a fatal error.
func wantRunning(t *testing.T, nodes ...*testNode) {
	t.Helper()
	for _, m := range nodes {
		select {
		case err := <-m.fatal:
			t.Fatalf("a node has stopped unexpectedly: %v", err)
		default:
		}
	}
}

func without(nodes []*testNode, m *testNode) []*testNode {
	return slices.DeleteFunc(slices.Clone(nodes), func(x *testNode) bool { return x == m })
}

// A node with a hung disk keeps running if no other node can take over, or if the other disks hang too.
func TestNodesKeepRunningWhenAllDisksHang(t *testing.T) {
	t.Parallel()

	for _, size := range []int{1, 2, 3} {
		bubble.Run(t, fmt.Sprint(size), func(t *testing.T) {
			if size != 2 {
				tier.Full(t)
			}

			nodes := newTestCluster(t).startNodes(size)
			m := waitLeader(t, nodes)

			var releases []func()
			for _, x := range nodes {
				release := x.hangLog()
				defer release()
				releases = append(releases, release)
				go func() { _ = x.cluster.raft.Log.Set([]byte("key"), nil) }()
			}

			time.Sleep(3 * deadDiskSeconds * time.Second)
			wantRunning(t, nodes...)
			if err := m.cluster.cfg.Disk.Hang(); !errors.Is(err, disk.ErrHangs) {
				t.Errorf("Hang while the disk hangs = %v, want disk.ErrHangs", err)
			}

			for _, release := range releases {
				release()
			}
			m.mustPut("a", "1")
			time.Sleep(time.Second)
			if err := m.cluster.cfg.Disk.Hang(); err != nil {
				t.Errorf("Hang after the disk has recovered = %v, want nil", err)
			}
		})
	}
}

// When the leader's log hangs, the other nodes take over. The former leader exits only once no write to its disk
// completes any more.
func TestLeaderWithHungDiskIsReplacedAndThenExits(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		m := waitLeader(t, nodes)
		defer m.hangLog()()
		m.cluster.raft.Apply([]byte("{}"), 0)

		for range 2 * deadDiskSeconds {
			time.Sleep(time.Second)
			_ = m.cluster.cfg.Disk.Do(0, func() error { return nil })
		}

		next := waitLeader(t, without(nodes, m))
		next.mustPut("a", "1")

		err := m.cluster.reader.readIndex(t.Context())
		if behind, ok := errors.AsType[*BehindError](err); !ok || behind.Leader != next.cluster.ID() {
			t.Errorf("read on the node with the hung disk = %v, want a BehindError that names the new leader", err)
		}
		wantRunning(t, nodes...)

		select {
		case err := <-m.fatal:
			if !errors.Is(err, disk.ErrHangs) {
				t.Errorf("fatal error = %v, want disk.ErrHangs", err)
			}
		case <-time.After(65 * time.Second):
			t.Error("the node runs although every write has hung for over a minute, want it to stop with disk.ErrHangs")
		}
	})
}

// A read that fails only because of slow disks must not look like a lost quorum, which would allow stale tags to be
// served.
func TestSlowDiskIsNotReportedAsLostQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		m := waitLeader(t, nodes)
		m.kill()
		// Make the logs of both remaining nodes hang, which blocks the election.
		for _, x := range without(nodes, m) {
			defer x.hangLog()()
		}
		time.Sleep(8 * time.Second)
		for _, x := range without(nodes, m) {
			if err := x.cluster.reader.readIndex(t.Context()); !errors.Is(err, ErrBehind) || errors.Is(err, ErrNoQuorum) {
				t.Errorf("read while the disks hang = %v, want ErrBehind and not ErrNoQuorum", err)
			}
		}
	})
}

// After its disk has refused a write, a node keeps running and knows the leader. It neither leads nor votes.
func TestNodeWithAReadOnlyDiskNeitherLeadsNorVotes(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		m := waitLeader(t, nodes)

		m.readOnly.Store(true)
		m.mustPut("a", "1")
		next := waitLeader(t, without(nodes, m))
		next.mustPut("a", "2")

		if err := m.cluster.reader.readIndex(t.Context()); !errors.Is(err, ErrBehind) || !errors.Is(err, disk.ErrFaulty) {
			t.Errorf("read on the node with the read-only disk = %v, want ErrBehind and disk.ErrFaulty", err)
		}
		if status(t, next).Healthy {
			t.Error("the cluster counts as healthy, although a disk is read-only")
		}

		// Make the disk writable again. The node must still not vote, because its log may have lost a write.
		m.readOnly.Store(false)
		next.kill()
		time.Sleep(time.Minute)
		for _, x := range without(nodes, next) {
			if x.cluster.raft.Leading() {
				t.Error("a leader was elected although the majority needs the node whose disk failed, want no leader")
			}
		}
		wantRunning(t, without(nodes, next)...)
	})
}

func TestLeaderBacksOffFromAFullFollower(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		first := waitLeader(t, nodes)
		follower := without(nodes, first)[0]

		follower.full.Store(true)
		first.mustPut("a", "1")
		time.Sleep(30 * time.Second)

		if got := follower.refusals.Load(); got == 0 || got > 30 {
			t.Errorf("the full follower has refused %d appends, want 1 to 30", got)
		}

		follower.full.Store(false)
		follower.mustGet("a", "1")
	})
}

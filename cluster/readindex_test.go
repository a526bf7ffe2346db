package cluster

import (
	"testing"
	"time"

	"pier/test/kit/bubble"
)

// A new leader has its predecessor's last write in its log, but doesn't know that the write was acknowledged. A
// majority confirms its term all the same, so only the wait for an entry of that term prevents a stale read.
func TestNewLeaderServesNoReadBeforeItHasCommitted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startWithoutTimeouts(3)
		old := waitLeader(t, nodes)
		followers := nodesExcept(nodes, old)
		successor, voter := followers[0], followers[1]

		old.mustPut("tag", "first")
		successor.mustGet("tag", "first")
		voter.mustGet("tag", "first")

		// The successor gets the write, but the news of its commit is still on the way when the leader fails.
		h.cut([]*testNode{old}, []*testNode{voter})
		h.net.Delay(old.name, successor.name, 100*time.Millisecond)
		old.mustPut("tag", "second")
		h.net.Cut(old.name, successor.name)

		// The remaining voter's log hangs after its vote, and before the new leader's first entry arrives.
		h.net.Delay(successor.name, voter.name, 300*time.Millisecond)
		successor.cluster.raft.Transport.ElectNow()
		waitLeader(t, []*testNode{successor})
		release := voter.hangLog()
		defer release()

		if known := successor.state.value("tag"); known != "first" {
			t.Fatalf("the new leader's state has %q, want it not to have applied the last write yet", known)
		}
		if got, err := successor.get("tag"); err == nil {
			t.Errorf("a read before the new leader's first commit = %q, want an error", got)
		}

		release()
		successor.mustGet("tag", "second")
	})
}

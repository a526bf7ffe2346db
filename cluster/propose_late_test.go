package cluster

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"pier/internal/late"
	"pier/test/kit/bubble"
)

// countChecks returns a context with a check that always passes, and counts its calls.
func countChecks(ctx context.Context) (checked context.Context, calls, afterGaps *atomic.Int64) {
	calls, afterGaps = new(atomic.Int64), new(atomic.Int64)

	checked = late.WithCheck(ctx, time.Now(), func(_ context.Context, afterGap bool) error {
		calls.Add(1)
		if afterGap {
			afterGaps.Add(1)
		}
		return nil
	})
	return checked, calls, afterGaps
}

// The leader would run the check a second time if it asked the sender of a command for a confirmation.
func TestHealthyClusterChecksEachCommandOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		time.Sleep(2 * LateWindow)

		const commands = 5
		for _, m := range nodes {
			ctx, calls, afterGaps := countChecks(t.Context())

			for i := range commands {
				time.Sleep(time.Duration(i) * LateWindow) // An idle cluster is healthy too.
				nodes[i%len(nodes)].mustPut("other", "work")

				if _, err := propose(ctx, m.cluster, command{Op: "put", Key: "k", Value: "v"}); err != nil {
					t.Fatal(err)
				}
			}

			if calls.Load() != commands || afterGaps.Load() != 0 {
				t.Errorf("%d commands through %s ran their check %d times, and %d times after a gap, want %[1]d and 0",
					commands, m.name, calls.Load(), afterGaps.Load())
			}
		}
	})
}

// A pause stops the prober too, so the record of the last contact is all that shows it.
func TestPauseCountsAsAGap(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		only := newTestCluster(t).startNodes(1)[0]
		time.Sleep(2*LateWindow + time.Millisecond)

		ctx, _, afterGaps := countChecks(t.Context())
		time.Sleep(time.Millisecond)

		contact := &only.cluster.contact
		contact.mu.Lock()
		contact.heard = contact.heard.Add(-2 * LateWindow)
		contact.mu.Unlock()

		for range 2 {
			if _, err := propose(ctx, only.cluster, command{Op: "put", Key: "k", Value: "v"}); err != nil {
				t.Fatal(err)
			}
		}

		if afterGaps.Load() != 1 {
			t.Errorf("after a pause, the check was told of a gap %d times, want once", afterGaps.Load())
		}
	})
}

// The command has no client, like those of background work. Its node's kernel delivers it after the node has given up.
func TestForwardedCommandThatArrivesLateUndoesNothing(t *testing.T) {
	for _, ending := range []string{"timeout", "crash"} {
		bubble.Run(t, ending, func(t *testing.T) {
			h := newTestCluster(t)
			nodes := h.startNodes(3)
			leader := waitLeader(t, nodes)
			sender := nodesExcept(nodes, leader)[0]
			sender.mustPut("tag", "first")

			h.net.Freeze(sender.name)
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			if _, err := propose(ctx, sender.cluster, command{Op: "put", Key: "tag", Value: "older"}); err == nil {
				t.Fatal("a frozen node has committed a command, want an error")
			}
			if ending == "crash" {
				sender.kill()
			}

			leader.mustPut("tag", "newer")
			time.Sleep(LateWindow + time.Millisecond)
			h.net.Thaw(sender.name)

			time.Sleep(5 * time.Second)
			leader.mustGet("tag", "newer")
		})
	}
}

// Only the sender is slow, so its commands always reach the leader late. They must succeed nevertheless.
func TestLateCommandSucceedsWhileItIsWanted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.startNodes(3)
		leader := waitLeader(t, nodes)
		lagging := nodesExcept(nodes, leader)[0]

		release := lagging.hangLog()
		defer release()
		leader.mustPut("other", "work")
		time.Sleep(2 * LateWindow)

		ctx, calls, _ := countChecks(t.Context())
		if _, err := propose(ctx, lagging.cluster, command{Op: "put", Key: "k", Value: "v"}); err != nil {
			t.Fatal(err)
		}

		if calls.Load() != 2 {
			t.Errorf("a late command ran its check %d times, want once for the attempt and once for the leader", calls.Load())
		}
		leader.mustGet("k", "v")
	})
}

// Transfers and removals aren't commands, so they need their own confirmation.
func TestAbandonedChangeOfMembersHasNoEffect(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		nodes := newTestCluster(t).startNodes(3)
		leader := waitLeader(t, nodes)
		followers := nodesExcept(nodes, leader)
		target := followers[1].cluster.ID()

		ctx := late.WithCheck(t.Context(), time.Now(), func(context.Context, bool) error { return late.ErrAbandoned })

		for _, via := range []*testNode{leader, followers[0]} {
			if err := via.cluster.Transfer(ctx, target); err == nil {
				t.Fatalf("an abandoned transfer through %s has succeeded, want an error", via.name)
			}

			removal := removeRequest{ID: target, Force: true}
			err := atLeader(ctx, via.cluster.node, "remove", removal, via.cluster.removeHere)
			if !errors.Is(err, late.ErrAbandoned) {
				t.Fatalf("an abandoned removal through %s = %v, want late.ErrAbandoned", via.name, err)
			}
		}

		if members := leader.cluster.Members(); len(members) != len(nodes) {
			t.Errorf("%d members are left after abandoned removals, want %d", len(members), len(nodes))
		}
	})
}

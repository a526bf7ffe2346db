package cluster

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/cluster/raftnet"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

func TestRoundsOverlapOnlyIfTheyAreSlow(t *testing.T) {
	for _, c := range []struct {
		round, between time.Duration // how long a round takes, and the time between callers
		inFlight       int64
	}{
		{time.Millisecond, 30 * time.Microsecond, 1},
		{time.Second, 3 * time.Millisecond, maxRounds}, // until a round has ended, its duration is unknown
	} {
		t.Run(c.round.String(), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var clock atomic.Uint64
				var running, most atomic.Int64
				b := roundBatcher{tasks: new(raftnet.Tasks), limit: maxRounds, run: func() (uint64, error) {
					most.Store(max(most.Load(), running.Add(1)))
					defer running.Add(-1)
					defer time.Sleep(c.round)
					return clock.Add(1), nil
				}}

				var callers sync.WaitGroup
				for range 1000 {
					callers.Go(func() {
						called := clock.Add(1)
						if began, err := b.wait(t.Context()); err != nil || began < called {
							t.Errorf("a caller at tick %d got the round from tick %d, %v; want a round that began after the call",
								called, began, err)
						}
					})
					time.Sleep(c.between)
				}
				callers.Wait()

				if most.Load() != c.inFlight {
					t.Errorf("with read-index rounds that take %s, up to %d ran concurrently, want %d",
						c.round, most.Load(), c.inFlight)
				}

				<-b.tasks.Close()
				if _, err := b.wait(t.Context()); err == nil {
					t.Error("roundBatcher.wait succeeded after the shutdown, want an error")
				}
			})
		})
	}
}

// A linearizable read must take one network round trip on a voter, and two on a non-voter. The fake clock advances only
// for network delays, so the latency reveals the number of round trips.
func TestReadTakesOneRoundTripOnVotersAndTwoOnNonVoters(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		const roundTrip, clients, reads = 100 * time.Millisecond, 8, 5
		h := newTestCluster(t)
		nodes := h.newNodes(4)
		nodes[3].editConfig(nonVoter)
		startAll(nodes...)

		for i, a := range nodes {
			for _, b := range nodes[:i] {
				h.net.RoundTrip(a.name, b.name, roundTrip)
			}
		}

		ldr := waitLeader(t, nodes)
		for m, want := range map[*testNode]float64{ldr: 1, nodesExcept(nodes, ldr)[0]: 1, nodes[3]: 2} {
			// Warm up, so that opening connections isn't part of the measurement.
			m.mustGet("a", "")
			m.mustGet("a", "")

			var total atomic.Int64
			var all sync.WaitGroup
			for range clients {
				all.Go(func() {
					for range reads {
						began := time.Now()
						if _, err := m.get("a"); err != nil {
							t.Error(err)
						}
						total.Add(int64(time.Since(began)))
						time.Sleep(time.Millisecond)
					}
				})
				time.Sleep(roundTrip / 9)
			}
			all.Wait()

			if got := float64(total.Load()) / float64(clients*reads*roundTrip); got < want || got > 1.2*want {
				t.Errorf("a read at the %s takes %.2f round trips, want %v", m.cluster.Role(), got, want)
			}
		}
	})
}

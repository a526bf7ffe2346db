package cluster

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/cluster/raftnet"
	"pier/test/kit/bubble"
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
					t.Errorf("rounds of %s: %d in flight, want %d", c.round, most.Load(), c.inFlight)
				}

				<-b.tasks.Close()
				if _, err := b.wait(t.Context()); err == nil {
					t.Error("a round ran after the shutdown")
				}
			})
		})
	}
}

// The bubble's clock counts only the network's delays.
func TestRoundTripsOfReads(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const roundTrip, clients, reads = 100 * time.Millisecond, 8, 5
		h := newTestCluster(t)
		nodes := h.newNodes(4)
		nodes[3].set(nonVoter)
		startAll(nodes...)

		for i, a := range nodes {
			for _, b := range nodes[:i] {
				h.net.RoundTrip(a.name, b.name, roundTrip)
			}
		}

		ldr := leader(t, nodes)
		for m, want := range map[*testNode]float64{ldr: 1, others(nodes, ldr)[0]: 1, nodes[3]: 2} {
			m.mustGet("a", "") // opens the connections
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

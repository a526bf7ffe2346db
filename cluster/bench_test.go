package cluster

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"pier/cluster/transport"
	"pier/test/kit/ports"
)

// BenchmarkPropose measures how many commands per second a cluster of three nodes commits to fsynced logs, for several
// numbers of concurrent proposals.
func BenchmarkPropose(b *testing.B) {
	for _, inFlight := range []int{1, 64, 256} {
		b.Run(fmt.Sprintf("inflight=%d", inFlight), func(b *testing.B) {
			nodes := startOnLoopback(b)
			waitLeader(b, nodes)
			runInFlight(b, inFlight, func(i int64) error { return nodes[i%3].put(fmt.Sprint(i%1000), "x") })
		})
	}
}

// BenchmarkReadIndex measures linearizable reads a second on a follower.
func BenchmarkReadIndex(b *testing.B) {
	for _, inFlight := range []int{1, 64} {
		b.Run(fmt.Sprintf("inflight=%d", inFlight), func(b *testing.B) {
			nodes := startOnLoopback(b)
			follower := nodesExcept(nodes, waitLeader(b, nodes))[0]
			runInFlight(b, inFlight, func(int64) error { return follower.cluster.reader.readIndex(b.Context()) })
		})
	}
}

// startOnLoopback starts three nodes on the machine's own network.
func startOnLoopback(b *testing.B) []*testNode {
	h := newTestCluster(b)
	h.cfg = func(c *Config) { c.Network = transport.System() }
	var addresses []string
	for range 3 {
		m := h.newNode(func(c *Config) { c.Join, c.BootstrapExpect = addresses, 3 })
		m.address = ports.Address(b)
		addresses = append(addresses, m.address)
	}
	startAll(h.nodes...)
	return h.nodes
}

// runInFlight calls do b.N times from n goroutines, and reports the rate.
func runInFlight(b *testing.B, n int, do func(i int64) error) {
	var next atomic.Int64
	var all sync.WaitGroup

	b.ResetTimer()
	for range n {
		all.Go(func() {
			for {
				i := next.Add(1)
				if i > int64(b.N) {
					return
				}
				if err := do(i); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	all.Wait()

	b.StopTimer()
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "ops/s")
}

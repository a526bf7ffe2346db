package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/cluster/gossip"
	"pier/cluster/health"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// newNamedNodes returns three nodes that know each other, and listen, by names such as n1:7000.
func (h *testCluster) newNamedNodes() (nodes []*testNode) {
	for i := range 3 {
		name := fmt.Sprint("n", i+1)
		h.net.SetName(name, fmt.Sprint("10.0.0.", i+1))
		nodes = append(nodes, h.newNode(func(c *Config) {
			c.Listen, c.Advertise = name+":7000", name+":7000"
			c.Join, c.BootstrapExpect = []string{"n1:7000", "n2:7000", "n3:7000"}, 3
		}))
	}
	return nodes
}

// waitHealthy waits until each node finds the cluster healthy, and its gossip reaches all others by UDP.
func waitHealthy(t *testing.T, nodes []*testNode) {
	t.Helper()
	eventually(t, func() error {
		for _, m := range nodes {
			unheard := slices.ContainsFunc(m.cluster.Members(), func(o health.Member) bool { return o.State != gossip.Alive })
			if s := status(t, m); !s.Healthy || len(s.Nodes) != len(nodes) || unheard ||
				len(m.cluster.UDPUnreachable(t.Context())) > 0 {
				return fmt.Errorf("%s isn't healthy or doesn't reach all members: %+v", m.name, m.cluster.Members())
			}
		}
		return nil
	})
}

func TestClusterWorksWithoutDNS(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	for name, fail := range map[string]func(h *testCluster){
		"timeouts":      func(h *testCluster) { h.net.SilenceDNS(true) },
		"no such names": func(h *testCluster) { h.net.SetName("n1"); h.net.SetName("n2"); h.net.SetName("n3") },
	} {
		bubble.Run(t, name, func(t *testing.T) {
			h := newTestCluster(t)
			nodes := h.newNamedNodes()
			startAll(nodes...)
			waitHealthy(t, nodes)

			fail(h)
			time.Sleep(time.Minute)
			for _, m := range nodes {
				m.mustPut("a", m.name)
			}

			for _, m := range nodes {
				m.kill()
			}
			began := time.Now()
			startAll(nodes...)
			if took := time.Since(began); took > 15*time.Second {
				t.Errorf("the start without DNS took %s, want at most 15s", took)
			}

			nodes[0].mustGet("a", "n3")
			waitHealthy(t, nodes)
			if names := nodes[0].cluster.Unresolved(t.Context()); !slices.Equal(names, []string{"n1", "n2", "n3"}) {
				t.Errorf("unresolved names = %v, want [n1 n2 n3]", names)
			}
		})
	}
}

func TestClusterStaysHealthyWhenDNSRecordsChange(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		nodes := h.newNamedNodes()
		startAll(nodes...)
		nodes[2].kill()
		h.net.SetName("n3", "10.0.0.33")
		startAll(nodes[2])
		waitHealthy(t, nodes)
		if names := nodes[0].cluster.Unresolved(t.Context()); len(names) > 0 || nodes[2].cluster.Addr() != "10.0.0.33:7000" {
			t.Errorf("unresolved names = %v, address of n3 = %s; want none and 10.0.0.33:7000", names, nodes[2].cluster.Addr())
		}

		h.net.SetName("n3", "10.0.0.99") // DNS now returns a wrong address.
		time.Sleep(2 * time.Second)
		nodes[0].kill()
		startAll(nodes[0])
		waitHealthy(t, nodes)
	})
}

// Three nodes must form a cluster from a single DNS name in --join. At first the name resolves to too few nodes. It
// also resolves to each node's own address, and to IPv6 addresses on which no node listens.
func TestNameInJoinStandsForAllItsAddresses(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		h := newTestCluster(t)
		var nodes []*testNode
		var ips []string
		for i := range 3 {
			ip := fmt.Sprint("10.0.0.", i+1)
			ips = append(ips, ip, fmt.Sprint("fd00::", i+1))
			h.net.SetName("tasks", ips...)
			m := h.newNode(func(c *Config) { c.Listen, c.Join, c.BootstrapExpect = ip+":7000", []string{"tasks:7000"}, 3 })
			m.start()
			nodes = append(nodes, m)
			time.Sleep(3 * time.Second)
		}
		waitHealthy(t, nodes)
	})
}

func TestSilentAddressesCannotFormASecondCluster(t *testing.T) {
	// In the keys, each word is a host name in --join, and each character is one of its addresses: 4 and 6 are IPv4 and
	// IPv6 addresses that respond, x and y are ones that don't. The value says whether the bootstrap must wait.
	for seeds, blocks := range map[string]bool{
		"444": false, "444yyy": false, "xxx666": false, "444xx": false, "4y 4y 4y": false,
		"444xxx": true, "4x 4x 4x": true, "444 x": true, "444xxx666yyy": true,
	} {
		var all []greeting
		for i, seed := range strings.Fields(seeds) {
			for _, letter := range seed {
				g := greeting{seed: fmt.Sprint(i), ipv4: letter == '4' || letter == 'x'}
				if letter >= 'x' {
					g.err = errors.New("silent")
				}
				all = append(all, g)
			}
		}

		if got := silentIn(all, 3); len(got) > 0 != blocks {
			t.Errorf("with the seeds %q, the bootstrap waits for %v; want it to wait: %t", seeds, got, blocks)
		}
	}
}

// Machines that share a host name all advertise the same address. No cluster forms until the addresses are corrected.
func TestWrongAdvertisedAddressesBlockTheBootstrap(t *testing.T) {
	tier.Full(t)

	t.Parallel()

	for name, wrong := range map[string][]int{"all": {0, 1, 2}, "first": {0}, "last": {2}} {
		bubble.Run(t, name, func(t *testing.T) {
			h := newTestCluster(t)
			h.net.SetName("raspberrypi", "127.0.1.1")
			nodes := h.newNodes(3)
			right := nodes[0].cfg
			for _, i := range wrong {
				nodes[i].cfg = func(c *Config) { right(c); c.Advertise = "raspberrypi:7000" }
			}

			for _, m := range nodes {
				m.start()
			}
			time.Sleep(10 * time.Second)

			for i, m := range nodes {
				fault := fmt.Sprint(m.cluster.JoinFault())
				if told := strings.Contains(fault, "--cluster-advertise"); len(m.cluster.Members()) > 0 ||
					!told && !slices.Equal(wrong, []int{i}) {
					t.Errorf("%s has %d members and the join fault %q, want no members and advice about --cluster-advertise",
						m.name, len(m.cluster.Members()), fault)
				}
				m.stop()
				m.cfg = right
			}

			startAll(nodes...)
		})
	}
}

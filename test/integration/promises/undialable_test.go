package promises

import (
	"testing"
	"time"

	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

func blockPort(c *harness.Cluster, x *harness.Node) { c.Net.BlockTCP(x.Name) }

func misadvertise(c *harness.Cluster, x *harness.Node) {
	x.Flags += " --cluster-advertise=" + c.Net.Address()
}

// wantRolloutHeld checks that the nodes' restart probes never pass, for longer than a node waits before it stands in.
func wantRolloutHeld(t *testing.T, nodes ...*harness.Node) {
	t.Helper()

	for start := time.Now(); time.Since(start) < 80*time.Second; time.Sleep(500 * time.Millisecond) {
		for _, x := range nodes {
			wantRestartProbeFailure(t, x, "")
		}
	}
	for _, x := range nodes {
		wantRestartProbeFailure(t, x, "--cluster-advertise")
	}
}

func TestUndialableNodeHoldsUpARollout(t *testing.T) {
	for name, test := range map[string]struct {
		flags      []string
		sick, dead int
		inject     func(*harness.Cluster, *harness.Node)
	}{
		"blocked port":  {flags: make([]string, 3), sick: 1, inject: blockPort},
		"wrong address": {flags: make([]string, 3), sick: 1, inject: misadvertise},
		"two nodes":     {flags: make([]string, 2), sick: 1, inject: blockPort},
		"two of five":   {flags: make([]string, 5), sick: 2, inject: blockPort},
		"dead peer":     {flags: make([]string, 3), sick: 1, dead: 1, inject: blockPort},
		"cache node":    {flags: []string{"", "", "", "--capacity=0"}, sick: 1, inject: blockPort},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			if name != "blocked port" {
				tier.Full(t)
			}

			c := harness.StartWithFlags(t, "", test.flags...)
			awaitRestartProbes(c, time.Minute, c.Nodes...)
			for _, x := range c.Nodes[:test.dead] {
				x.Kill()
			}

			sick := c.Nodes[len(c.Nodes)-test.sick:]
			for _, x := range sick {
				x.Stop()
				test.inject(c, x)
				x.Start()
			}
			wantRolloutHeld(t, sick...)

			c.Net.Heal()
			if name == "wrong address" {
				sick[0].Stop()
				sick[0].Flags = ""
				sick[0].Start()
			}
			awaitRestartProbes(c, time.Minute, sick...)
		})
	}
}

func TestUndialableNodeStandsInIfNoOtherNodeIsReady(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		awaitRestartProbes(c, time.Minute, c.Nodes...)

		x, others := c.Nodes[0], c.Nodes[1:]
		x.Stop()
		blockPort(c, x)
		x.Start()
		wantRolloutHeld(t, x)

		for _, other := range others {
			other.Kill()
		}
		time.Sleep(5 * time.Second)
		serveStale(c, x)
		awaitRestartProbes(c, 30*time.Second, x)

		for _, other := range others {
			blockPort(c, other)
			other.Start()
		}
		serveStale(c, others...)
		awaitRestartProbes(c, 2*time.Minute, c.Nodes...)

		c.Net.Heal()
		c.WaitReady()
	})
}

func TestOnePeerDoesNotHoldUpARollout(t *testing.T) {
	tier.Full(t)

	for name, inject := range map[string]func(*harness.Cluster){
		"broken link": func(c *harness.Cluster) { c.Net.Refuse(c.Nodes[1].Name, c.Nodes[0].Name) },
		"frozen peer": func(c *harness.Cluster) { c.Net.Freeze(c.Nodes[1].Name) },
	} {
		bubble.Run(t, name, func(t *testing.T) {
			c := harness.Start(t, 3)
			defer c.Net.Heal()
			awaitRestartProbes(c, time.Minute, c.Nodes...)

			x := c.Nodes[0]
			x.Stop()
			inject(c)
			x.Start()
			awaitRestartProbes(c, 40*time.Second, x)
		})
	}
}

package promises

import (
	"io"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/datadir"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// These tests replace machines with ones that have other addresses, as an autoscaling group does. No image may be
// lost.

func startMachine(c *harness.Cluster, flags string) *harness.Node {
	x := c.Add()
	x.Flags = flags
	x.Start()
	return x
}

// This test follows "Replace machines automatically" in docs/guides/operations.md.
func TestMachinesAreReplacedAtNewAddressesIfTheOldNodesLeave(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		const flags = "--replicas=2"
		c := harness.StartWithFlags(t, flags, "", "", "")
		images := push(c, 10, 1000)

		for i, old := range slices.Clone(c.Nodes) {
			startMachine(c, flags)
			awaitRestartProbes(c, 2*time.Minute, c.Nodes[i:]...)

			c.Must(client.LeaveCluster.Run(t.Context(), old.Control(), client.LeaveRequest{}))
			old.Kill()
		}

		last := c.Nodes[5]
		c.Must(last.PushPatiently(harness.NewImage("team/app", "later", 1000)))
		for _, image := range images {
			c.Must(last.Pull(image))
		}
	})
}

func TestNewNodeStopsARolloutThatLeavesDeadMembersBehind(t *testing.T) {
	tier.Full(t)

	for name, test := range map[string]struct {
		images int
		// replaced is how many machines stop after their successors are ready. If it is 0, a machine stops first.
		replaced int
	}{
		"stop first":     {images: 1},
		"start first":    {images: 1, replaced: 2},
		"empty registry": {},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			c := harness.Start(t, 3)
			awaitRestartProbes(c, time.Minute, c.Nodes...)
			push(c, test.images, 1000)

			var dead []string
			for _, old := range c.Nodes[:max(1, test.replaced)] {
				if test.replaced > 0 {
					awaitRestartProbes(c, 2*time.Minute, startMachine(c, ""))
				}

				dead = append(dead, old.ID())
				old.Stop()
			}

			x := startMachine(c, "")
			time.Sleep(90 * time.Second)
			wantRestartProbeFailure(t, x, "pier cluster remove")
			c.Must(x.Push(harness.NewImage("team/app", "later", 1000)))

			for _, id := range dead {
				c.Must(client.RemoveNode.Run(t.Context(), x.Control(), client.RemoveRequest{Node: id}))
			}
			awaitRestartProbes(c, time.Minute, x)
		})
	}
}

func TestNewNodeThatWaitsForADeadMemberStandsInForTheOthers(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, image := harness.StartWithImage(t, 3)
		awaitRestartProbes(c, time.Minute, c.Nodes...)
		c.Nodes[0].Kill()

		x := startMachine(c, "")
		time.Sleep(30 * time.Second)
		wantRestartProbeFailure(t, x, "pier cluster remove")

		c.Nodes[1].Kill()
		c.Nodes[2].Kill()
		serveStale(c, x)
		awaitRestartProbes(c, 2*time.Minute, x)
		c.Must(x.PullDigests(image))

		c.Nodes[1].Start()
		c.Nodes[2].Start()
		c.WaitReady()
	})
}

// Automation relies on the response to its request to leave. A slow request stands in for a response that is late.
func TestNodeThatHasLeftFinishesItsResponses(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		x := c.Follower()
		socket := filepath.Join(x.Dir, datadir.SocketFile)

		conn, err := c.DialContext(t.Context(), "unix", socket)
		c.Must(err)
		defer func() { _ = conn.Close() }()

		const head = "POST /api/v1/cluster/drain HTTP/1.1\r\nHost: pier\r\nContent-Type: application/json\r\n"
		_, err = io.WriteString(conn, head+"Content-Length: 2\r\n\r\n{")
		c.Must(err)

		c.Must(client.LeaveCluster.Run(t.Context(), x.Control(), client.LeaveRequest{}))

		// Requests get five seconds from the moment at which the node stops accepting connections.
		c.Eventually("the node refuses new connections", func() bool {
			probe, err := c.DialContext(t.Context(), "unix", socket)
			if err != nil {
				return true
			}

			_ = probe.Close()
			return false
		})
		time.Sleep(4 * time.Second)

		_, _ = io.WriteString(conn, "{")
		if response, err := io.ReadAll(conn); len(response) == 0 {
			t.Errorf("the slow request got no response (%v), want one", err)
		}

		c.Eventually("the node stops", x.Ended)
	})
}

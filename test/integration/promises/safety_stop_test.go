package promises

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

func TestSecondDrainIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 3)
		first := c.Nodes[0]
		if !okToStop(c, "n2") || !okToStop(c, "n3") || okToStop(c, "n2,n3") {
			t.Error("CheckStop gave a wrong verdict, want it to approve n2 alone and n3 alone, but not both together")
		}

		c.Must(drain(c, first, c.Nodes[1]))
		wantRefusal(t, drain(c, first, c.Nodes[2]), "n2 is drained")
		wantRefusal(t, remove(c, c.Nodes[2]), "no quorum")

		if okToStop(c, "n3") || !okToStop(c, "n2") {
			t.Error("CheckStop gave a wrong verdict after n2 was drained, want it to approve n2 and refuse n3")
		}
		if status(c, first).Nodes[2].Draining {
			t.Error("n3 is marked as draining although its drain was refused")
		}

		c.Nodes[1].Stop()
		wantPushesAndPullsWithout(c, c.Nodes[1], img)
		c.Nodes[1].Start()
		c.WaitReady()

		c.Must(client.DrainNode.Run(t.Context(), first.Control(), client.DrainRequest{Node: "n3", Force: true}))
	})
}

func TestOnlyOneOfThreeConcurrentDrainsIsApproved(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, _ := harness.StartWithImage(t, 3)

		var approved atomic.Int32
		var operators sync.WaitGroup
		for _, x := range c.Nodes {
			operators.Go(func() {
				if drain(c, x, x) == nil {
					approved.Add(1)
				}
			})
		}
		operators.Wait()

		if approved.Load() != 1 {
			t.Errorf("%d simultaneous drains were approved, want 1", approved.Load())
		}
	})
}

func TestFullDiskMakesAStopUnsafe(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, _ := harness.StartWithImage(t, 3)
		c.Nodes[2].Disk.Fill(0)
		defer c.Nodes[2].Disk.Free()

		wantRefusal(t, drain(c, c.Nodes[0], c.Nodes[1]), "n3 has a full disk")
		c.Must(drain(c, c.Nodes[0], c.Nodes[2]))
	})
}

func TestPushesStillWorkAfterRemovingADeadNode(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=3", "--zone=a", "--zone=b", "--zone=c", "--capacity=0 --voter=false")
		killAndAwaitDetection(c.Nodes[2])

		c.Must(remove(c, c.Nodes[2]))
		wantReplicas(c, push(c, 1, 1000), 2)
	})
}

func TestLeaveSaysWhatItIsWaitingFor(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=2", "", "--capacity=1MB", "")
		image := push(c, 1, 12<<20)[0]
		awaitReplication(c)

		small, leaver := c.Nodes[1], c.Nodes[2]
		small.Disk.Resize(48 << 20)
		small.Disk.Fill(23 << 20) // 11 MiB above the reserve, which is a quarter of this disk
		defer small.Disk.Free()

		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		go func() { _ = client.LeaveCluster.Run(ctx, leaver.Control(), client.LeaveRequest{}) }()

		c.Eventually("the status names the node without free space", func() bool {
			return strings.Contains(status(c, c.Nodes[0]).Nodes[2].WaitingFor, "copy 1 blob (12 MiB); n2 has only")
		})

		// Draining a node that is in the middle of leaving must be refused, because interrupting the leave command would also
		// cancel the drain.
		for _, through := range c.Nodes {
			wantRefusal(t, drain(c, through, leaver), "under way")
		}

		interrupt()
		c.Eventually("the interrupted node is no longer draining", func() bool {
			return !status(c, c.Nodes[0]).Nodes[2].Draining
		})

		c.Must(client.LeaveCluster.Run(t.Context(), leaver.Control(), client.LeaveRequest{Force: true}))
		leaver.Kill()
		c.Must(c.Nodes[0].PullPatiently(image))
	})
}

func TestForcedLeaveStillCopiesWhatItCan(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=1", "--capacity=900TiB", "--capacity=1MB --replication-rate=10KiB")
		images := pushLarge(c, 1)

		c.Must(client.LeaveCluster.Run(t.Context(), c.Nodes[0].Control(), client.LeaveRequest{Force: true}))
		c.Nodes[0].Kill()
		wantReplicas(c, images, 1)
	})
}

func isReadyForRestart(x *harness.Node) bool {
	_, _, err := x.Want(http.StatusOK, http.MethodGet, "/readyz?for=restart", nil)
	return err == nil
}

func TestRestartProbeWaitsForItsVoteAndItsBlobs(t *testing.T) {
	for name, flags := range map[string]string{"vote": "", "blobs": " --replication-rate=4KiB"} {
		bubble.Run(t, name, func(t *testing.T) {
			if name != "blobs" {
				tier.Full(t)
			}

			c := harness.Start(t, 3)
			images := pushLarge(c, 1)
			replaced := c.Nodes[2]
			replaced.Kill()
			replaced.Wipe()
			replaced.Flags = flags
			replaced.Start()

			c.Eventually("the new node is ready", func() bool { return isReadyForRestart(replaced) })
			wantReplicas(c, images, 3)

			c.Nodes[1].Stop()
			push(c, 1, 1000)
			if !isReadyForRestart(replaced) {
				t.Error("the replaced node's restart probe failed after another node stopped, want it to keep passing")
			}
		})
	}
}

func TestRestartProbeWaitsForNoOtherNode(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "", "", "", "", "--voter=false")
		killAndAwaitDetection(c.Nodes[1])
		restart(c, "", c.Nodes[2:]...)
		time.Sleep(5 * time.Second)

		for _, x := range c.Nodes[2:] {
			if !isReadyForRestart(x) {
				t.Errorf("the restart probe of %s fails while another node is down, want it to pass", x.Name)
			}
		}
	})
}

// If the write quorum requires all nodes, stopping one is unsafe. Draining the node first lowers the quorum, so pushes
// must keep working after it stops.
func TestDrainLowersAWriteQuorumThatNeedsAllNodes(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--write-quorum=3", "", "", "")
		if okToStop(c, "n3") {
			t.Error("CheckStop approved stopping n3 although the write quorum needs all three nodes, want a refusal")
		}

		c.Must(drain(c, c.Nodes[0], c.Nodes[2]))
		c.Nodes[2].Stop()
		push(c, 1, 1000)
	})
}

func TestDrainOfADeadNodeNeedsForce(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=1", "--capacity=900TiB", "--capacity=1MB", "--capacity=1MB")
		dead, through := c.Nodes[0], c.Nodes[1]
		push(c, 1, 1000)
		killAndAwaitDetection(dead)

		wantRefusal(t, drain(c, through, dead), "start the node if it is down")
		c.Must(client.DrainNode.Run(t.Context(), through.Control(), client.DrainRequest{Node: dead.Name, Force: true}))
	})
}

// One of three nodes is drained but still running, and another has a full disk. The status reports that pushes work, so
// a push must succeed by storing a replica on the drained node.
func TestDrainedNodeStandsInForAFullOne(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=2", "", "", "")
		c.Must(drain(c, c.Nodes[0], c.Nodes[1]))
		c.Nodes[2].Disk.Fill(0)

		if s := status(c, c.Nodes[0]); !s.TakesPushes {
			t.Fatalf("status with one drained and one full node = %+v, want pushes to be accepted", s)
		}
		c.Must(c.Nodes[0].Push(harness.NewImage("team/app", "1", 1000)))
	})
}

package promises

import (
	"bytes"
	"os"
	"testing"
	"time"

	"pier/api/client"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

func TestStatusReportsUnderReplicationAfterARemoval(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=2", "", "", "", "--capacity=900TiB")
		first, survivors, lost := c.Nodes[0], c.Nodes[:3], c.Nodes[3]
		images := pushLarge(c, 8)
		awaitReplication(c)
		restart(c, slowly, survivors...)

		killAndAwaitDetection(lost)
		c.Must(remove(c, lost))

		s := status(c, first)
		if s.Healthy || !s.UnderReplicated || s.LayersCanFail != 0 || s.LacksLayers {
			t.Errorf("status while layers have one replica = %+v, want unhealthy and under-replicated, with LayersCanFail 0", s)
		}
		if okToStop(c, "n1") && okToStop(c, "n2") && okToStop(c, "n3") {
			t.Error("CheckStop approved each of n1, n2 and n3, want a refusal for a node with a layer's last replica")
		}

		wantText(c, first, "/metrics",
			`pier_tolerated_node_failures{operation="pull"} 0`, "pier_cluster_healthy 0", "pier_cluster_under_replicated 1")
		wantText(c, first, "/-/cluster", "too few replicas", "If one more node fails, pulls may fail")
		wantFinding(c, "too few replicas")

		restart(c, "--replication-rate=0", survivors...)
		if s := awaitReplication(c); s.LayersCanFail != 1 {
			t.Errorf("status after the repair = %+v, want pulls to tolerate one failure", s)
		}
		wantReplicas(c, images, 2)
	})
}

// nearlyFill fills a node's disk so far that it can still store manifests, but other nodes have to store the layers.
func nearlyFill(x *harness.Node) {
	const reserve = 272 << 20 // the space reserved for logs on a disk of this size

	x.Disk.Resize(10 << 30)
	x.Disk.Fill(reserve + 50<<20)
}

func TestStatusIsUnhealthyWhileTheSecondZoneIsFull(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=3 --zone=main", "", "", "", "--zone=second --voter=false")
		second := c.Nodes[3]
		nearlyFill(second)
		push(c, 3, 1000)
		time.Sleep(15 * time.Second)

		if s := status(c, c.Nodes[0]); s.Healthy || s.Zones[0].LayersSurvive || s.LayersCanFail != 2 {
			t.Errorf("status with all replicas in one zone = %+v, "+
				"want unhealthy, with pulls surviving two nodes but not the zone", s)
		}

		second.Disk.Free()
		if s := awaitReplication(c); !s.Zones[0].LayersSurvive {
			t.Errorf("status after freeing the second site's disk = %+v, want pulls to survive the loss of the main site", s)
		}
	})
}

func TestNearlyFullDiskKeepsTheClusterHealthy(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=2", "", "", "--capacity=900TiB")
		nearlyFill(c.Nodes[2])
		images := push(c, 3, 1000)

		if s := awaitReplication(c); s.LayersCanFail != 1 || s.CanFail != 0 {
			t.Errorf("status while only two nodes accept layers = %+v, want LayersCanFail 1 and CanFail 0", s)
		}
		wantReplicas(c, images, 2)
	})
}

func TestPushesDontMakeTheStatusFlap(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "", "", "", "--replication-rate=2MiB")
		awaitReplication(c)

		for range 15 {
			pushLarge(c, 1)
			if s := status(c, c.Nodes[1]); !s.Healthy || s.CanFail != 1 || s.LayersCanFail != 2 {
				t.Fatalf("status right after a push = %+v, want healthy with CanFail 1 and LayersCanFail 2", s)
			}
		}
	})
}

// During a new upload's grace period, the cluster stays healthy, but its fault tolerance counts only existing replicas.
func TestSlowUploadLowersTheToleranceAtOnce(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--write-quorum=1", "", slowly, slowly)
		awaitReplication(c)
		pushLarge(c, 1)

		if s := status(c, c.Nodes[1]); !s.Healthy || s.LayersCanFail != 0 || okToStop(c, "n1") {
			t.Errorf("status right after the push = %+v, want healthy with LayersCanFail 0, and n1 unsafe to stop", s)
		}

		time.Sleep(model.UploadGrace)
		if s := status(c, c.Nodes[1]); s.Healthy {
			t.Errorf("status after the grace period = %+v, want unhealthy", s)
		}

		restart(c, "--replication-rate=0", c.Nodes[1:]...)
	})
}

func TestLastReplicaIsRepairedBeforeOthersAreDropped(t *testing.T) {
	tier.Full(t)

	for name, giveUpOthers := range map[string]func(*harness.Cluster){
		"release": func(c *harness.Cluster) {
			c.Must(setReplication(c, client.ReplicationRequest{Replicas: new(1)}))
			c.Eventually("the other node releases its replicas", func() bool {
				return status(c, c.Nodes[0]).Nodes[1].Blobs == 0
			})
		},
		"leave": func(c *harness.Cluster) {
			c.Must(client.LeaveCluster.Run(c.T.Context(), c.Nodes[1].Control(), client.LeaveRequest{}))
			c.Nodes[1].Kill()
		},
		"remove": func(c *harness.Cluster) {
			c.Eventually("the node is removed", func() bool { return remove(c, c.Nodes[1]) == nil })
			c.Nodes[1].Kill()
		},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			c := harness.StartWithFlags(t, "", "--capacity=900TiB", "--capacity=1MB")
			image := push(c, 1, 2<<20)[0]
			awaitReplication(c)

			for d, content := range image.Blobs {
				path := c.Nodes[0].BlobPath(d)
				info, err := os.Stat(path)
				c.Must(err)
				c.Must(os.WriteFile(path, make([]byte, len(content)), 0o600))
				c.Must(os.Chtimes(path, time.Time{}, info.ModTime()))
			}

			giveUpOthers(c)

			for d, content := range image.Blobs {
				if stored, err := os.ReadFile(c.Nodes[0].BlobPath(d)); !bytes.Equal(stored, content) {
					t.Errorf("the last replica of %s is damaged (%v)", d, err)
				}
			}
		})
	}
}

// A disk with only a few MiB free above its reserved space can't accept uploads. Both the cluster status and `pier
// doctor` must report it as full.
func TestDoctorAgreesThatADiskIsFull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		c.Nodes[0].Disk.Resize(16 << 20)
		c.Nodes[0].Disk.Fill(10 << 20) // 6 MiB above the reserve, which is a quarter of this disk

		if !status(c, c.Nodes[0]).Nodes[0].DiskFull {
			t.Fatal("DiskFull = false with only 6 MiB free above the reserve, want true")
		}
		wantFinding(c, "the disk is full")
	})
}

package promises

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// These tests cover what automation relies on: the restart probe, and the order in which a node stops.

// crawl is a flag that slows replication, so that a node needs several minutes for a few large layers.
const crawl = " --replication-rate=4KiB"

func replaceDisk(x *harness.Node) {
	x.Kill()
	x.Wipe()
	x.Start()
}

func awaitRestartProbes(c *harness.Cluster, timeout time.Duration, nodes ...*harness.Node) {
	c.T.Helper()

	isWaiting := func(x *harness.Node) bool { return !isReadyForRestart(x) }
	for deadline := time.Now().Add(timeout); slices.ContainsFunc(nodes, isWaiting); time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			c.T.Fatalf("a restart probe still fails after %s", timeout)
		}
	}
}

// wantUnready checks that a readiness probe fails with the given reason.
func wantUnready(t *testing.T, x *harness.Node, path, reason string) {
	t.Helper()

	body, _, err := x.Want(http.StatusServiceUnavailable, http.MethodGet, path, nil)
	if err != nil || !strings.Contains(string(body), reason) {
		t.Fatalf("GET %s on %s = %q, %v; want status 503 and a body with %q", path, x.Name, body, err, reason)
	}
}

// wantRestartProbeFailure checks that the restart probe fails with the given reason.
func wantRestartProbeFailure(t *testing.T, x *harness.Node, reason string) {
	t.Helper()
	wantUnready(t, x, "/readyz?for=restart", reason)
}

func TestNodeWaitsForItsLayers(t *testing.T) {
	tier.Full(t)

	for name, isEmpty := range map[string]bool{"empty disk": true, "missed pushes": false} {
		bubble.Run(t, name, func(t *testing.T) {
			c := harness.Start(t, 3)
			awaitRestartProbes(c, time.Minute, c.Nodes...)
			x := c.Nodes[2]
			x.Kill()
			images := pushLarge(c, 3)
			if isEmpty {
				x.Wipe()
			}
			x.Flags = crawl
			x.Start()

			time.Sleep(70 * time.Second)
			wantRestartProbeFailure(t, x, "has yet to fetch")
			if x.Logged("not ready for the next restart") == 0 {
				t.Error("the lagging node didn't log that it isn't ready for the next restart, want that message")
			}

			// Without a majority, only a node that started empty stays unready although it may serve a stale state.
			for _, each := range c.Nodes {
				each.Kill()
			}
			x.Start()
			time.Sleep(70 * time.Second)
			serveStale(c, x)
			if isEmpty {
				wantRestartProbeFailure(t, x, "leader")
			} else {
				awaitRestartProbes(c, time.Second, x)
			}

			c.Nodes[0].Start()
			c.Nodes[1].Start()
			c.Eventually("the node leaves its clients to the others", func() bool { return !isReadyForRestart(x) })
			awaitRestartProbes(c, 20*time.Minute, x)
			wantReplicas(c, images, 3)
		})
	}
}

func TestRestartedNodeDoesNotWaitForASlowSite(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		const mainSite = "--zone=main --replication-rate=64KiB"
		c := harness.StartWithFlags(t, "--replicas=3", mainSite, mainSite, mainSite, "--zone=far --voter=false"+crawl)
		awaitRestartProbes(c, time.Minute, c.Nodes...)

		x, distant := c.Nodes[2], c.Nodes[3]
		x.Stop()
		images := pushLarge(c, 4)
		time.Sleep(20 * time.Second)

		x.Start()
		awaitRestartProbes(c, 20*time.Minute, x)
		if len(distant.Files()) == len(images)*len(images[0].Blobs) {
			t.Error("the restarted node became ready after the distant node had all blobs, want it to be ready earlier")
		}

		restart(c, " --replication-rate=1GiB", distant)
	})
}

func TestNodeWithAnEmptyBlobStoreStaysUnreadyWithoutALeader(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, image := harness.StartWithImage(t, 3)
		awaitRestartProbes(c, time.Minute, c.Nodes...)
		for _, each := range c.Nodes {
			each.Stop()
		}

		x := c.Nodes[0]
		c.Must(os.RemoveAll(filepath.Join(x.Dir, "blobs")))
		x.Start()
		time.Sleep(70 * time.Second)
		serveStale(c, x)
		wantRestartProbeFailure(t, x, "leader")

		c.Nodes[1].Start()
		c.Nodes[2].Start()
		awaitRestartProbes(c, time.Minute, x)
		wantReplicas(c, []harness.Image{image}, 3)
	})
}

// A node is replaced by one so small that the other nodes must take over its replicas. Its restart probe must fail
// until they have copied the layers, while their own probes pass.
func TestReplacementWaitsForOtherNodesWhichKeepServing(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWithFlags(t, "--replicas=2", "--capacity=900TiB", "--capacity=1TiB", "--capacity=1TiB")
		images := pushLarge(c, 8)
		x, others := c.Nodes[0], c.Nodes[1:]
		restart(c, crawl, others...)
		awaitRestartProbes(c, time.Minute, c.Nodes...)

		x.Flags += " --capacity=1MB"
		replaceDisk(x)
		time.Sleep(30 * time.Second)
		wantRestartProbeFailure(t, x, "still copying layers")

		for _, each := range c.Nodes {
			each.Kill()
		}
		for _, each := range c.Nodes {
			each.Start()
		}
		awaitRestartProbes(c, 2*time.Minute, others...)
		wantRestartProbeFailure(t, x, "still copying layers")

		awaitRestartProbes(c, 30*time.Minute, x)
		wantReplicas(c, images, 2)
	})
}

// loseLayers deletes all replicas of an image's blobs, and returns a function that pushes them again.
func loseLayers(c *harness.Cluster, image harness.Image) (restore func()) {
	for _, x := range c.Nodes {
		for d := range image.Blobs {
			c.Must(os.Remove(x.BlobPath(d)))
		}
	}

	return func() {
		for _, x := range c.Nodes {
			for d, data := range image.Blobs {
				c.Must(x.PushBlob(image.Repo, d, data))
			}
		}
	}
}

func TestReplacementDoesNotWaitForALostLayer(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, image := harness.StartWithImage(t, 3)
		c.Whole(image)
		restore := loseLayers(c, image)

		replaceDisk(c.Nodes[2])
		awaitRestartProbes(c, 2*time.Minute, c.Nodes...)
		restore()
	})
}

// A lost layer and a full disk both leave replicas missing indefinitely. A replacement node must not wait for them.
func TestReplacementBecomesReadyDespiteALostLayerAndAFullDisk(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, lost := harness.StartWithImage(t, 4)
		c.Whole(lost)
		c.Nodes[1].Disk.Fill(0)
		pushLarge(c, 1)
		restore := loseLayers(c, lost)

		replaceDisk(c.Nodes[3])
		awaitRestartProbes(c, 2*time.Minute, c.Nodes[3])

		c.Nodes[1].Disk.Free()
		time.Sleep(time.Minute)
		restore()
	})
}

func TestReplacementWithAllLayersDoesNotWaitForADeadNode(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, image := harness.StartWithImage(t, 5)
		c.Whole(image)
		killAndAwaitDetection(c.Nodes[3])

		replaceDisk(c.Nodes[4])
		awaitRestartProbes(c, 2*time.Minute, c.Nodes[4])
		wantReplicas(c, []harness.Image{image}, 4)
	})
}

func TestNodeFailsItsProbesBeforeItClosesItsPort(t *testing.T) {
	tier.Full(t)

	for name, end := range map[string]func(*harness.Cluster, *harness.Node){
		"stop": func(_ *harness.Cluster, x *harness.Node) { x.Stop() },
		"leave": func(c *harness.Cluster, x *harness.Node) {
			c.Must(client.LeaveCluster.Run(c.T.Context(), x.Control(), client.LeaveRequest{}))
			x.Kill()
		},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			c := harness.Start(t, 4)
			x := c.Nodes[3]
			awaitRestartProbes(c, time.Minute, x)

			var ending sync.WaitGroup
			defer ending.Wait()
			ending.Go(func() { end(c, x) })

			c.Eventually("the probe fails", func() bool { return !isReadyForRestart(x) })
			time.Sleep(4 * time.Second)
			for _, path := range []string{"/readyz", "/readyz?for=push", "/readyz?for=restart"} {
				wantUnready(t, x, path, "stopping")
			}
			c.Must(x.Push(harness.NewImage("team/app", "1", 1000)))
		})
	}
}

func TestStoppingNodeFinishesSlowUploads(t *testing.T) {
	tier.Full(t)

	for name, test := range map[string]struct {
		via      int
		flags    string
		finishes bool
	}{
		"direct":        {via: 0, finishes: true},
		"relayed":       {via: 1, finishes: true},
		"short timeout": {via: 0, flags: "--shutdown-timeout=5s"},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			c := harness.StartWithFlags(t, test.flags, "", "", "")
			x := c.Nodes[0]
			_, started, err := x.Want(http.StatusAccepted, http.MethodPost, "/v2/team/app/blobs/uploads/", nil)
			c.Must(err)

			var background sync.WaitGroup
			defer background.Wait()

			body, sender := io.Pipe()
			background.Go(func() {
				for range 25 {
					_, _ = sender.Write(make([]byte, 64<<10))
					time.Sleep(time.Second)
				}
				_ = sender.Close()
			})
			background.Go(func() {
				time.Sleep(time.Second)
				x.Stop()
			})

			response, _, err := c.Nodes[test.via].Send(t.Context(), http.MethodPatch, started.Header.Get("Location"), body)
			if finished := err == nil && response.StatusCode == http.StatusAccepted; finished != test.finishes {
				t.Errorf("the upload has finished = %t (%v), want %t", finished, err, test.finishes)
			}
		})
	}
}

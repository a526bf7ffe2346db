package promises

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// An image isn't lost if fewer than half of the nodes die right after the push, including the node that accepted it.
// Replication is slow, so that only the replicas for which the push has waited exist by then.
func TestImageSurvivesTheNodeThatAcceptedIt(t *testing.T) {
	for _, size := range []int{3, 5, 7} {
		bubble.Run(t, fmt.Sprint(size, " nodes"), func(t *testing.T) {
			if size > 3 {
				tier.Full(t)
			}

			c := harness.StartConfigured(t, size, func(_ *harness.Node, cfg *config.Config) { cfg.ReplicationRate = 1 << 20 })
			img := harness.NewImage("team/app", "1", 2<<20)
			layer := digest.FromBytes(largestLayer(img))
			c.Must(c.Nodes[0].Push(img))

			holders := slices.DeleteFunc(slices.Clone(c.Nodes), func(x *harness.Node) bool { return !x.Holds(layer) })
			if len(holders) <= size/2 {
				t.Fatalf("%d of %d nodes hold the layer of an acknowledged push, want a majority", len(holders), size)
			}

			var kills sync.WaitGroup
			for _, x := range holders[:size/2] {
				kills.Go(x.Kill)
			}
			kills.Wait()

			for _, x := range c.Nodes {
				if x.Running() {
					c.Must(x.PullPatiently(img))
				}
			}
		})
	}
}

// largestLayer returns the content of the image's largest blob.
func largestLayer(img harness.Image) []byte {
	return slices.MaxFunc(slices.Collect(maps.Values(img.Blobs)), func(a, b []byte) int { return len(a) - len(b) })
}

// All nodes lose power at once during pushes. No acknowledged image is lost, and pushes work again after the restart.
func TestKillingAllNodesLosesNoAcknowledgedImage(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		gone := pushAndDelete(c, c.Nodes[0])
		pushes := startPushes(t, c.Nodes)

		for range 2 {
			before := pushes.count()
			c.Eventually("pushes go through", func() bool { return pushes.count() >= before+6 })

			var all sync.WaitGroup
			for _, x := range c.Nodes {
				all.Go(x.Kill)
			}
			all.Wait()

			for _, x := range c.Nodes {
				x.Start()
			}
			c.WaitReady()
		}

		c.Whole(pushes.stop()...)
		checkStaysDeleted(c, gone)
	})
}

// All replicas of some layers are lost. Pier must forget the lost layers that no image refers to. `pier doctor` must
// name the images that have lost layers, until those images are pushed again or deleted.
func TestDoctorNamesImagesWithLostLayers(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		img, unused := harness.NewImage("team/app", "1", 1000), harness.NewImage("team/app", "2", 1000)
		old := harness.NewImage("team/app", "old", 1000)
		c.Must(c.Nodes[0].Push(img))
		c.Must(c.Nodes[0].Push(old))
		for d, data := range unused.Blobs {
			c.Must(c.Nodes[0].PushBlob("team/app", d, data))
		}

		c.Eventually("every node holds every blob", func() bool {
			return !slices.ContainsFunc(c.Nodes, func(x *harness.Node) bool {
				return !x.Holds(img.AnyBlob()) || !x.Holds(unused.AnyBlob()) || !x.Holds(old.AnyBlob())
			})
		})

		for _, x := range c.Nodes {
			x.Stop()
			for _, lost := range []harness.Image{img, unused, old} {
				for d := range lost.Blobs {
					c.Must(os.RemoveAll(x.BlobPath(d)))
				}
			}
		}

		for _, x := range c.Nodes {
			x.Start()
		}
		c.WaitReady()

		doctor := func() string {
			findings, err := client.Diagnose.Do(t.Context(), c.Nodes[1].Control(), client.None{})
			c.Must(err)
			for _, f := range findings {
				if f.Check == "blobs" && f.Level != client.LevelOK {
					return f.Message
				}
			}
			return ""
		}
		c.Eventually("doctor names the images", func() bool {
			return strings.HasSuffix(doctor(), "no node has all layers of team/app:1, team/app:old")
		})

		c.Must(c.Nodes[2].Push(img))
		for _, reference := range []string{old.Tag, old.Digest.String()} {
			_, _, err := c.Nodes[2].Want(http.StatusAccepted, "DELETE", "/v2/team/app/manifests/"+reference, nil)
			c.Must(err)
		}

		c.Within(2*time.Minute, "no node lacks a blob", func() bool { // a blob is dropped after a minute without a copy
			s, err := client.GetStatus.Do(t.Context(), c.Nodes[0].Control(), client.None{})
			lacks := func(n client.NodeStatus) bool { return n.BlobsMissing > 0 }
			return err == nil && s.Healthy && !slices.ContainsFunc(s.Nodes, lacks) && doctor() == ""
		})
		c.Whole(img)

		_, err := client.Collect.Do(t.Context(), c.Nodes[0].Control(), client.CollectRequest{Trash: true})
		c.Must(err) // Without this collection, the final checks would wait for the layers of the deleted image.
	})
}

// A node's disk is replaced by an empty one during pushes. It becomes a new node, gets all images back, and doesn't
// bring back deleted ones.
func TestNodeWithAWipedDiskRejoinsAndGetsAllImages(t *testing.T) {
	tier.Full(t)

	t.Parallel()
	for _, role := range []string{"leader", "follower"} {
		bubble.Run(t, role, func(t *testing.T) {
			c := harness.Start(t, 3)
			img := harness.NewImage("team/app", "1", 1<<20)
			c.Must(c.Nodes[0].Push(img))
			gone := pushAndDelete(c, c.Nodes[0])

			x := c.Leader()
			if role == "follower" {
				x = c.Follower()
			}
			was := x.ID()
			pushes := startPushes(t, c.Others(x))

			x.Kill()
			x.Wipe()
			x.Start()
			c.WaitReady()
			if x.ID() == was {
				t.Error("the node kept its old ID although its disk was wiped")
			}

			after := harness.NewImage("team/app", "2", 10)
			c.Must(x.PushPatiently(after))
			c.Whole(append(pushes.stop(), img, after)...)
			checkStaysDeleted(c, gone)

			c.Eventually("the old member is removed", func() bool { return x.LiveMembers() == 3 })
		})
	}
}

// A node starts with an old copy of its disk. Newer changes are neither lost nor undone, and the node becomes a full
// member again by itself.
func TestNodeWithAnOutdatedDiskUndoesNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		old := harness.NewImage("team/app", "latest", 10)
		c.Must(c.Nodes[0].Push(old))
		gone := harness.NewImage("team/app", "gone", 10)
		c.Must(c.Nodes[0].Push(gone))
		c.Whole(old, gone)

		x := c.Follower()
		x.Stop()
		disk := x.SaveDisk()
		x.Start()
		c.WaitReady()

		fresh := harness.NewImage("team/app", "latest", 20)
		c.Must(c.Leader().Push(fresh))
		c.Must(harness.DeleteImage(c.Leader(), gone))
		c.Must(x.Push(harness.NewImage("team/app", "2", 10)))

		x.Kill()
		x.RestoreDisk(disk)
		x.Start()

		// Push through the node whose disk was rolled back. The other nodes must not mistake its new Raft commands for
		// duplicates of those that it sent before the rollback.
		again := harness.NewImage("team/app", "3", 10)
		c.Must(x.PushPatiently(again))
		for _, y := range c.Others(x) {
			c.Must(y.PullPatiently(fresh))
		}

		c.Eventually("the node with the old disk catches up", func() bool { return x.Pull(fresh) == nil })
		checkStaysDeleted(c, gone)
		c.Whole(again)

		c.Eventually("the node with the old disk votes again", x.Cluster().Voting)
		if x.Logged("does not vote until all other voters have answered") != 1 {
			t.Error("the node with the old disk didn't log exactly once that it can't vote yet, want one such message")
		}

		third := c.Others(x)
		for i, y := range third {
			if y == c.Leader() {
				third = append(third[:i:i], third[i+1:]...)
				break
			}
		}

		third[0].Kill()
		third[0].Start()
		c.Eventually("the restarted node serves the newest image", func() bool { return third[0].Pull(fresh) == nil })
		checkStaysDeleted(c, gone)
	})
}

// A node detects a damaged blob before it serves it, and replaces it with a copy from another node.
func TestDamagedBlobIsHealed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		img := harness.NewImage("team/app", "1", 1<<20)
		c.Must(c.Nodes[0].Push(img))
		c.Whole(img)

		x := c.Nodes[1]
		for d, data := range img.Blobs {
			rotten := append([]byte(nil), data...)
			rotten[len(rotten)/2] ^= 1
			c.Must(os.WriteFile(x.BlobPath(d), rotten, 0o600))
		}

		c.Must(x.PullPatiently(img))
		for d, data := range img.Blobs {
			got, err := os.ReadFile(x.BlobPath(d))
			c.Must(err)
			if string(got) != string(data) {
				t.Errorf("the blob %s is still damaged after a pull", d)
			}
		}

		if found, err := os.ReadDir(x.Dir + "/quarantine"); err != nil || len(found) != len(img.Blobs) {
			t.Errorf("files in the quarantine = %d, %v, want %d", len(found), err, len(img.Blobs))
		}
	})
}

// pushAndDelete pushes an image, deletes all of it, and returns it for checkStaysDeleted.
func pushAndDelete(c *harness.Cluster, x *harness.Node) harness.Image {
	c.T.Helper()
	gone := harness.NewImage("team/app", "gone", 10)
	c.Must(x.Push(gone))
	c.Whole(gone)
	c.Must(harness.DeleteImage(x, gone))
	return gone
}

// checkStaysDeleted checks that no running node serves any part of a deleted image.
func checkStaysDeleted(c *harness.Cluster, img harness.Image) {
	c.T.Helper()
	for _, x := range c.Nodes {
		if !x.Running() {
			continue
		}
		paths := []string{"manifests/" + img.Tag, "manifests/" + img.Digest.String()}
		for d := range img.Blobs {
			paths = append(paths, "blobs/"+d.String())
		}
		for _, p := range paths {
			if _, _, err := x.Want(http.StatusNotFound, "GET", "/v2/"+img.Repo+"/"+p, nil); err != nil {
				c.T.Errorf("GET of a deleted image's manifest or blob: %v; want status 404", err)
			}
		}
	}
}

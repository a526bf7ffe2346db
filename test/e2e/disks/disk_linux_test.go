//go:build e2e

package disks

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/backup"
	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// A node with a full disk refuses uploads with a clear error, and still serves pulls. When there is space again, it
// accepts pushes.
func TestFullDiskRefusesPushesButServesPulls(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartOnDisks(t, 1, 64<<20, 8<<20, harness.Options{})
		x := c.Nodes[0]
		img := harness.NewImage("team/app", "1", 4<<20)
		c.Must(x.Push(img))

		filler := filepath.Join(x.Dir, "filler")
		c.Must(os.WriteFile(filler, bytes.Repeat([]byte{1}, 44<<20), 0o600))
		more := harness.NewImage("team/app", "2", 8<<20)
		if err := x.Push(more); err == nil || !strings.Contains(err.Error(), ": 408 ") ||
			!strings.Contains(err.Error(), "disk") {
			t.Errorf("push to a full disk: error = %v, want a 408 that mentions the disk", err)
		}

		if _, _, err := x.Want(http.StatusServiceUnavailable, "GET", "/readyz?for=push", nil); err != nil {
			t.Errorf("GET /readyz?for=push on a node with a full disk: %v; want status 503", err)
		}
		if s, err := client.GetStatus.Do(t.Context(), x.Control(), client.None{}); err != nil || s.Healthy ||
			!s.Nodes[0].DiskFull {
			t.Errorf("status with a full disk = %+v, %v, want an unhealthy cluster with DiskFull set", s, err)
		}
		c.Must(x.Pull(img))

		c.Must(os.Remove(filler))
		c.Must(x.PushPatiently(more))
		c.Whole(img, more)
	})
}

// A backup to a full disk succeeds if deleting the expired backups frees enough space, even if the temporary directory
// is on the same disk.
func TestFullDiskExpiresOldBackups(t *testing.T) {
	bubble.Serial(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		path := filepath.Join(t.TempDir(), "saved")
		harness.SmallDisk(t, path, 16<<20)
		t.Setenv("TMPDIR", path)
		saved, err := backup.Open(path, backup.Options{})
		c.Must(err)

		x, noProgress := c.Nodes[0], func(int64, int64) {}
		c.Eventually("the cluster has an ID", func() bool {
			s, err := client.GetStatus.Do(t.Context(), x.Control(), client.None{})
			return err == nil && s.ClusterID != ""
		})

		for range 2 {
			_, err := saved.Run(t.Context(), x.Control(), noProgress)
			c.Must(err)
		}

		points, err := filepath.Glob(filepath.Join(path, "points/*"))
		c.Must(err)
		err = os.WriteFile(filepath.Join(points[0], "state.zst"), make([]byte, 16<<20), 0o600)
		if !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("filling the disk: error = %v, want ENOSPC", err)
		}

		c.Must(x.Push(harness.NewImage("team/app", "1", 8<<20)))
		_, err = saved.RunAndExpire(t.Context(), x.Control(), backup.Keep{}, noProgress)
		if !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("backup to a full disk without a retention rule: error = %v, want ENOSPC", err)
		}

		keep, err := backup.ParseKeep("1d")
		c.Must(err)
		_, err = saved.RunAndExpire(t.Context(), x.Control(), keep, noProgress)
		c.Must(err)
		if points, err := saved.Points(t.Context()); err != nil || len(points) != 1 || points[0].Tags != 1 {
			t.Errorf("remaining backups = %v, %v, want one backup with one tag", points, err)
		}
	})
}

// A node with a full disk stores no blobs from other nodes. The others still accept pushes, and all images can be
// pulled from the full node. When there is space again, it catches up without a restart.
func TestFullDiskDelaysBlobReplicationUntilSpaceIsFree(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartOnDisks(t, 3, 64<<20, 16<<20, harness.Options{})
		img := harness.NewImage("team/app", "1", 1<<20)
		c.Must(c.Nodes[0].Push(img))
		c.Whole(img)

		x := c.Follower()
		filler := filepath.Join(x.Dir, "filler")
		// Leave some space for the state and the Raft log.
		c.Must(os.WriteFile(filler, bytes.Repeat([]byte{1}, 48<<20), 0o600))

		more := harness.NewImage("team/app", "2", 4<<20)
		c.Must(c.Others(x)[0].PushPatiently(more))
		c.Must(x.Pull(img))
		c.Must(x.PullPatiently(more))

		for d, data := range more.Blobs {
			if len(data) > 1<<20 && x.Holds(d) {
				t.Error("the node stored the large blob although its disk should be full")
			}
		}

		// The full node relays this upload to another node.
		c.Must(x.PushBlob("team/app", digest.FromString("elsewhere"), []byte("elsewhere")))
		c.Must(os.Remove(filler))
		c.Whole(img, more)

		if x.Logged("msg=ready") != 1 {
			t.Error("the node didn't log its readiness exactly once, want it to recover without a restart")
		}
	})
}

// fillUp writes a file that fills the node's disk completely.
func fillUp(c *harness.Cluster, x *harness.Node, name string) (filler string) {
	filler = filepath.Join(x.Dir, name)
	f, err := os.Create(filler)
	c.Must(err)
	for chunk := make([]byte, 1<<20); len(chunk) >= 512; {
		if _, err := f.Write(chunk); err != nil {
			chunk = chunk[:len(chunk)/2]
		}
	}
	c.Must(f.Close())
	return filler
}

// fillBesideSpare fills the node's disk while its spare file, which reserves emergency space, still exists. It starts
// over if the node deletes that file in the meantime.
func fillBesideSpare(c *harness.Cluster, x *harness.Node) (filler string) {
	for {
		c.Eventually("there is a spare file", func() bool { return hasSpare(x) })
		filler = fillUp(c, x, "filler")
		if hasSpare(x) {
			return filler
		}
		c.Must(os.Remove(filler))
	}
}

func hasSpare(x *harness.Node) bool {
	_, err := os.Stat(filepath.Join(x.Dir, "spare"))
	return err == nil
}

// The disk has no free byte for the Raft log and the state. The node keeps running, can restart, and serves pulls. When
// there is space again, it catches up.
func TestFullDiskDuringRaftWriteLeavesNodeServingPulls(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartOnDisks(t, 3, 64<<20, 1, harness.Options{})
		x := c.Leader()
		before := harness.NewImage("team/app", "1", 10)
		c.Must(x.Push(before))
		c.Whole(before)

		fillers := []string{fillBesideSpare(c, x)}
		other := c.Others(x)[0]
		var images []harness.Image
		push := func(tag string, size int) {
			img := harness.NewImage("team/app", tag, size)
			c.Must(other.PushPatiently(img))
			images = append(images, img)
		}

		// Grow the Raft log and the state until the node has to delete its spare file.
		for i := 0; hasSpare(x); i++ {
			push(fmt.Sprint("a", i), 10)
		}

		fillers = append(fillers, fillUp(c, x, "more"))
		for i := range 50 {
			push(fmt.Sprint("b", i), 10)
		}

		relayed := harness.NewImage("team/app", "relayed", 10)
		c.Must(x.PushPatiently(relayed))
		images = append(images, relayed)

		// Pull by digest, because this node may not know the current tags.
		pull := func() error {
			_, _, err := x.Want(http.StatusOK, http.MethodGet,
				"/v2/team/app/manifests/"+digest.FromBytes(before.Manifest).String(), nil)
			return err
		}
		c.Must(pull())

		x.Kill()
		x.Start()
		c.Eventually("the restarted node serves pulls again", func() bool { return pull() == nil })
		push("c", 10)

		for _, filler := range fillers {
			c.Must(os.Remove(filler))
		}
		c.WaitReady()
		c.Whole(append(images, before)...)
		c.Eventually("there is a spare file again", func() bool { return hasSpare(x) })
	})
}

// All disks are full. Each node can still start, vote and lead, and an image can be deleted to make room.
func TestFullDisksOnAllNodesStillAllowElectionsAndDeletions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartOnDisks(t, 3, 64<<20, 1, harness.Options{})
		img := harness.NewImage("team/app", "1", 10)
		c.Must(c.Nodes[0].Push(img))
		c.Whole(img)

		for _, x := range c.Nodes {
			fillBesideSpare(c, x)
		}

		for _, x := range c.Nodes {
			x.Kill()
		}
		for _, x := range c.Nodes {
			x.Start()
		}

		for _, x := range c.Nodes {
			c.Eventually(x.Name+" serves", func() bool { return x.Pull(img) == nil })
			c.Eventually(x.Name+" leads", func() bool {
				_ = client.TransferLeadership.Run(t.Context(), x.Control(), client.TransferRequest{Node: x.Name})
				return c.Leader() == x
			})
		}

		c.Eventually("the image is deleted", func() bool { return harness.DeleteImage(c.Nodes[1], img) == nil })
	})
}

// Two of three nodes have only their reserved disk space left. The third node must refuse manifest pushes while those
// two can still write to their Raft logs, so that deleting an image remains possible.
func TestFullDisksOnAMajorityRefuseManifests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartOnDisks(t, 3, 96<<20, 8<<20, harness.Options{})
		img := harness.NewImage("team/app", "1", 10)
		c.Must(c.Nodes[0].Push(img))
		c.Whole(img)

		x := c.Leader()
		for _, y := range c.Others(x) {
			c.Eventually("there is a spare file", func() bool { return hasSpare(y) })
			status, err := client.GetStatus.Do(t.Context(), y.Control(), client.None{})
			c.Must(err)
			for _, n := range status.Nodes {
				if n.Name == y.Name {
					c.Must(os.WriteFile(filepath.Join(y.Dir, "filler"), make([]byte, n.DiskFree-7<<20), 0o600))
				}
			}
		}

		full := false
		for i := 0; i < 40 && !full; i++ {
			body := strings.TrimSuffix(string(img.Manifest), "}") + fmt.Sprintf(`,"annotations":{"x":"%d%s"}}`,
				i, strings.Repeat("x", 1<<20))
			path := "/v2/team/app/manifests/" + digest.FromString(body).String()
			_, _, err := x.Want(http.StatusCreated, "PUT", path, []byte(body), "Content-Type",
				"application/vnd.oci.image.manifest.v1+json")
			if full = err != nil; full && !strings.Contains(err.Error(), "disks are full") {
				t.Errorf("push after %d manifests: error = %v, want it to say that the disks are full", i, err)
			}
		}
		if !full {
			t.Error("all 40 large manifests were accepted, want a refusal because two disks are full")
		}

		if _, _, err := x.Want(http.StatusServiceUnavailable, "GET", "/readyz?for=push", nil); err != nil {
			t.Errorf("GET /readyz?for=push on the only node with free disk space: %v; want status 503", err)
		}

		c.Must(harness.DeleteImage(x, img))
	})
}

// A node with a full disk accepts pushes again after a deletion, without a restart.
func TestFullDiskRecoversAfterADeletion(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartOnDisks(t, 1, 64<<20, 8<<20, harness.Options{})
		x := c.Nodes[0]

		var images []harness.Image
		for {
			img := harness.NewImage("team/app", fmt.Sprint(len(images)), 4<<20)
			if err := x.Push(img); err != nil {
				if !strings.Contains(err.Error(), ": 408 ") {
					t.Fatalf("push that fills the disk: error = %v, want a 408", err)
				}
				break
			}
			images = append(images, img)
		}

		var old []client.TagAt
		for _, img := range images[1:] {
			old = append(old, client.TagAt{Tag: img.Tag})
		}
		c.Must(client.DeleteImages.Run(t.Context(), x.Control(), client.DeleteRequest{Repository: "team/app", Tags: old}))
		_, err := client.Collect.Do(t.Context(), x.Control(), client.CollectRequest{})
		c.Must(err)

		next := harness.NewImage("team/app", "next", 16<<20)
		c.Must(x.Push(next))
		harness.HoldsExactly(c, images[0], next)
	})
}

// When pushes have filled the disk, the node still has enough reserved space to delete a large number of tags.
func TestFullDiskAllowsDeletingManyTags(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartOnDisks(t, 1, 128<<20, 1<<20, harness.Options{})
		x := c.Nodes[0]
		img := harness.NewImage("team/app", "1", 10)
		c.Must(x.Push(img))
		var tags []client.TagAt
		for i := range 400 {
			body := strings.TrimSuffix(string(img.Manifest), "}") + fmt.Sprintf(`,"annotations":{"x":"%d"}}`, i)
			d := digest.FromString(body)
			path := "/v2/team/app/manifests/" + d.String() + "?"
			for j := range 100 {
				// Use hashes as tag names, so that the tags arrive in no particular order, as tags named after commits do.
				tag := digest.FromString(fmt.Sprint(i, j)).Encoded()[:20]
				path += "&tag=" + tag
				tags = append(tags, client.TagAt{Tag: tag, Digest: d.String()})
			}
			_, _, err := x.Want(http.StatusCreated, "PUT", path, []byte(body), "Content-Type",
				"application/vnd.oci.image.manifest.v1+json")
			c.Must(err)
		}
		c.Eventually("there is a spare file", func() bool { return hasSpare(x) })
		for full := false; !full; {
			err := x.Push(harness.NewImage("team/large", "1", 1<<20))
			if full = err != nil; full && !strings.Contains(err.Error(), ": 408 ") {
				t.Fatalf("push that fills the disk: error = %v, want a 408", err)
			}
		}
		for batch := range slices.Chunk(tags, 1000) {
			c.Must(client.DeleteImages.Run(t.Context(), x.Control(), client.DeleteRequest{Repository: "team/app", Tags: batch}))
		}
		_, err := client.Collect.Do(t.Context(), x.Control(), client.CollectRequest{Untagged: true})
		c.Must(err)

		// Wait for a compaction of the state file. The deletions have enlarged that file, and the node reserves as much disk
		// space as the file takes.
		c.Eventually("the state file is compacted", func() bool { return x.State().CompactionStats().Count > 0 })
		c.Must(x.Push(img))
	})
}

// Many deletions on a nearly full disk must not let the Raft log and the audit log use up the remaining space.
func TestFullDiskKeepsTheLogsSmall(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartOnDisks(t, 1, 128<<20, 16<<20, harness.Options{})
		x := c.Nodes[0]
		img := harness.NewImage("team/app", "1", 10)
		c.Must(x.Push(img))
		// These tags don't exist. They only make each deletion request larger.
		var padding []client.TagAt
		for i := range 250 {
			padding = append(padding, client.TagAt{Tag: fmt.Sprintf("%0100d", i)})
		}
		for i := range 20 {
			path := "/v2/team/app/manifests/" + img.Digest.String() + "?"
			for j := range 100 {
				path += fmt.Sprintf("&tag=t%d", 100*i+j)
			}
			_, _, err := x.Want(http.StatusCreated, "PUT", path, img.Manifest, "Content-Type",
				"application/vnd.oci.image.manifest.v1+json")
			c.Must(err)
		}
		c.Eventually("there is a spare file", func() bool { return hasSpare(x) })
		for full := false; !full; {
			err := x.Push(harness.NewImage("team/large", "1", 1<<20))
			if full = err != nil; full && !strings.Contains(err.Error(), ": 408 ") {
				t.Fatalf("push that fills the disk: error = %v, want a 408", err)
			}
		}
		for i := range 2000 {
			tags := append(padding, client.TagAt{Tag: fmt.Sprint("t", i)})
			c.Must(client.DeleteImages.Run(t.Context(), x.Control(), client.DeleteRequest{Repository: "team/app", Tags: tags}))
			time.Sleep(100 * time.Millisecond) // the node checks the size of its log every 3 s
		}
		if !hasSpare(x) {
			t.Error("the node deleted its file of spare disk space during the deletions, want the logs to fit without it")
		}

		// Delete the large image to free disk space, which the harness needs to copy the state in its final check.
		large := client.DeleteRequest{Repository: "team/large", Tags: []client.TagAt{{Tag: "1"}}}
		c.Must(client.DeleteImages.Run(t.Context(), x.Control(), large))
		_, err := client.Collect.Do(t.Context(), x.Control(), client.CollectRequest{Untagged: true})
		c.Must(err)
		c.Must(x.Push(img))
	})
}

// A node that was down for a long time catches up from a Raft snapshot, even if its disk has space for only one more
// copy of the state.
func TestFullDiskStillInstallsASnapshot(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.StartOnDisks(t, 3, 256<<20, 1, harness.Options{TrailingLogs: harness.ShortLog})
		img := harness.NewImage("team/app", "1", 10)
		c.Must(c.Nodes[0].Push(img))
		c.Whole(img)

		away := c.Follower()
		away.Stop()
		x := c.Others(away)[0]
		for i := range 40 {
			body := strings.TrimSuffix(string(img.Manifest), "}") + fmt.Sprintf(`,"annotations":{"x":"%d%s"}}`,
				i, strings.Repeat("x", 1<<20))
			path := "/v2/team/app/manifests/" + digest.FromString(body).String()
			_, _, err := x.Want(http.StatusCreated, "PUT", path, []byte(body), "Content-Type",
				"application/vnd.oci.image.manifest.v1+json")
			c.Must(err)
		}
		harness.CutLog()

		snapshots, err := x.State().Snapshots().List()
		c.Must(err)
		var disk syscall.Statfs_t
		c.Must(syscall.Statfs(away.Dir, &disk))
		filler := filepath.Join(away.Dir, "filler")
		c.Must(os.WriteFile(filler, make([]byte, int64(disk.Bavail)*disk.Bsize-snapshots[0].Size*5/4), 0o600))

		away.Start()
		c.Eventually("the state is installed", func() bool { return away.State().Installs() > 0 })
		c.Must(os.Remove(filler))
	})
}

// turnover is how much TestFullDiskIsAvoidedByRetention pushes, as a multiple of the disk size.
var turnover = flag.Int("turnover", 5, "how many times the size of the disks is pushed")

// Clients push far more than the disks can hold, while a retention policy deletes old tags. No push is refused.
func TestFullDiskIsAvoidedByRetention(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const disk, layer = 64 << 20, 512 << 10
		c := harness.StartOnDisks(t, 3, disk, 4<<20, harness.Options{Configure: harness.Calm, Hour: harness.ShortHour})
		control := c.Nodes[0].Control()
		c.Must(client.SetPolicy.Run(t.Context(), control, client.Policy{Pattern: "**", Undo: "1h", KeepLast: 2}))

		var kept []harness.Image
		total := int64(0)
		for n := range *turnover * disk / layer {
			counts, err := c.Nodes[n%3].State().Counts()
			// Let retention run early enough that another day's pushes still fit.
			if c.Must(err); counts.Bytes >= disk/3 {
				harness.PassTwoDays(c)
			}

			img := harness.NewImage("ci/app", fmt.Sprint("t", n), layer)
			if err := c.Nodes[n%3].Push(img); err != nil {
				t.Fatalf("push number %d failed despite the retention policy: %v", n, err)
			}

			for _, data := range img.Blobs {
				total += int64(len(data))
			}
			kept = append(kept, img)
			kept = kept[max(0, len(kept)-2):]
		}

		harness.PassTwoDays(c)
		harness.HoldsExactly(c, kept...)

		for _, img := range kept {
			for _, data := range img.Blobs {
				total -= int64(len(data))
			}
		}
		if done, err := c.Nodes[0].State().GCStats(); err != nil || done.TotalFreed != total {
			t.Errorf("garbage collection freed %d bytes, want %d (error: %v)", done.TotalFreed, total, err)
		}
	})
}

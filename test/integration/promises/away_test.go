package promises

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// pushMany pushes n images, whose tags are numbers from 0.
func pushMany(c *harness.Cluster, x *harness.Node, n int) (images []harness.Image) {
	c.T.Helper()
	for i := range n {
		images = append(images, harness.NewImage("team/app", fmt.Sprint(i), 10))
		c.Must(x.PushPatiently(images[i]))
	}
	return images
}

// A node is down until the Raft log entries that it missed have been compacted. When it returns during pushes, it must
// install a snapshot and fetch the blobs, without bringing back images that were deleted meanwhile.
func TestNodeBehindTheLogCatchesUpFromASnapshot(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWith(t, 3, harness.Options{TrailingLogs: harness.ShortLog})
		gone := harness.NewImage("team/app", "gone", 10)
		c.Must(c.Nodes[0].Push(gone))
		c.Whole(gone)

		away := c.Follower()
		away.Stop()
		c.Must(harness.DeleteImage(c.Leader(), gone))
		images := pushMany(c, c.Leader(), 30)
		harness.CutLog()

		pushes := startPushes(t, c.Others(away))
		c.Eventually("pushes go through", func() bool { return pushes.count() > 0 })

		away.Start()
		c.WaitReady()
		if away.State().Installs() == 0 {
			t.Error("the returning node installed no Raft snapshot, want at least one")
		}

		c.Whole(append(images, pushes.stop()...)...)
		checkStaysDeleted(c, gone)
	})
}

// A node is killed repeatedly while it receives a Raft snapshot. After its next start, it must have all images and no
// leftover snapshot files.
func TestNodeKilledDuringSnapshotInstallRecovers(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.StartWith(t, 3, harness.Options{TrailingLogs: harness.ShortLog})
		gone := harness.NewImage("team/app", "gone", 10)
		c.Must(c.Nodes[0].Push(gone))
		c.Whole(gone)

		away := c.Follower()
		away.Stop()
		here := c.Leader()
		c.Must(harness.DeleteImage(here, gone))
		images := pushMany(c, here, 20)
		harness.CutLog()

		for range 2 {
			for _, x := range c.Others(away) {
				// The delay applies to each write, and sending a snapshot takes many writes.
				c.Net.Delay(x.Name, away.Name, 150*time.Millisecond)
			}

			away.Start()
			c.Eventually("the node receives a snapshot", func() bool {
				under, err := filepath.Glob(filepath.Join(away.Dir, "state.db.received-*"))
				return err == nil && len(under) > 0
			})

			away.Kill()
			c.Net.Heal()
		}

		away.Start()
		c.WaitReady()
		c.Whole(images...)

		if away.State().Installs() == 0 {
			t.Error("the returning node installed no Raft snapshot, want at least one")
		}
		if left, _ := filepath.Glob(filepath.Join(away.Dir, "state.db.received-*")); len(left) > 0 {
			t.Errorf("files left by the interrupted snapshot installs = %v, want none", left)
		}

		checkStaysDeleted(c, gone)
		if _, err := away.State().ResolveTag(oci.Repo("team/app"), oci.Tag("19")); err != nil {
			t.Errorf("resolving the newest tag after the snapshot install: %v", err)
		}
	})
}

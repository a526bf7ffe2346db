package promises

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/backup"
	"pier/blobsync/store"
	"pier/cmd/pier/repair"
	"pier/fsm"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

func noProgress(int64, int64) {}

// openBackupTarget opens a backup target over the cluster's network.
func openBackupTarget(c *harness.Cluster, target string, o backup.Options) *backup.Target {
	o.Dial = c.DialContext
	t, err := backup.Open(target, o)
	c.Must(err)
	return t
}

// A cluster is backed up twice while clients push, then all of its nodes are destroyed. A new cluster of any size has
// all that was pushed before the second backup.
func TestBackupTakenDuringPushesRestoresTheCluster(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		first, second := harness.NewImage("team/app", "1", 100_000, 2000), harness.NewImage("other", "1", 50_000)
		c.Must(c.Nodes[0].Push(first))
		pushed := make(chan struct{})
		stop := sync.OnceFunc(func() { close(pushed) })
		var pushing sync.WaitGroup
		pushing.Go(func() {
			for {
				select {
				case <-pushed:
					return
				default:
					_ = c.Nodes[1].Push(harness.NewImage("busy", "latest", 1000))
				}
			}
		})
		defer pushing.Wait()
		defer stop()
		dir := openBackupTarget(c, filepath.Join(t.TempDir(), "saved"), backup.Options{})
		_, err := dir.Run(t.Context(), c.Nodes[2].Control(), noProgress)
		c.Must(err)
		c.Must(c.Nodes[0].Push(second))
		p, err := dir.Run(t.Context(), c.Nodes[2].Control(), noProgress)
		c.Must(err)
		if p.NewBytes < 50_000 || p.NewBytes > 100_000 {
			t.Errorf("the second backup copied %d bytes, want between 50,000 and 100,000", p.NewBytes)
		}
		stop()
		pushing.Wait()
		found, err := dir.Verify(t.Context())
		c.Must(err)
		if len(found.Faults) > 0 {
			t.Errorf("faults in the backup = %v, want none", found.Faults)
		}

		for _, x := range c.Nodes {
			x.Kill()
			x.Wipe()
		}
		c.Must(repair.Restore(c.Nodes[0].Dir, "", func(state string, blob backup.Paths) error {
			_, err := dir.Restore(t.Context(), p, state, blob, noProgress)
			return err
		}))
		for _, x := range c.Nodes {
			x.Start()
			c.WaitReady()
		}
		c.Whole(first, second)
	})
}

// Verify finds a flipped bit and a missing file. A restore leaves these layers out and reports them, and the next
// backup repairs them. Expiring old backups leaves the newest intact, even if its blobs are behind a symbolic link.
func TestDamagedBackupIsReportedAndRepaired(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		img := harness.NewImage("team/app", "1", 1000, 2000)
		c.Must(c.Nodes[0].Push(img))

		path := t.TempDir()
		c.Must(os.Symlink(t.TempDir(), filepath.Join(path, "blobs")))
		dir := openBackupTarget(c, path, backup.Options{})
		p, err := dir.Run(t.Context(), c.Nodes[0].Control(), func(int64, int64) {
			if found, err := filepath.Glob(filepath.Join(path, "*/state.db")); err != nil || len(found) > 0 {
				t.Errorf("temporary state files in the target = %v, %v, want none, since others could replace them with links",
					found, err)
			}
		})
		c.Must(err)

		var files []string
		for d := range img.Blobs {
			files = append(files, filepath.Join(path, "blobs/sha256", d.Encoded()))
		}

		data, err := os.ReadFile(files[0])
		c.Must(err)
		data[len(data)/2] ^= 1
		c.Must(os.WriteFile(files[0], data, 0o600))
		c.Must(os.Remove(files[1]))

		restored := t.TempDir()
		lost, err := dir.Restore(t.Context(), p, filepath.Join(restored, "state.db"), func(d digest.Digest) string {
			return store.Path(restored, d)
		}, noProgress)
		if err != nil || len(lost) != 2 {
			t.Errorf("blobs missing from the restore = %v, %v, want the 2 damaged ones", lost, err)
		}
		if left, err := filepath.Glob(filepath.Join(restored, "blobs/*/*/*")); err != nil || len(left) != len(img.Blobs)-2 {
			t.Errorf("restored blobs = %v, %v, want all but the 2 damaged ones", left, err)
		}

		found, err := dir.Verify(t.Context())
		c.Must(err)
		if len(found.Faults) != 2 || found.Files != 4 {
			t.Errorf("Verify read %d files and found the faults %q, want 4 files and 2 faults", found.Files, found.Faults)
		}

		p, err = dir.Run(t.Context(), c.Nodes[0].Control(), noProgress)
		c.Must(err)
		if p.NewFiles != 2 {
			t.Errorf("the backup after the damage copied %d files, want 2", p.NewFiles)
		}

		keep, err := backup.ParseKeep("1m")
		c.Must(err)
		c.Must(dir.Expire(t.Context(), keep, p.Cluster))
		if found, err = dir.Verify(t.Context()); err != nil || len(found.Faults) > 0 || found.Files != 4 {
			t.Errorf("Verify after the repair = %v, %d files, faults %q, want 4 files and no faults",
				err, found.Files, found.Faults)
		}

		p, err = dir.Run(t.Context(), c.Nodes[0].Control(), noProgress)
		c.Must(err)
		folder := "points/" + p.Time.Format("2006-01-02T150405Z")
		c.Must(os.WriteFile(filepath.Join(path, folder, "blobs.zst"), []byte("damaged"), 0o600))
		if err := dir.Expire(t.Context(), keep, p.Cluster); err == nil || !strings.Contains(err.Error(), "delete "+folder) {
			t.Errorf("Expire with a damaged blob list = %v, want the advice to delete that backup", err)
		}

		c.Must(os.RemoveAll(filepath.Join(path, folder)))
		c.Must(dir.Expire(t.Context(), keep, p.Cluster))
	})
}

// If an existing backup is dated in the future because of a wrong clock, the next backup fails with an error that names
// it. Backups work again once it has been removed.
func TestBackupDatedInTheFutureIsReported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		path := t.TempDir()
		dir := openBackupTarget(c, path, backup.Options{})
		_, err := dir.Run(t.Context(), c.Nodes[0].Control(), noProgress)
		c.Must(err)

		points, err := filepath.Glob(filepath.Join(path, "points/*"))
		c.Must(err)
		future := filepath.Join(path, "points", "2999"+filepath.Base(points[0])[4:])
		c.Must(os.Rename(points[0], future))
		// Without a summary, the backup's time comes from its directory name.
		c.Must(os.WriteFile(filepath.Join(future, "summary.json"), nil, 0o600))

		if _, err := dir.Run(t.Context(), c.Nodes[0].Control(), noProgress); err == nil ||
			!strings.Contains(err.Error(), filepath.Base(future)) {
			t.Fatalf("backup after one that is dated in the future = %v, want an error that names it", err)
		}

		c.Must(os.RemoveAll(future))
		_, err = dir.Run(t.Context(), c.Nodes[0].Control(), noProgress)
		c.Must(err)
	})
}

// Two clusters that share a target by mistake don't remove each other's backups. Each has its own retention rule.
func TestClustersDoNotExpireEachOthersBackups(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		c.StartAlone()

		for _, x := range c.Nodes {
			c.Eventually("the cluster has an ID", func() bool {
				id, err := x.State().Setting(fsm.SettingClusterID)
				return err == nil && id != ""
			})
		}

		target := openBackupTarget(c, t.TempDir(), backup.Options{})
		keep, err := backup.ParseKeep("1d")
		c.Must(err)

		for range 2 {
			for i, x := range c.Nodes {
				c.Must(x.Push(harness.NewImage("team/"+x.Name, "1", 1000)))
				_, err := target.RunAndExpire(t.Context(), x.Control(), []backup.Keep{{}, keep}[i], noProgress)
				c.Must(err)
			}
		}

		points, err := target.Points(t.Context())
		c.Must(err)
		if len(points) != 3 || points[0].Cluster != points[1].Cluster || points[1].Cluster == points[2].Cluster {
			t.Errorf("backups = %+v, want two of the first cluster and one of the second", points)
		}
		if found, err := target.Verify(t.Context()); err != nil || len(found.Faults) > 0 {
			t.Errorf("faults in the shared target = %q, %v, want none", found.Faults, err)
		}
	})
}

// If all nodes have lost a layer, a backup still saves the other layers. It reports the lost layer as missing only if
// an image refers to it.
func TestBackupReportsALostLayerAndSavesTheRest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		x, img := c.Nodes[0], harness.NewImage("team/app", "1", 1000, 2000)
		c.Must(x.Push(img))
		unfinished := []byte("of a push that has not ended")
		c.Must(x.PushBlob("team/app", digest.FromBytes(unfinished), unfinished))

		var lost digest.Digest
		for lost = range img.Blobs {
			break
		}
		c.Must(errors.Join(os.Remove(x.BlobPath(lost)), os.Remove(x.BlobPath(digest.FromBytes(unfinished)))))

		dir := openBackupTarget(c, t.TempDir(), backup.Options{})
		p, err := dir.Run(t.Context(), x.Control(), noProgress)
		c.Must(err)
		if len(p.Missing) != 1 || p.Missing[0] != lost {
			t.Errorf("blobs missing from the backup = %v, want only %v", p.Missing, lost)
		}
		if found, err := dir.Verify(t.Context()); err != nil || found.Files != len(img.Blobs) || len(found.Faults) != 1 {
			t.Errorf("Verify = %+v, %v, want %d files and one fault", found, err, len(img.Blobs))
		}

		c.Must(x.Push(img)) // Push the lost blobs again, or the final checks would wait until the node gives up on them.
		c.Must(x.PushBlob("team/app", digest.FromBytes(unfinished), unfinished))
	})
}

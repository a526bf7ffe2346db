package promises

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/blobsync/store"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/cmd/pier/doctor"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// An operator moves the blobs of a node to another directory, and back. Each mistake on the way is refused.
func TestBlobDirectoryCanBeMovedAndMistakesAreRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		large, setting := filepath.Join(t.TempDir(), "large"), ""
		c := harness.StartConfigured(t, 1, func(_ *harness.Node, cfg *config.Config) { cfg.BlobDir = setting })
		x, old, img := c.Nodes[0], harness.NewImage("app", "1", 1000), harness.NewImage("app", "2", 2<<20)
		c.Must(x.Push(old))
		x.Stop()
		refused := func(dataDir, blobDir, want string) {
			t.Helper()
			if _, err := datadir.ClaimBlobDir(dataDir, blobDir); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("ClaimBlobDir = %v, want an error with %q", err, want)
			}
		}
		refused(x.Dir, large, "move its folders")
		c.Must(os.CopyFS(filepath.Join(large, "blobs"), os.DirFS(filepath.Join(x.Dir, "blobs"))))
		// Blobs in both directories are refused, because a move between disks may have been interrupted.
		refused(x.Dir, large, "leave no copy behind")
		c.Must(os.RemoveAll(filepath.Join(large, "blobs")))
		c.Must(os.Rename(filepath.Join(x.Dir, "blobs"), filepath.Join(large, "blobs")))
		setting = large
		x.Start()
		c.WaitReady()
		c.Must(x.Push(img))
		c.Must(x.Pull(old))

		// While the disk is unmounted, the disk probe must not recreate the directories in the empty mount point.
		c.Must(os.Rename(large, large+".unmounted"))
		c.Must(os.Mkdir(large, 0o700))
		time.Sleep(time.Minute)
		_, _, err := x.Want(http.StatusServiceUnavailable, "GET", "/readyz?for=push", nil)
		c.Must(errors.Join(err, os.Remove(large)))
		c.Must(os.Rename(large+".unmounted", large))
		x.Stop()
		if _, err := os.Stat(store.Path(large, img.AnyBlob())); err != nil || store.HasBlobs(x.Dir) {
			t.Errorf("want the new blob in the blob directory (stat error: %v), and no blobs in the data directory", err)
		}
		found, err := doctor.Fsck(t.Context(), x.Dir, func(_, _ int64, _ string) {})
		if last := found[len(found)-1]; err != nil || last.Level != client.LevelOK || !strings.HasPrefix(last.Message, "4 ") {
			t.Errorf("Fsck = %+v, %v, want it to end with 4 intact blobs", found, err)
		}

		refused(x.Dir, "", "start it with --blob-dir "+large)
		// A new data directory must not claim this blob directory, because a node with an empty state would delete all the
		// blobs as garbage.
		refused(t.TempDir(), large, "belongs to another data directory")
		c.Must(os.Rename(large, large+".unmounted"))
		refused(x.Dir, large, "mount its disk")

		c.Must(os.Rename(large+".unmounted", large))
		c.Must(os.RemoveAll(filepath.Join(x.Dir, "blobs")))
		c.Must(os.Rename(filepath.Join(large, "blobs"), filepath.Join(x.Dir, "blobs")))
		setting = ""
		x.Start()
		c.WaitReady()
		c.Whole(old, img)
	})
}

//go:build e2e

package disks

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/backup"
	"pier/blobsync/store"
	"pier/cmd/pier/repair"
	"pier/internal/disk"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// A restore that is killed leaves its files to root, where the service's user can't read them.
func TestRepeatedRestoreHandsOverTheFilesOfAKilledOne(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, _ := harness.StartWithImage(t, 1)
		noProgress := func(int64, int64) {}

		target, err := backup.Open(t.TempDir(), backup.Options{})
		c.Must(err)
		point, err := target.Run(t.Context(), c.Nodes[0].Control(), noProgress)
		c.Must(err)

		write := func(state string, blobs backup.Paths) error {
			_, err := target.Restore(t.Context(), point, state, blobs, noProgress)
			return err
		}
		dataDir, blobDir := t.TempDir(), t.TempDir()
		c.Must(repair.Restore(dataDir, blobDir, write))

		foreign := []string{filepath.Join(dataDir, "pier.key"), store.Path(blobDir, digest.FromString("a disguise"))}
		for _, path := range foreign {
			c.Must(os.MkdirAll(filepath.Dir(path), 0o700))
			c.Must(os.WriteFile(path, []byte("root's secret"), 0o600))
		}

		c.Must(os.Chown(dataDir, 1234, 1234))
		c.Must(os.Chown(blobDir, 1234, 1234))
		c.Must(repair.Restore(dataDir, blobDir, write))

		for _, dir := range []string{dataDir, blobDir} {
			c.Must(filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
				if isRoots := disk.Owner(path) == 0; isRoots != slices.Contains(foreign, path) {
					t.Errorf("root owns %s: %v, want %v", path, isRoots, !isRoots)
				}
				return err
			}))
		}
	})
}

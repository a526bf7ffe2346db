package promises

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/opencontainers/go-digest"

	"pier/api/backup"
	"pier/blobsync/store"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

func TestVerifyFailsWhereRestoreFails(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, img := harness.StartWithImage(t, 1)
		z, err := zstd.NewWriter(nil, zstd.WithZeroFrames(true))
		c.Must(err)
		defer z.Close()

		compress := func(path string, data []byte) { c.Must(os.WriteFile(path, z.EncodeAll(data, nil), 0o600)) }
		save := func() (dir, point string) {
			dir = filepath.Join(t.TempDir(), "saved")
			_, err := openBackupTarget(c, dir, backup.Options{}).Run(t.Context(), c.Nodes[0].Control(), noProgress)
			c.Must(err)
			points, _ := filepath.Glob(filepath.Join(dir, "points", "*"))
			return dir, points[0]
		}

		_, earlier := save()
		c.Must(c.Nodes[0].Push(harness.NewImage("later", "1", 100)))
		layer := filepath.Join("blobs", "sha256", img.AnyBlob().Encoded())

		for name, damage := range map[string]func(dir, point string){
			"a layer that the list lacks too": func(dir, point string) {
				c.Must(os.Remove(filepath.Join(dir, layer)))
				compress(filepath.Join(point, "blobs.zst"), nil)
			},
			"zeros as the state": func(_, point string) { compress(filepath.Join(point, "state.zst"), make([]byte, 1<<20)) },
			"an empty state":     func(_, point string) { compress(filepath.Join(point, "state.zst"), nil) },
			"the state of another backup": func(_, point string) {
				c.Must(os.Rename(filepath.Join(earlier, "state.zst"), filepath.Join(point, "state.zst")))
			},
			"a link that leads out": func(dir, _ string) {
				outside := filepath.Join(t.TempDir(), "layer")
				c.Must(os.Rename(filepath.Join(dir, layer), outside))
				c.Must(os.Symlink(outside, filepath.Join(dir, layer)))
			},
		} {
			dir, point := save()
			damage(dir, point)

			target := openBackupTarget(c, dir, backup.Options{})
			if found, err := target.Verify(t.Context()); err == nil && len(found.Faults) == 0 {
				t.Errorf("backup with %s: Verify found no fault, want at least one", name)
			}

			p, err := target.Find(t.Context(), time.Time{})
			c.Must(err)
			to := t.TempDir()
			blob := func(d digest.Digest) string { return store.Path(to, d) }
			if lost, err := target.Restore(t.Context(), p, filepath.Join(to, "state"), blob, noProgress); err == nil &&
				len(lost) == 0 {
				t.Errorf("backup with %s: Restore succeeded, want an error or lost blobs", name)
			}
		}
	})
}

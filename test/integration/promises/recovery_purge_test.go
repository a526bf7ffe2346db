package promises

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/backup"
	"pier/api/client"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// filesWith returns the files below a directory that contain a text, compressed or not.
func filesWith(c *harness.Cluster, dir string, text []byte) (found []string) {
	z, err := zstd.NewReader(nil)
	c.Must(err)
	defer z.Close()
	c.Must(filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return nil // A running node may remove files during the walk.
		}
		data, _ := os.ReadFile(path)
		if plain, err := z.DecodeAll(data, nil); err == nil {
			data = plain
		}
		if bytes.Contains(data, text) {
			found = append(found, path)
		}
		return nil
	}))
	return found
}

func TestPurgedSecretLeavesNodesAndBackups(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c, kept := harness.StartWithImage(t, 3)
		layer, note := []byte("a secret in a layer"), "a secret in a manifest "
		c.Must(c.Nodes[0].PushBlob(kept.Repo, digest.FromBytes(layer), layer))

		shared := kept.AnyBlob()
		body := image.Manifest{
			Config:      image.Describe("a/b", kept.Blobs[shared]),
			Layers:      []v1.Descriptor{image.Describe("a/b", layer)},
			Annotations: image.Note(strings.Repeat(note, 10_000)),
		}.Build().Body

		_, _, err := c.Nodes[0].Want(201, "PUT", "/v2/"+kept.Repo+"/manifests/leak", body,
			"Content-Type", oci.TypeOCIManifest)
		c.Must(err)

		for _, x := range c.Nodes {
			c.Eventually("each node has the layer", func() bool { return len(filesWith(c, x.Dir, layer)) > 0 })
		}

		in := client.PurgeRequest{Repository: kept.Repo, Digest: digest.FromBytes(body).String()}
		done, err := client.Purge.Do(t.Context(), c.Follower().Control(), in)
		c.Must(err)
		if len(done.Shared) != 1 || done.Shared[0] != shared.String() || len(done.Waiting) > 0 {
			t.Errorf("Purge = %+v, want one shared blob kept and no node pending", done)
		}

		for _, x := range c.Nodes {
			if found := filesWith(c, x.Dir, layer); len(found) > 0 {
				t.Errorf("the purged layer is still in %v, want it in no file", found)
			}
			_, _, err := x.Want(404, "GET", "/v2/"+kept.Repo+"/manifests/"+in.Digest, nil)
			c.Must(err)
			c.Must(x.Pull(kept))
		}

		dir := filepath.Join(t.TempDir(), "saved")
		_, err = openBackupTarget(c, dir, backup.Options{}).Run(t.Context(), c.Nodes[1].Control(), noProgress)
		c.Must(err)
		if found := append(filesWith(c, dir, layer), filesWith(c, dir, []byte(note))...); len(found) > 0 {
			t.Errorf("the backup files %v contain the secret although it was purged before the backup", found)
		}
	})
}

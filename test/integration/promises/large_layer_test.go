package promises

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// Another node copies a large layer during its upload, also if the upload is relayed and its node restarts.
func TestLargeLayerIsCopiedWhileItArrives(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		const first, size = 64 << 20, 65 << 20
		c := harness.Start(t, 2)
		origin, follower := c.Nodes[0], c.Nodes[1]

		img := harness.NewImage("models/large", "1", size)
		var d digest.Digest
		for blob, content := range img.Blobs {
			if len(content) == size {
				d = blob
			} else {
				c.Must(origin.PushBlob(img.Repo, blob, content))
			}
		}

		data := img.Blobs[d]
		_, resp, err := origin.Want(202, "POST", "/v2/models/large/blobs/uploads/", nil)
		c.Must(err)
		location := resp.Header.Get("Location")
		_, _, err = origin.Want(202, "PATCH", location, data[:first])
		c.Must(err)

		var copied os.FileInfo
		c.Eventually("the other node has the first part", func() bool {
			files, _ := filepath.Glob(filepath.Join(follower.Dir, "followed", "*"))
			copied, err = os.Stat(append(files, "")[0])
			return err == nil && copied.Size() == first
		})

		// Keeping the file open prevents the reuse of its inode.
		held, err := os.Open(filepath.Join(follower.Dir, "followed", copied.Name()))
		c.Must(err)

		origin.Kill()
		origin.Start()
		c.WaitReady()

		_, _, err = follower.Want(201, "PUT", location+"?digest="+d.String(), data[first:])
		c.Must(err)
		_, _, err = origin.Want(201, "PUT", "/v2/models/large/manifests/1", img.Manifest, "Content-Type",
			oci.TypeOCIManifest)
		c.Must(err)

		if blob, err := os.Stat(follower.BlobPath(d)); err != nil || !os.SameFile(blob, copied) {
			t.Errorf("the follower's blob isn't the file that it copied during the upload (stat error: %v)", err)
		}
		c.Must(held.Close())

		got, _, err := follower.Want(206, "GET", "/v2/models/large/blobs/"+d.String(), nil, "Range", "bytes=0-999")
		if c.Must(err); !bytes.Equal(got, data[:1000]) {
			t.Error("the first 1000 bytes that the follower serves differ from the pushed layer")
		}
	})
}

package promises

import (
	"maps"
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/internal/blobbatch"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// One request delivers all small blobs, and omits large and unknown ones.
func TestBackupReadsBlobsInBatches(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		img := harness.NewImage("team/app", "1", 100, 200, 2*blobbatch.MaxBlobSize)
		c.Must(c.Nodes[0].Push(img))

		digests := append(slices.Collect(maps.Keys(img.Blobs)), digest.FromString("unknown"))
		blobs, err := c.Nodes[0].Control().ReadBlobs(t.Context(), digests)
		c.Must(err)

		if want := len(img.Blobs) - 1; len(blobs) != want {
			t.Errorf("the batch has %d blobs, want %d", len(blobs), want)
		}
	})
}

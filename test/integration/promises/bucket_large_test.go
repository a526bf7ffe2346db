//go:build e2e

package promises

import (
	"fmt"
	"slices"
	"testing"

	"golang.org/x/sync/errgroup"

	"pier/api/client"
	"pier/test/kit/fakes3"
	"pier/test/kit/harness"
)

// BenchmarkManyObjects moves 10,000 images with 100,000 blobs into a bucket, on the real clock. The figures in
// docs/guides/bucket.md come from it, and `make bench-bucket` runs it.
func BenchmarkManyObjects(b *testing.B) {
	const images, blobsPerImage = 10_000, 10

	s := newSite(b, 1, fakes3.New(b))
	x := s.Nodes[0]

	var pushes errgroup.Group
	pushes.SetLimit(32)
	for i := range images {
		img := harness.NewImage(fmt.Sprint("team/app", i%100), fmt.Sprint(i), slices.Repeat([]int{64}, blobsPerImage-1)...)
		pushes.Go(func() error { return x.Push(img) })
	}
	s.Must(pushes.Wait())

	report := func(step string) {
		b.Logf("%s: %d requests", step, len(s.s3.TakeRequests("")))
	}
	stateSize := func() int64 {
		call(s, client.CompactState, client.None{})
		return x.State().CompactionStats().Size
	}

	before := stateSize()
	call(s, client.SetBucket, settings)
	s.await("the layers move", func(b client.Bucket) bool { return b.Stored.Count == images*blobsPerImage })
	s.Eventually("the daily listing ends", func() bool {
		progress, _ := x.State().BucketProgress()
		return progress.Cleanup.NextListing > 0
	})
	report("moving in")
	b.Logf("the compacted state grows from %d to %d bytes", before, stateSize())

	s.takeSnapshot()
	report("a snapshot")

	progress, err := x.State().BucketProgress()
	s.Must(err)
	b.Logf("that snapshot takes %s", progress.Snapshot.Took)

	s.kill()
	x.Start()
	s.WaitReady()
	s.Eventually("the status is healthy", func() bool { return call(s, client.GetStatus, client.None{}).Healthy })
	report("a restart and status calls")

	call(s, client.PauseBucket, client.None{})
	s.resumeBucket()
	report("a takeover")
}

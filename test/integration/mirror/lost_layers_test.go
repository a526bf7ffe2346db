package mirror_test

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"pier/internal/wait"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

// A cached layer whose files are missing must stay linked to its repository. After a cluster recovery, another
// surviving node may still rejoin with the layer.
func TestLostLayerStaysLinked(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		x, img := s.Nodes[0], s.cacheImages(1, 10_000)[0]
		s.hub.Fail(upstream.Status(404))
		layer, elsewhere := x.BlobPath(largestLayer(img)), filepath.Join(t.TempDir(), "layer")

		x.Stop()
		s.Must(os.Rename(layer, elsewhere))
		x.Start()
		time.Sleep(5 * time.Minute)

		x.Stop()
		s.Must(os.Rename(elsewhere, layer))
		x.Start()
		s.WaitReady()
		s.Must(x.PullDigests(img))
	})
}

func TestLostLayerIsFetchedWithoutAPull(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		img := s.cacheImages(1, 10_000)[0]

		s.hub.Fail(upstream.Status(502))
		for _, x := range s.Nodes {
			x.Stop()
			s.Must(os.Remove(x.BlobPath(largestLayer(img))))
		}
		for _, x := range s.Nodes {
			x.Start()
		}
		time.Sleep(2 * time.Minute)

		s.hub.Fail(nil)
		time.Sleep(5 * time.Minute)

		s.hub.Fail(upstream.Status(404))
		s.Must(s.Nodes[0].PullDigests(img))
	})
}

// Garbage collection must keep a layer that has been downloaded but not yet linked to its repository. A node that is
// low on space collects garbage often enough to hit that interval.
func TestCollectionKeepsLayersThatAwaitTheirLink(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)

		var collecting sync.WaitGroup
		defer collecting.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, x := range s.Nodes {
			collecting.Go(func() {
				wait.Every(ctx, time.Millisecond, func() { _, _ = x.Blobs().Collect(ctx) })
			})
		}

		for i := range 12 {
			img := s.publish("app", "", 1000)
			s.Must(s.Nodes[i%3].PullDigests(img))
			s.hub.Delete("app", largestLayer(img).String())
			s.Must(s.Nodes[i%3].PullDigests(img))
		}
	})
}

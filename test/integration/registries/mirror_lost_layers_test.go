package registries

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/images"
	"pier/internal/oci"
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

// A pull-through cache has a platform without its layers if a client has only inspected it. Once the upstream is gone,
// a client that finds the platform's manifest skips those layers.
func TestIndexIsRefusedIfAFormerCacheLacksLayersOfAPlatform(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		x := s.Nodes[0]
		index, platforms := s.publishIndex("app", "1", "amd64")
		platform := platforms[0]

		s.get(tagPath(index), http.StatusOK, "")
		s.get("/v2/hub/app/manifests/"+platform.Digest.String(), http.StatusOK, "")
		s.Must(x.Mirror().Remove(t.Context(), admin(), hubName, true))

		err := x.PutManifest(index.Repo, "2", v1.MediaTypeImageIndex, index.Manifest)
		if err == nil || !strings.Contains(err.Error(), "lacks layers of the platform "+platform.Digest.String()) {
			t.Errorf("the push of the index = %v, want a refusal that names the platform without layers", err)
		}

		change := images.TagChange{Repo: "hub/app", Digest: platform.Digest, Tags: []oci.Tag{"stable"}}
		_, err = x.Images().Repositories.SetTags(t.Context(), admin(), change)
		if _, isRefused := errors.AsType[*images.MissingLayersError](err); !isRefused {
			t.Errorf("tagging the platform = %v, want a *MissingLayersError", err)
		}

		for d, content := range platform.Blobs {
			s.Must(x.PushBlob(index.Repo, d, content))
		}
		s.Must(x.PutManifest(index.Repo, "2", v1.MediaTypeImageIndex, index.Manifest))
	})
}

func TestMirroredTagIsRestoredDespiteALostLayer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		x, img := s.Nodes[0], s.publish("app", "1", 10_000)
		s.Must(x.Pull(img))

		repositories, repo, tag := x.Images().Repositories, oci.Repo(img.Repo), oci.Tag(img.Tag)
		_, err := repositories.DeleteTags(t.Context(), admin(), repo, []fsm.TagAt{{Tag: tag}})
		s.Must(err)

		s.Quiesce()
		s.Must(os.Remove(x.BlobPath(largestLayer(img))))

		change := images.TagChange{Repo: repo, Digest: img.Digest, Tags: []oci.Tag{tag}}
		_, err = repositories.SetTags(t.Context(), admin(), change)
		s.Must(err)
		s.Must(x.Pull(img))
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

package registries

import (
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/images/mirror"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/upstream"
)

func TestPurgeAbortsARunningLayerDownload(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := s.publish("app", "1", 1<<20)
		s.get(tagPath(img), http.StatusOK, "")

		s.hub.Fail(throttleBlobs(new(atomic.Int64)))
		body := s.openDownload(t.Context(), s.Nodes[0], blobPath(img, largestLayer(img)))
		s.purge(img)

		if _, err := io.Copy(io.Discard, body); err == nil {
			t.Error("the client received the whole layer although the image was purged, want an aborted download")
		}
		if _, err := s.Leader().State().BlobByDigest(largestLayer(img)); err == nil {
			t.Error("the layer was stored after the purge, want it discarded")
		}
	})
}

func TestPurgeAbortsARunningPlatformDownload(t *testing.T) {
	for name, fetch := range map[string]func(*site, harness.Image){
		"pull": func(s *site, platform harness.Image) {
			s.get("/v2/hub/app/manifests/"+platform.Digest.String(), http.StatusForbidden, "was purged")
		},
		"sync": func(s *site, _ harness.Image) {
			s.setUpstream(func(u *mirror.Upstream) { u.Ahead = []string{"**"} })
			s.sync()
		},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			s := start(t, 1, nil)
			index, platforms := s.publishIndex("app", "1", "amd64")
			s.pullPlatforms(index)

			purge := sync.OnceFunc(func() { s.purge(index) })
			s.hub.Fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				purge()
				next.ServeHTTP(w, r)
			}, "GET", "/manifests/"+platforms[0].Digest.String()))

			fetch(s, platforms[0])
			if _, err := s.Leader().State().StatManifest("hub/app", platforms[0].Digest); err == nil {
				t.Error("the platform's manifest was stored after the purge, want it discarded")
			}
		})
	}
}

func TestBlockedImageIsNotServedEvenIfItIsStored(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := s.publish("app", "1", 100)
		s.Must(s.Nodes[0].Pull(img))

		// Block the image without deleting it. This simulates a fetch that is committed right after a purge.
		removeNothing := func(context.Context) error { return nil }
		_, err := s.Leader().Mirror().Purge(t.Context(), admin(), "hub/app", img.Digest, removeNothing)
		s.Must(err)

		s.wantStatus(http.StatusForbidden, img, img.Tag)
		s.wantStatus(http.StatusForbidden, img, img.Digest.String())
	})
}

func TestSyncFetchesALayerThatAPurgedImageShares(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		bad := s.publish("app", "1", 1000)
		s.Must(s.Nodes[0].Pull(bad))
		s.purge(bad)

		fixed := s.put(editManifest(harness.NewImage("app", "2", 100), func(m *v1.Manifest) {
			m.Layers = append(m.Layers, image.Describe(v1.MediaTypeImageLayer, bad.Blobs[largestLayer(bad)]))
		}))
		s.setUpstream(func(u *mirror.Upstream) { u.Ahead = []string{"**"} })
		if last := s.sync(); last.Failed > 0 || !s.hasWholeImage(fixed) {
			t.Errorf("the sync run = %+v, want no failures and the new image copied", last)
		}
	})
}

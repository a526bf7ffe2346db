package registries

import (
	"net/http"
	"testing"
	"time"

	"pier/api/client"
	"pier/images"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

// pullPlatforms pulls an index by its tag, and then some of its platforms.
func (s *site) pullPlatforms(index harness.Image, platforms ...harness.Image) {
	s.T.Helper()

	s.get(tagPath(index), http.StatusOK, string(index.Manifest))
	for _, img := range platforms {
		s.Must(s.Nodes[0].PullDigests(img))
	}
}

func TestOldImageIsServedUntilAllPlatformsInUseArrive(t *testing.T) {
	tier.Full(t)

	for name, refused := range map[string]func(arm harness.Image) string{
		"index":    func(harness.Image) string { return "/manifests/" },
		"platform": func(arm harness.Image) string { return arm.Digest.String() },
		"layer":    func(arm harness.Image) string { return largestLayer(arm).String() },
	} {
		bubble.Run(t, name, func(t *testing.T) {
			s := start(t, 3, nil)
			s.setPolicy(client.Policy{Pattern: "**", KeepLast: 5})
			old, oldPlatforms := s.publishIndex("app", "1", "amd64", "arm64", "s390x")
			s.pullPlatforms(old, oldPlatforms[:2]...)
			waitForCacheExpiry()

			next, platforms := s.publishIndex("app", "1", "amd64", "arm64", "s390x")
			s.hub.Fail(upstream.Only(upstream.Status(http.StatusTooManyRequests), "GET", refused(platforms[1])))
			s.wantStale(old, "429")

			// Run garbage collection now. It must keep the tag's last completely cached image.
			_, err := s.Leader().Images().Repositories.Collect(t.Context(), admin(), "",
				images.CollectUnreferenced, images.Step{})
			s.Must(err)
			s.pullPlatforms(old, oldPlatforms[:2]...)

			s.hub.Fail(nil)
			waitForCacheExpiry()
			s.pullPlatforms(next, platforms[0])

			s.hub.Fail(upstream.Status(http.StatusBadGateway))
			s.pullPlatforms(next, platforms[1])
			if n := s.hub.Count(platforms[2].Digest.String()); n > 0 {
				t.Errorf("got %d requests for a platform that nobody uses, want none", n)
			}
		})
	}
}

func TestNewImageIsServedWhileItsLayersArrive(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		s.Must(s.Nodes[0].Pull(s.publish("app", "1", 1000)))
		waitForCacheExpiry()

		next := s.publish("app", "1", 1000)
		s.hub.Fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, respond http.Handler) {
			time.Sleep(20 * time.Second)
			respond.ServeHTTP(w, r)
		}, "GET", "/blobs/"))

		s.get(tagPath(next), http.StatusOK, string(next.Manifest))
		if s.hasWholeImage(next) {
			t.Error("the manifest was held back until all layers had arrived, want it served while they download")
		}

		time.Sleep(30 * time.Second)
		s.hub.Fail(upstream.Status(http.StatusBadGateway))
		waitForCacheExpiry()
		s.wantStale(next, "502")
	})
}

func TestMissingPlatformDoesNotBlockAnUpdate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		old, oldPlatforms := s.publishIndex("app", "1", "amd64", "arm64")
		s.pullPlatforms(old, oldPlatforms...)
		waitForCacheExpiry()

		next, platforms := s.publishIndex("app", "1", "amd64", "arm64")
		s.hub.Delete("app", platforms[1].Digest.String())
		s.pullPlatforms(next, platforms[0])
	})
}

func TestAbandonedPlatformIsNoLongerFetched(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		node := s.Nodes[0]
		index, platforms := s.publishIndex("app", "1", "amd64", "arm64")
		s.pullPlatforms(index, platforms...)

		for _, wantFetched := range []bool{true, true, false} {
			s.Must(node.Images().Leases.ReportPulls(t.Context()))
			node.Stop()
			time.Sleep(20 * 24 * time.Hour)
			node.Start()
			s.WaitReady()

			index, platforms = s.publishIndex("app", "1", "amd64", "arm64")
			s.pullPlatforms(index, platforms[0])
			if fetched := s.hasWholeImage(platforms[1]); fetched != wantFetched {
				t.Fatalf("arm64 was fetched: %t, want %t", fetched, wantFetched)
			}
		}
	})
}

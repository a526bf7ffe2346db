package registries

import (
	"net/http"
	"testing"

	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

// head sends a HEAD request for an image's tag to a node, and expects status 200.
func (s *site) head(x *harness.Node, img harness.Image) {
	s.T.Helper()
	_, _, err := x.Want(http.StatusOK, http.MethodHead, tagPath(img), nil)
	s.Must(err)
}

// wantDownloads checks how often the image was downloaded from the upstream.
func (s *site) wantDownloads(img harness.Image, want int) {
	s.T.Helper()
	if got := s.hub.Count("GET", "/manifests/"+img.Digest.String()); got != want {
		s.T.Errorf("the manifest of %s was downloaded %d times, want %d", img.Tag, got, want)
	}
}

// Pulling a platform's image must also cache its index, even if the index was only requested with HEAD. A client that
// already has the index never sends a GET for it (goharbor/harbor#19910).
func TestPullingAPlatformCachesAnIndexSeenOnlyByHEAD(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		var indexes []harness.Image

		for i, x := range s.Nodes {
			index, platforms := s.publishIndex("app", "new-"+x.Name, "amd64", "arm64")
			s.head(x, index)
			s.Must(s.Nodes[(i+1)%3].PullDigests(platforms[0]))
			indexes = append(indexes, index)

			index, platforms = s.publishIndex("app", "cached-"+x.Name, "amd64", "arm64")
			s.Must(x.PullDigests(platforms[0]))
			s.head(x, index)
			s.Must(x.PullDigests(platforms[0]))
			indexes = append(indexes, index)
		}

		s.hub.Fail(upstream.Status(http.StatusBadGateway))
		waitForCacheExpiry()
		for _, index := range indexes {
			s.wantStale(index, "502")
		}
	})
}

func TestTagPolledByHEADIsDownloadedOnce(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		watched, platforms := s.publishIndex("app", "watched", "amd64")

		for _, node := range s.Nodes {
			s.head(node, watched)
			waitForCacheExpiry()
		}

		s.wantDownloads(watched, 1)
		s.wantDownloads(platforms[0], 0)
		if _, err := s.Leader().State().ResolveTag("hub/app", "watched"); err != nil {
			t.Errorf("resolving the polled tag in the local state failed: %v, want the tag stored", err)
		}
	})
}

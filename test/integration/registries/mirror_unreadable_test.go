package registries

import (
	"net/http"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/images/mirror"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/upstream"
)

// republishPadded replaces an image at the upstream with one whose manifest is too dense to decode.
func (s *site) republishPadded(img harness.Image) harness.Image {
	img.Repo = strings.TrimPrefix(img.Repo, "hub/")
	img.Manifest = image.Pad(img.Manifest)
	img.Digest = digest.FromBytes(img.Manifest)
	return s.put(img)
}

func TestPurgeBlocksTheLayersOfAManifestThatDoesNotDecode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := s.republishPadded(s.publish("app", "1", 1000))
		s.Must(s.Nodes[0].Pull(img))

		s.purge(img)
		s.get(blobPath(img, largestLayer(img)), http.StatusForbidden, "was purged")
	})
}

func TestUpdateFetchesAllPlatformsIfAnIndexDoesNotDecode(t *testing.T) {
	for _, padded := range []string{"old", "new"} {
		bubble.Run(t, padded, func(t *testing.T) {
			s := start(t, 1, nil)
			publish := func(version string) (harness.Image, []harness.Image) {
				index, platforms := s.publishIndex("app", "1", "amd64", "arm64")
				if version == padded {
					index = s.republishPadded(index)
				}
				return index, platforms
			}

			old, oldPlatforms := publish("old")
			s.pullPlatforms(old, oldPlatforms[1])
			waitForCacheExpiry()

			next, platforms := publish("new")
			s.pullPlatforms(next)
			s.Eventually("the tag moves", func() bool {
				current, _ := s.Leader().State().ResolveTag("hub/app", "1")
				return current == next.Digest
			})

			s.hub.Fail(upstream.Status(http.StatusBadGateway))
			s.pullPlatforms(next, platforms[1])
		})
	}
}

func TestEvictionKeepsReportsThatItCannotList(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		index, platforms := s.publishIndex("app", "1", "amd64")
		index = s.republishPadded(index)
		other := s.publish("app", "2", 100_000)

		// The platform's report can be found only through the index, because the platform itself isn't cached.
		report := harness.NewReport(platforms[0])
		s.hub.Put("app", "", report.Manifest, report.Blobs)
		s.pullPlatforms(index, report, other)

		s.setUpstream(func(u *mirror.Upstream) { u.Limit = 1 })
		s.Eventually("the other image is evicted", func() bool { return !s.hasWholeImage(other) })
		if !s.hasWholeImage(report) {
			t.Error("the report was evicted, want it kept")
		}
	})
}

func TestSyncOfOnePlatformCopiesImagesWithImgpkgTags(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := harness.NewImage("app", "", 100)
		img.Tag = "sha256-" + img.Digest.Encoded() + ".imgpkg"
		img = s.put(img)

		s.setUpstream(func(u *mirror.Upstream) { u.Ahead, u.Platforms = []string{"app"}, []string{"linux/amd64"} })
		if last := s.sync(); last.Failed > 0 || !s.hasWholeImage(img) {
			t.Errorf("the sync run = %+v, want no failures, and the image copied", last)
		}
	})
}

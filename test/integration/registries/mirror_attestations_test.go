package registries

import (
	"cmp"
	"net/http"
	"slices"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/images/mirror"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

// build is an index in the upstream's repository app, with the attestation of each platform.
type build struct {
	harness.Image
	platforms, attestations []harness.Image
}

// builder publishes builds with one of the two forms of attestations.
type builder struct {
	*site
	asReferrers bool
}

// withBothForms runs a test for each form of attestations. The quick tier has only the current form.
func withBothForms(t *testing.T, nodes int, test func(s builder)) {
	for name, asReferrers := range map[string]bool{"referrers": true, "entries": false} {
		t.Run(name, func(t *testing.T) {
			if !asReferrers {
				tier.Full(t)
			}
			bubble.Test(t, func(t *testing.T) { test(builder{start(t, nodes, nil), asReferrers}) })
		})
	}
}

func (s builder) newPlatform() harness.Image { return s.publish("app", "", 10_000) }

func (s builder) build(tag string, platforms ...harness.Image) build {
	index, attestations := harness.NewAttestedImage(tag, s.asReferrers, platforms...)
	for _, attestation := range attestations {
		s.hub.Put("app", "", attestation.Manifest, attestation.Blobs)
	}

	s.hub.Put("app", tag, index.Manifest, nil)
	return build{Image: index, platforms: platforms, attestations: attestations}
}

// pullPlatform pulls the first platform without its attestation, as a kubelet does, and gives the prefetch time.
func (s builder) pullPlatform(b build) {
	s.T.Helper()

	s.get(tagPath(b.Image), http.StatusOK, string(b.Manifest))
	s.Must(s.Nodes[0].PullDigests(b.platforms[0]))
	time.Sleep(2 * time.Second)
}

// wantOfflinePull makes Docker 29's requests for the first platform while the upstream is down.
func (s builder) wantOfflinePull(b build, signatures ...harness.Image) {
	s.T.Helper()

	s.hub.Fail(upstream.Status(http.StatusServiceUnavailable))
	attestation := b.attestations[0]
	s.pullPlatform(b)
	s.Must(s.Nodes[0].PullDigests(attestation))

	for _, subject := range []harness.Image{b.Image, b.platforms[0], attestation} {
		s.get("/v2/hub/app/referrers/"+subject.Digest.String(), http.StatusOK, "")
		s.get(fallbackTagPath(subject), http.StatusNotFound, "")
	}

	for _, signature := range signatures {
		s.get("/v2/hub/app/referrers/"+attestation.Digest.String(), http.StatusOK, signature.Digest.String())
		s.Must(s.Nodes[0].PullDigests(signature))
	}
}

func (s builder) wantDownloads(img harness.Image, want int) {
	s.T.Helper()

	if got := s.hub.Count("GET", "/manifests/"+img.Digest.String()); got != want {
		s.T.Errorf("the manifest %s was downloaded %d times, want %d", img.Digest, got, want)
	}
}

func fallbackTagPath(img harness.Image) string {
	return "/v2/" + img.Repo + "/manifests/sha256-" + img.Digest.Encoded()
}

func TestAttestationIsCachedWithItsPlatform(t *testing.T) {
	withBothForms(t, 1, func(s builder) {
		b := s.build("1", s.newPlatform(), s.newPlatform())

		// Of all attestations among a platform's referrers, only the one with the lowest digest is fetched in any case.
		otherBuild := slices.MaxFunc([]build{s.build("2", b.platforms...), s.build("3", b.platforms...)},
			func(x, y build) int { return cmp.Compare(x.attestations[0].Digest, y.attestations[0].Digest) })
		signature := s.publishReferrer(b.attestations[0])

		s.pullPlatform(b)
		s.wantDownloads(b.attestations[0], 1)
		s.wantDownloads(b.attestations[1], 0)
		s.wantDownloads(otherBuild.attestations[0], 0)
		s.wantOfflinePull(b, signature)

		// Pier must not claim that an image is unsigned, or that an unknown image has no referrers.
		s.get(fallbackTagPath(b.Image)+".sig", http.StatusServiceUnavailable, "")
		s.get(fallbackTagPath(otherBuild.Image), http.StatusServiceUnavailable, "")
	})
}

func TestAttestationsOfIndexesThatShareAPlatform(t *testing.T) {
	tier.Full(t)

	withBothForms(t, 3, func(s builder) {
		key := s.demandSignatures()
		platform := s.newPlatform()
		annotated := editManifest(platform, func(m *v1.Manifest) { m.Annotations = map[string]string{"build": "4"} })
		s.hub.Put("app", "", annotated.Manifest, nil)

		builds := []build{s.build("1", platform), s.build("2", platform), s.build("3", platform), s.build("4", annotated)}
		for _, b := range builds {
			s.putArtifact("app", key.Sign(b.Digest))
		}

		// Two indexes are stored before their platform, and two after all their layers.
		s.wantStatus(http.StatusOK, builds[0].Image, "1")
		s.pullPlatform(builds[1])
		s.wantStatus(http.StatusOK, builds[2].Image, "3")
		s.pullPlatform(builds[3])

		for _, b := range builds {
			s.wantDownloads(b.attestations[0], 1)
		}
		for _, b := range builds {
			s.wantOfflinePull(b)
		}
	})
}

func TestAttestationIsFetchedAfterARateLimit(t *testing.T) {
	withBothForms(t, 1, func(s builder) {
		b := s.build("1", s.newPlatform())
		s.hub.Fail(upstream.Only(upstream.Status(http.StatusTooManyRequests), b.attestations[0].Digest.String()))
		s.pullPlatform(b)

		s.hub.Fail(nil)
		waitForCacheExpiry()
		s.pullPlatform(b)
		s.wantOfflinePull(b)
	})
}

func TestMovedTagWaitsForItsAttestation(t *testing.T) {
	withBothForms(t, 1, func(s builder) {
		old := s.build("1", s.newPlatform())
		s.pullPlatform(old)

		rebuilt := s.build("1", old.platforms...)
		attestation := rebuilt.attestations[0]
		for _, part := range []string{attestation.Digest.String(), largestLayer(attestation).String()} {
			s.hub.Fail(upstream.Only(upstream.Status(http.StatusTooManyRequests), part))
			waitForCacheExpiry()
			s.pullPlatform(old)
		}

		s.hub.Fail(nil)
		waitForCacheExpiry()
		s.pullPlatform(rebuilt)
		s.wantOfflinePull(rebuilt)

		// An attestation that the upstream lacks doesn't hold the tag back.
		sparse := s.build("1", s.newPlatform())
		s.hub.Delete("app", sparse.attestations[0].Digest.String())
		s.hub.Fail(nil)
		waitForCacheExpiry()
		s.pullPlatform(sparse)
	})
}

func TestSyncKeepsAttestationsOfPlatformsInUse(t *testing.T) {
	withBothForms(t, 1, func(s builder) {
		s.pullPlatform(s.build("1", s.newPlatform(), s.newPlatform()))

		next := s.build("1", s.newPlatform(), s.newPlatform())
		s.setUpstream(func(u *mirror.Upstream) {
			u.Ahead = []string{"app"}
			u.Platforms = []string{"linux/arm64"}
		})
		s.sync()
		s.wantOfflinePull(next)
	})
}

func TestEvictionOfImagesWithAttestations(t *testing.T) {
	withBothForms(t, 1, func(s builder) {
		busy := s.build("busy", s.newPlatform())
		idle := s.build("idle", s.publish("app", "", 100_000))
		signature := s.publishReferrer(busy.attestations[0])
		for _, b := range []build{busy, idle, busy} {
			s.pullPlatform(b)
			s.Must(s.Nodes[0].Images().Leases.ReportPulls(s.T.Context()))
			waitForCacheExpiry()
		}

		s.setUpstream(func(u *mirror.Upstream) { u.Limit = 60_000 })
		s.Eventually("the idle platform is evicted", func() bool { return !s.hasWholeImage(idle.platforms[0]) })
		if s.hasWholeImage(idle.Image) {
			s.T.Error("an index counts as complete although only its attestation is left")
		}
		s.wantOfflinePull(busy, signature)
	})
}

package registries

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/images/mirror"
	"pier/images/signature"
	"pier/internal/egress"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

// demandSignatures sets a policy under which anonymous clients can pull only the mirrored images that the returned key
// hasWholeImage signed.
func (s *site) demandSignatures() cosign.Key {
	key, ctx, control := cosign.NewKey(), s.T.Context(), s.Leader().Control()
	s.Must(client.AddUser.Run(ctx, control, client.UserRequest{Name: "root", Password: "a long password"}))
	s.Must(client.AddGrant.Run(ctx, control, client.Grant{Subject: "anonymous", Right: "pull", Pattern: "**"}))
	s.Must(client.AddSigner.Run(ctx, control, client.Signer{Name: "vendor", Keys: []string{key.Public()}}))
	s.Must(client.SetPolicy.Run(ctx, control, client.Policy{Pattern: "hub/**", Signers: []string{"vendor"}}))
	time.Sleep(time.Second)
	return key
}

func (s *site) putArtifact(repo string, a cosign.Artifact) { s.hub.Put(repo, a.Tag, a.Body(), a.Blobs) }

// wantStatus checks that every node responds with the given status to a HEAD and then a GET of the manifest ref.
func (s *site) wantStatus(status int, img harness.Image, ref string) {
	s.T.Helper()
	for _, method := range []string{http.MethodHead, http.MethodGet} {
		for _, x := range s.Nodes {
			_, _, err := x.Want(status, method, "/v2/"+img.Repo+"/manifests/"+ref, nil)
			s.Must(err)
		}
	}
}

func TestMirroredImagesNeedSignatures(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, freshForAMinute)
		key := s.demandSignatures()
		index, platforms := s.publishIndex("app", "1", "amd64", "arm64")
		old, unsigned := s.publish("app", "old", 100), s.publish("app", "debug", 100)
		signature := key.SignWithTag(old.Digest)
		s.putArtifact("app", key.Sign(index.Digest))
		s.putArtifact("app", signature)
		s.putArtifact("app", cosign.NewKey().Sign(unsigned.Digest))

		s.wantStatus(200, old, signature.Tag)
		s.wantStatus(200, old, old.Digest.String())
		s.wantStatus(200, index, "1")
		s.wantStatus(200, index, platforms[1].Digest.String())
		s.wantStatus(403, unsigned, "debug")
		asked := s.hub.Count()
		s.wantStatus(403, unsigned, unsigned.Digest.String())
		if more := s.hub.Count() - asked; more > 0 {
			t.Errorf("refused pulls have caused %d more requests to the upstream, want none", more)
		}

		s.putArtifact("app", key.Sign(unsigned.Digest))
		time.Sleep(2 * time.Minute)
		s.wantStatus(200, unsigned, "debug")
	})
}

func TestSignatureIsFoundIfTheUpstreamListsItWithoutItsType(t *testing.T) {
	for name, listedType := range map[string]string{"no type": "", "type of the configuration": v1.MediaTypeEmptyJSON} {
		bubble.Run(t, name, func(t *testing.T) {
			s := start(t, 1, nil)
			key := s.demandSignatures()
			signed, unsigned := s.publish("app", "1", 100), s.publish("app", "debug", 100)
			s.putArtifact("app", key.Sign(signed.Digest))
			s.putArtifact("app", cosign.NewKey().Sign(unsigned.Digest))

			s.hub.Fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				list := httptest.NewRecorder()
				next.ServeHTTP(list, r)

				w.Header().Set("Content-Type", v1.MediaTypeImageIndex)
				_, _ = io.WriteString(w, strings.ReplaceAll(list.Body.String(), signature.BundleType, listedType))
			}, "/referrers/"))

			s.wantStatus(200, signed, "1")
			s.wantStatus(403, unsigned, "debug")
		})
	}
}

// While the upstream is failing, the cache serves the last completely cached image of a tag. The signature policy must
// apply to that image too.
func TestFallbackNeedsSignatures(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		unsigned := s.publish("app", "1", 100)
		s.Must(s.Nodes[0].Pull(unsigned))
		key := s.demandSignatures()
		next := s.publish("app", "1", 100)
		s.putArtifact("app", key.Sign(next.Digest))
		time.Sleep(2 * time.Minute)

		s.hub.Fail(upstream.Only(upstream.Status(500), largestLayer(next).String()))
		s.wantStatus(403, unsigned, "1")
		s.wantStatus(200, next, next.Digest.String())
	})
}

func TestSignedTagKeepsItsImageUntilTheNewOneIsSigned(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		key := s.demandSignatures()
		s.setPolicy(client.Policy{Pattern: "hub/**", SignedTags: []string{"v*"}})

		old := s.publish("app", "v1", 100)
		s.wantStatus(403, old, "v1")
		s.putArtifact("app", key.Sign(old.Digest))
		waitForCacheExpiry()
		s.Must(s.Nodes[0].Pull(old))

		next := s.publish("app", "v1", 100)
		waitForCacheExpiry()
		s.wantStale(old, "not signed by vendor")

		s.putArtifact("app", key.SignWithTag(next.Digest))
		waitForCacheExpiry()
		s.Must(s.Nodes[1].Pull(next))
	})
}

func TestOldImageIsServedIfTheNewSignatureIsRateLimited(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		key := s.demandSignatures()
		old := s.publish("app", "1", 100)
		s.putArtifact("app", key.SignWithTag(old.Digest))
		s.Must(s.Nodes[0].Pull(old))

		signature := key.SignWithTag(s.publish("app", "1", 100).Digest)
		s.putArtifact("app", signature)
		waitForCacheExpiry()

		s.hub.Fail(upstream.Only(upstream.Status(429), signature.Tag))
		s.wantStale(old, "429")
	})
}

func TestSignatureIsServedDuringAnOutage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		key := s.demandSignatures()
		img := s.publish("app", "1", 100)
		signature := key.SignWithTag(img.Digest)
		s.putArtifact("app", signature)
		s.Must(s.Nodes[0].Pull(img))

		s.hub.Fail(upstream.Status(500))
		s.wantStatus(200, img, signature.Tag)
	})
}

func TestFailedReferrerListingIsNotTreatedAsUnsigned(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		key := s.demandSignatures()
		s.hub.Fail(upstream.Only(upstream.Status(http.StatusForbidden), "/referrers/"))

		byReferrer := s.publish("app", "1", 100)
		s.putArtifact("app", key.Sign(byReferrer.Digest))
		s.wantStatus(http.StatusServiceUnavailable, byReferrer, "1")

		byTag := s.publish("app", "2", 100)
		s.putArtifact("app", key.SignWithTag(byTag.Digest))
		s.wantStatus(http.StatusOK, byTag, "2")
	})
}

func TestOne404OfTheReferrersAPIIsNotTreatedAsUnsigned(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		key := s.demandSignatures()

		first, second := s.publish("app", "1", 100), s.publish("app", "2", 100)
		s.putArtifact("app", key.Sign(first.Digest))
		s.putArtifact("app", key.Sign(second.Digest))
		s.wantStatus(http.StatusOK, first, "1")

		s.hub.Fail(upstream.Only(upstream.Status(http.StatusNotFound), "/referrers/"))
		s.wantStatus(http.StatusServiceUnavailable, second, "2")

		response := s.get("/v2/"+second.Repo+"/referrers/"+second.Digest.String(), http.StatusOK, "")
		if response.Header.Get("Warning") == "" {
			t.Error("the list of referrers has no Warning header, want one because it may be incomplete")
		}

		s.hub.Fail(nil)
		time.Sleep(time.Minute)
		s.wantStatus(http.StatusOK, second, "2")
	})
}

// A release can name one platform of a signed build, whose own tag the sync doesn't select.
func TestSyncNamesTheTagsThatTheSignaturePolicyBlocks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		key := s.demandSignatures()

		build, platforms := s.publishIndex("app", "build-1", "amd64", "arm64")
		s.putArtifact("app", key.Sign(build.Digest))
		release := platforms[0]
		s.hub.Put("app", "v1", release.Manifest, release.Blobs)

		signed := s.publish("app", "v2", 100)
		s.putArtifact("app", key.SignWithTag(signed.Digest))

		s.setUpstream(func(u *mirror.Upstream) { u.Ahead, u.Tags = []string{"app"}, []string{"v*"} })
		for range 2 { // The second run has nothing to copy.
			last := s.sync()
			if len(last.Notes) != 1 || last.Notes[0].Image != "hub/app:v1" || !strings.Contains(last.Notes[0].Text, "vendor") {
				t.Errorf("the notes of the sync run = %v, want one for hub/app:v1 that names the signer", last.Notes)
			}
		}

		s.putArtifact("app", key.Sign(release.Digest))
		if last := s.sync(); len(last.Notes) > 0 {
			t.Errorf("the notes of the sync run after signing the platform = %v, want none", last.Notes)
		}
		s.wantStatus(http.StatusOK, signed, "v1")
	})
}

func TestSecondPierRelaysASignatureRefusal(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		s.demandSignatures()
		unsigned := s.publish("app", "1", 100)

		u := mirror.NewUpstream("main.example/hub")
		u.URL = s.Nodes[0].URL()
		u.As = "hub"
		u.Network = egress.Loopback
		second := s.StartAlone()
		s.Must(second.Mirror().Put(t.Context(), admin(), u))

		for _, ref := range []string{unsigned.Tag, unsigned.Digest.String()} {
			body, _, err := second.Want(http.StatusForbidden, http.MethodGet, "/v2/hub/app/manifests/"+ref, nil)
			s.Must(err)
			if !strings.Contains(string(body), "is not signed by vendor") {
				t.Errorf("the response for %s = %s, want it to say that the image is not signed by vendor", ref, body)
			}
		}
	})
}

func TestRuntimeOfAPusherGetsOnlySignedMirroredImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		key := s.demandSignatures()
		signed := s.publish("app", "1", 100)
		s.publish("app", "debug", 100)
		s.putArtifact("app", key.Sign(signed.Digest))

		root := s.Nodes[0].As(ociclient.Basic("root", "a long password"))
		want := func(status int, tag, agent string) {
			t.Helper()
			_, _, err := root.Want(status, http.MethodGet, "/v2/hub/app/manifests/"+tag, nil, "User-Agent", agent)
			s.Must(err)
		}

		want(403, "debug", "containerd/v2.1.0")
		want(200, "debug", "skopeo/1.9.3")
		want(403, "debug", "containerd/v2.1.0")
		want(200, "1", "containerd/v2.1.0")
	})
}

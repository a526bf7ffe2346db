package registries

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/images/transfer"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

func TestImagesArriveWithPlatformsAndAttachments(t *testing.T) {
	for _, hasReferrersAPI := range []bool{false, true} {
		t.Run(fmt.Sprint("referrers API=", hasReferrersAPI), func(t *testing.T) {
			withSite(t, func(s *exportSite) {
				if hasReferrersAPI {
					s.usePier()
				}

				key := cosign.NewKey()
				index := s.push(harness.NewMultiPlatformImage("team/app", "v1", 100))
				alias := s.push(withTag(index, "v1.0"))
				signature := s.push(imageOf(index.Repo, key.Sign(index.Digest)))
				signatureTag := s.push(imageOf(index.Repo, key.SignWithTag(index.Digest)))
				sbom := s.push(newSBOM(platformOf(index)))
				signatureOfSBOM := s.push(imageOf(index.Repo, key.Sign(sbom.Digest)))

				other := s.push(newImage("team/app", "dev"))
				otherSBOM := s.push(newSBOM(other))
				otherSignature := s.push(imageOf(other.Repo, key.SignWithTag(other.Digest)))

				result := s.copy(following("team/**:v*"))
				if result.Added != 3 || result.Referrers != 3 {
					s.T.Errorf("the copy added %d tags and %d referrers, want 3 of each", result.Added, result.Referrers)
				}

				s.wantImages(index, alias, signatureTag)
				s.wantReferrers(index, signature)
				s.wantReferrers(platformOf(index), sbom)
				s.wantReferrers(sbom, signatureOfSBOM)
				s.wantAbsent(other, otherSBOM, otherSignature)

				if entry := s.referrersOf(platformOf(index))[0]; entry.ArtifactType == "" || len(entry.Annotations) == 0 {
					s.T.Errorf("the SBOM is listed as %+v, want its artifact type and its annotations", entry)
				}
			})
		})
	}
}

func TestRunWithoutChangesAsksOnceForEachManifest(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.push(newSBOM(s.push(newImage("app", "1"))))
		s.push(newImage("app", "2"))
		s.copy(following("app"))
		s.to.takeRequests()

		result := s.copy(following("app"))
		requests := s.to.takeRequests()

		if result.Unchanged != 2 || len(writesIn(requests)) > 0 || len(beginningWith(requests, "HEAD")) != 3 {
			s.T.Errorf("the second run found %d unchanged tags with the requests %q, want 2 with 3 HEADs and no writes",
				result.Unchanged, requests)
		}
	})
}

func TestTagsArriveOldestFirstAndAfterTheirContent(t *testing.T) {
	withSite(t, func(s *exportSite) {
		tags := []string{"m", "z", "a", "k"}
		images := map[string]harness.Image{}
		for _, tag := range tags {
			images[tag] = s.push(harness.NewMultiPlatformImage("app", tag, 100))
			s.pass(time.Second)
		}

		var arrived []string
		s.to.fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			tag, _ := strings.CutPrefix(r.URL.Path, "/v2/app/manifests/")

			if img, isTag := images[tag]; isTag && r.Method == http.MethodPut {
				arrived = append(arrived, tag)
				if err := s.to.client.PullDigests(img); err != nil {
					s.T.Errorf("the tag %s came before its content: %v", tag, err)
				}
			} else if strings.Contains(r.URL.RawQuery, images["m"].AnyBlob().Encoded()) {
				s.pass(time.Second) // The oldest image is the last to be complete.
			}
			next.ServeHTTP(w, r)
		})

		s.copy(following("app"))
		if !slices.Equal(arrived, tags) {
			s.T.Errorf("the tags arrived in the order %q, want %q", arrived, tags)
		}
	})
}

func TestDryRunListsTheTagsThatACopyOverwrites(t *testing.T) {
	withSite(t, func(s *exportSite) {
		ours := s.push(newImage("team/app", "1"))
		s.push(newSBOM(ours))
		s.push(newImage("team/app", "2"))

		theirs := newImage("acme/app", "1")
		unrelated := newImage("acme/app", "theirs")
		s.Must(s.to.client.Push(theirs))
		s.Must(s.to.client.Push(unrelated))

		o := following("team/**")
		o.As = "acme"
		o.DryRun = true
		forecast := s.copy(o)

		if writes := writesIn(s.to.takeRequests()); len(writes) > 0 {
			s.T.Errorf("the dry run sent %q, want no writes", writes)
		}
		if want := []string{"acme/app:1@" + theirs.Digest.String()}; !slices.Equal(forecast.MovedTags, want) {
			s.T.Errorf("the dry run lists the moved tags %q, want %q", forecast.MovedTags, want)
		}

		o.DryRun = false
		result := s.copy(o)
		if result.Added != forecast.Added || result.Referrers != forecast.Referrers || result.Bytes != forecast.Bytes {
			s.T.Errorf("the copy did %+v, want what the dry run said: %+v", result, forecast)
		}

		s.wantImages(inRepo(ours, "acme/app"), unrelated)
		if deletions := beginningWith(s.to.takeRequests(), "DELETE"); len(deletions) > 0 {
			s.T.Errorf("the copy sent %q, want no deletions", deletions)
		}
	})
}

func TestEachTagIsCopiedInItsCurrentState(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.push(newImage("app", "moved"))
		deleted := s.push(newImage("app", "deleted"))
		newer := newImage("app", "moved")

		// The destination is first asked after the tags have been listed.
		change := sync.OnceFunc(func() {
			s.push(newer)
			request := client.DeleteRequest{Repository: "app", Tags: []client.TagAt{{Tag: deleted.Tag}}}
			s.Must(client.DeleteImages.Run(s.T.Context(), s.api, request))
		})
		turn := make(chan struct{}, 1)
		s.to.fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			turn <- struct{}{}
			change()
			<-turn
			next.ServeHTTP(w, r)
		}, "HEAD"))

		s.copy(following("app"))
		s.wantImages(newer)
		s.wantAbsent(deleted)
	})
}

// Amazon ECR refuses pushes until someone creates the repository, and Harbor responds with 401 for a missing project.
func TestRepositoryThatTheDestinationRefusesStopsNoOther(t *testing.T) {
	faults := map[string]upstream.Fault{
		"does not exist": upstream.Only(refuse(404, "NAME_UNKNOWN", "the repository does not exist"), "/v2/a/"),
		"no project":     upstream.Only(refuse(401, "UNAUTHORIZED", "no project"), "/v2/a/"),
		"500":            upstream.Only(upstream.Status(500), "/v2/a/"),
		"too large":      upstream.Only(refuse(400, "BLOB_UPLOAD_INVALID", "too large"), "PUT /v2/a/blobs"),
		"503":            upstream.Only(upstream.Status(503), "/v2/a/"),
		"200 OK":         upstream.Only(upstream.Status(200), "PUT /v2/a/manifests"),
		"has stored": upstream.Only(
			upstream.Status(201, "Docker-Content-Digest", newImage("", "").Digest.String()), "PUT /v2/a/manifests"),
	}

	withSite(t, func(s *exportSite) {
		s.push(newImage("a", "1"))

		for reason, fault := range faults {
			s.to = newSite(s.Cluster).to
			s.to.fail(fault)

			other := s.push(newImage("b", "1"))
			s.copy(following("**"), "a:1 "+reason)
			s.wantImages(other)
		}
	})
}

func TestOutageOfTheDestinationEndsACopy(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.push(newImage("app", "1"))

		for reason, fault := range map[string]upstream.Fault{
			"502 Bad Gateway":               upstream.Status(502),
			"check --user and the password": refuse(401, "UNAUTHORIZED", "who are you?"),
			"asks for a pause until":        upstream.Only(upstream.Status(429, "Retry-After", "3600"), "/app/"),
		} {
			s.to.fail(fault)
			if _, err := s.tryCopy(following("app")); err == nil || !strings.Contains(err.Error(), reason) {
				s.T.Errorf("the copy returned %v, want an error with %q", err, reason)
			}
		}
	})
}

func TestAllRequestsPauseWhenTheDestinationAsks(t *testing.T) {
	withSite(t, func(s *exportSite) {
		var images []harness.Image
		for i := range 12 {
			images = append(images, s.push(newImage(fmt.Sprint("app", i%3), fmt.Sprint(i))))
		}

		// Some requests are already on their way when the registry asks for the pause.
		isInPause := func(d time.Duration) bool { return d > 10*time.Millisecond && d < 45*time.Second }

		var limitedAt atomic.Pointer[time.Time]
		s.to.fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			now := time.Now()
			if r.Method == http.MethodPut && limitedAt.CompareAndSwap(nil, &now) {
				upstream.Status(429, "Retry-After", "45")(w, r, next)
				return
			}

			if start := limitedAt.Load(); start != nil && isInPause(now.Sub(*start)) {
				s.T.Errorf("%s %s came %s after the 429, want a pause of 45s", r.Method, r.URL, now.Sub(*start))
			}

			s.pass(10 * time.Millisecond)
			next.ServeHTTP(w, r)
		})

		s.copy(following("**"))
		s.wantImages(images...)
	})
}

func TestSlowUploadOutlastsTheTimeoutWhileItProgresses(t *testing.T) {
	tier.Full(t)
	withSite(t, func(s *exportSite) {
		img := s.push(harness.NewImage("app", "1", 8<<20))

		s.to.fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			r.Body = io.NopCloser(&slowReader{site: s, from: r.Body})
			next.ServeHTTP(w, r)
		}, "PUT", "/blobs/"))

		s.copy(following("app"))
		s.wantImages(img)
	})
}

// slowReader delivers 20 KiB per second, so that 8 MiB take longer than any timeout.
type slowReader struct {
	site *exportSite
	from io.Reader
}

func (r *slowReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p[:min(len(p), 20<<10)])
	r.site.pass(time.Duration(n) * time.Second / (20 << 10))
	return n, err
}

func TestSharedLayerIsSentOnce(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.usePier()

		img := s.push(harness.NewImage("a", "1", 10_000))
		copied := s.push(inRepo(img, "b"))

		if result := s.copy(following("**")); result.Blobs != int64(len(img.Blobs)) {
			s.T.Errorf("the copy sent %d blobs, want %d", result.Blobs, len(img.Blobs))
		}
		s.wantImages(img, copied)
	})
}

func TestRefusedMountContinuesAsAnUpload(t *testing.T) {
	withSite(t, func(s *exportSite) {
		img := s.push(newImage("a", "1"))
		copied := s.push(inRepo(img, "b"))

		// The registry has one store for the blobs of all repositories, and responds to a mount with a new upload.
		s.to.fail(upstream.Only(upstream.Status(404), "HEAD", "/blobs/"))
		s.copy(following("**"))
		s.wantImages(img, copied)

		requests := s.to.takeRequests()
		mounts := beginningWith(requests, "POST /v2/a/blobs/uploads/?from=b", "POST /v2/b/blobs/uploads/?from=a")
		if len(mounts) != 2 || len(beginningWith(requests, "POST", "DELETE")) != 4 {
			s.T.Errorf("the requests were %q, want two mounts among four uploads, and no cancellation", requests)
		}
	})
}

func TestFallbackTagIsRepairedAndKeepsOtherEntries(t *testing.T) {
	withSite(t, func(s *exportSite) {
		img := s.push(newImage("app", "1"))
		ours := s.push(newSBOM(img))

		// The first run ends between the referrer and its entry.
		s.to.fail(upstream.Only(upstream.Status(500), "PUT", fallbackTag(img)))
		s.copy(following("app"), "app@"+img.Digest.String()+" referrers at the destination")
		s.to.fail(nil)

		theirs := harness.NewReport(img)
		gone := harness.NewReport(img)
		s.Must(s.to.client.Push(theirs))
		s.Must(s.to.client.Push(gone))
		s.Must(s.to.client.PutManifest("app", fallbackTag(img), v1.MediaTypeImageIndex, listOf(theirs, gone)))

		s.copy(following("app"))
		s.wantReferrers(img, ours, theirs, gone)

		// Distribution refuses an index that lists a deleted manifest.
		_, _, err := s.to.client.Want(http.StatusAccepted, http.MethodDelete, "/v2/app/manifests/"+gone.Digest.String(), nil)
		s.Must(err)
		s.to.fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			if strings.Contains(string(body), gone.Digest.String()) {
				refuse(400, "MANIFEST_BLOB_UNKNOWN", "blob unknown to registry")(w, r, next)
				return
			}
			next.ServeHTTP(w, r)
		}, "PUT", fallbackTag(img)))

		later := s.push(harness.NewReport(img))
		s.copy(following("app"))
		s.wantReferrers(img, ours, theirs, later)
	})
}

func listOf(referrers ...harness.Image) []byte {
	var index image.Index
	for _, referrer := range referrers {
		index.Manifests = append(index.Manifests, image.Describe(v1.MediaTypeImageManifest, referrer.Manifest))
	}
	return index.Build().Body
}

// An import from Distribution brings its fallback tags along, which then lack the later referrers.
func TestFallbackTagOfTheSourceIsMerged(t *testing.T) {
	withSite(t, func(s *exportSite) {
		img := s.push(newImage("app", "1"))
		listed := s.push(newSBOM(img))
		s.Must(s.source.PutManifest("app", fallbackTag(img), v1.MediaTypeImageIndex, listOf(listed)))
		later := s.push(harness.NewReport(img))

		// With COSIGN_REPOSITORY, the subject is in another repository.
		elsewhere := inRepo(newImage("", ""), "app")
		signature := s.push(newSBOM(elsewhere))
		s.Must(s.source.PutManifest("app", fallbackTag(elsewhere), v1.MediaTypeImageIndex, listOf(signature)))

		s.copy(following("app"))
		s.wantReferrers(img, listed, later)
		s.wantReferrers(elsewhere, signature)

		s.to.takeRequests()
		s.copy(following("app"))
		if writes := writesIn(s.to.takeRequests()); len(writes) > 0 {
			s.T.Errorf("the second run sent %q, want no writes", writes)
		}
	})
}

func TestImagesThatAreTaggedWithADigestArriveUnchanged(t *testing.T) {
	withSite(t, func(s *exportSite) {
		own := newImage("app", "")
		images := []harness.Image{
			s.push(withTag(own, fallbackTag(own))),
			s.push(newImage("app", fallbackTag(newImage("", "")))),
			s.push(harness.NewMultiPlatformImage("app", fallbackTag(newImage("", "")), 100)),
		}

		s.copy(following("app"))
		s.wantImages(images...)
	})
}

func TestAttachmentTagsStayBehindWithTheirImage(t *testing.T) {
	withSite(t, func(s *exportSite) {
		key := cosign.NewKey()

		replaced := s.push(newImage("app", "1"))
		oldSignature := s.push(imageOf("app", key.SignWithTag(replaced.Digest)))
		s.push(newImage("app", "1"))
		apart := s.push(imageOf("signatures", key.SignWithTag(replaced.Digest)))

		s.copy(following("**"))
		s.wantImages(apart)
		s.wantAbsent(withTag(replaced, replaced.Digest.String()), oldSignature)
	})
}

func TestPatternThatMatchesNothingIsNamed(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.useRobots("pull:team/**")
		s.push(newImage("team/app", "1"))
		s.push(newImage("other/app", "1"))

		patterns := following("team/**", "taem/**", "other/app", "team/typo")
		result := s.copy(patterns, "other/app no pull permission", "team/typo lacks this repository")
		if len(result.Notes) != 1 || result.Notes[0].Image != "taem/**" {
			s.T.Errorf("the notes are %v, want one about the mistyped pattern", result.Notes)
		}
	})
}

func TestImageUnderTheFallbackTagIsNotOverwritten(t *testing.T) {
	withSite(t, func(s *exportSite) {
		img := s.push(newImage("app", "1"))
		s.push(newSBOM(img))

		squatter := newImage("app", fallbackTag(img))
		s.Must(s.to.client.Push(squatter))

		s.copy(following("app"), "app@"+img.Digest.String()+" isn't a list of referrers")
		s.wantImages(img, squatter)
	})
}

func TestDestinationCannotAskForAttachmentsOfOtherImages(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.push(newImage("app", "v1"))
		secret := s.push(newImage("app", "dev"))
		signature := s.push(imageOf("app", cosign.NewKey().SignWithTag(secret.Digest)))
		s.Must(s.to.client.Push(secret))

		s.copy(following("app:v*"))
		s.wantAbsent(signature)
	})
}

func TestPushPermissionSufficesAtAPierThatRequiresSignatures(t *testing.T) {
	withSite(t, func(s *exportSite) {
		x := s.usePier()
		s.to.user = "hq"
		s.to.password = addRobot(s.Cluster, x, "hq", "push:team/**")
		s.to.client = x.As(ociclient.Basic(s.to.user, s.to.password))

		key := cosign.NewKey()
		requireSignatures(s.Cluster, x, key, "v*")

		signed := s.push(newImage("team/app", "v1"))
		signature := s.push(imageOf("team/app", key.SignWithTag(signed.Digest)))
		s.push(newImage("team/app", "v2"))
		s.push(newImage("other/app", "v1"))

		s.copy(following("**"), "other/app:v1 403", "team/app:v2 signed by release")
		s.wantImages(signed, signature)
	})
}

func requireSignatures(c *harness.Cluster, x *harness.Node, key cosign.Key, signedTags ...string) {
	ctx := c.T.Context()
	c.Must(client.AddSigner.Run(ctx, x.Control(), client.Signer{Name: "release", Keys: []string{key.Public()}}))

	policy := client.Policy{Pattern: "team/**", Signers: []string{"release"}, SignedTags: signedTags}
	c.Must(client.SetPolicy.Run(ctx, x.Control(), policy))
}

// Harbor responds with 412 for an unsigned image, so the signature could never arrive if that ended the attempt.
func TestHiddenTagIsPushedWithANote(t *testing.T) {
	withSite(t, func(s *exportSite) {
		img := s.push(newImage("app", "1"))
		s.to.fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if r.Method != http.MethodPut && strings.Contains(r.URL.Path, "/manifests/") {
				refuse(412, "PROJECTPOLICYVIOLATION", "not signed")(w, r, next)
				return
			}
			next.ServeHTTP(w, r)
		})

		result := s.copy(following("app"))
		s.wantImages(img)
		if len(result.Notes) != 1 || !strings.Contains(result.Notes[0].Text, "may overwrite") {
			s.T.Errorf("the notes are %v, want one about overwriting", result.Notes)
		}
	})
}

// Otherwise the hourly comparison would keep --keep-used from ever deleting a tag on either side.
func TestReplicationCountsAsNoPullAndKeepsPushTimes(t *testing.T) {
	withSite(t, func(s *exportSite) {
		x := s.usePier()
		s.push(harness.NewMultiPlatformImage("app", "1", 100))
		s.pass(time.Minute)

		s.copy(following("app"))
		s.copy(following("app"))

		source := onlyTag(s.Cluster, s.Nodes[0], "app")
		copied := onlyTag(s.Cluster, x, "app")
		if !source.Pulled.IsZero() || !copied.Pulled.IsZero() || !copied.Pushed.Equal(source.Pushed) {
			s.T.Errorf("the tags are %+v and %+v, want no pulls and equal push times", source, copied)
		}
	})
}

func onlyTag(c *harness.Cluster, x *harness.Node, repo string) client.Tag {
	c.T.Helper()

	page, err := client.ListTags.Do(c.T.Context(), x.Control(), client.TagsRequest{Repository: repo})
	if err != nil || len(page.Tags) != 1 {
		c.T.Fatalf("the tags of %s are %+v, want one (error: %v)", repo, page.Tags, err)
	}
	return page.Tags[0]
}

func TestMirroredImageArrivesWholeAndCountsAsNoPull(t *testing.T) {
	withSite(t, func(s *exportSite) {
		hub := &upstream.Registry{}
		img := harness.NewMultiPlatformImage("app", "1", 100)
		for _, platform := range img.Platforms {
			hub.Put("app", "", platform, img.Blobs)
		}
		hub.Put("app", "1", img.Manifest, nil)

		uncached := newImage("app", "2")
		hub.Put("app", "2", uncached.Manifest, uncached.Blobs)

		request := client.UpstreamRequest{Name: s.serve(hub), Settings: client.UpstreamSettings{"as": "hub"}}
		s.Must(client.AddUpstream.Run(s.T.Context(), s.api, request))

		// The cache gets only the index.
		_, _, err := s.source.Want(http.StatusOK, http.MethodGet, "/v2/hub/app/manifests/1", nil)
		s.Must(err)
		pulled := onlyTag(s.Cluster, s.Nodes[0], "hub/app").Pulled
		s.pass(15 * time.Minute)

		s.copy(following("hub/**"))
		s.wantImages(inRepo(img, "hub/app"))
		s.wantAbsent(inRepo(uncached, "hub/app"))

		if now := onlyTag(s.Cluster, s.Nodes[0], "hub/app").Pulled; !now.Equal(pulled) {
			s.T.Errorf("the last pull moved from %v to %v, want no change", pulled, now)
		}
	})
}

func TestNodeWithoutAQuorumMovesNoTagBack(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newSite(harness.Start(t, 3))
		s.Whole(s.push(newImage("app", "1")))

		s.isolate(s.Nodes[0])

		newer := newImage("app", "1")
		s.Must(s.Nodes[1].PushPatiently(newer))
		s.Must(s.to.client.Push(newer))

		result, err := s.tryCopy(following("app"))
		if !errors.Is(err, model.ErrNoQuorum) {
			t.Errorf("the copy returned %+v and %v, want an error about the quorum", result, err)
		}
		s.wantImages(newer)
		s.Net.Heal()
	})
}

func TestSelectionThatMatchesNothingFails(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.push(newImage("app", "1"))

		if _, err := s.tryCopy(following("app:v*")); !transfer.SourceLacks(err) {
			s.T.Errorf("the copy returned %v, want an error that says that nothing matches", err)
		}
	})
}

func TestCopyRepairsALayerThatAnotherPierHasLost(t *testing.T) {
	withSite(t, func(s *exportSite) {
		x := s.usePier()
		img := s.push(harness.NewMultiPlatformImage("team/app", "v1", 100))
		s.copy(following("**"))

		loseLayer := func() {
			s.Quiesce()
			s.Must(os.Remove(x.BlobPath(img.AnyBlob())))
		}

		loseLayer()
		s.copy(following("**"))
		s.wantImages(img)

		// The broken image must not keep its tag from moving either.
		loseLayer()
		next := s.push(newImage("team/app", "v1"))
		s.copy(following("**"))
		s.wantImages(next)

		s.Must(x.Push(withTag(img, "old")))
	})
}

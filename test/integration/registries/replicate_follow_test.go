package registries

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

func TestLateAttachmentsPassATagFilter(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.useRobots("pull:team/**")
		key := cosign.NewKey()
		index := s.push(harness.NewMultiPlatformImage("team/app", "v1", 100))
		other := s.push(newImage("team/app", "dev"))

		j := s.follow("team/**:v*")
		j.catchUp()

		// Each attachment has to arrive through its own event.
		attach := func(attachment harness.Image) harness.Image {
			s.push(attachment)
			j.catchUp()
			return attachment
		}

		s.wantImages(attach(imageOf("team/app", key.SignWithTag(index.Digest))))
		s.wantReferrers(index, attach(imageOf("team/app", key.Sign(index.Digest))))

		sbom := attach(newSBOM(platformOf(index)))
		s.wantReferrers(platformOf(index), sbom)
		s.wantReferrers(sbom, attach(imageOf("team/app", key.Sign(sbom.Digest))))

		s.to.takeRequests()
		attach(newSBOM(other))
		attach(imageOf("team/app", key.SignWithTag(other.Digest)))
		if requests := s.to.takeRequests(); len(requests) > 0 {
			s.T.Errorf("the attachments of an image that isn't selected caused the requests %q, want none", requests)
		}
	})
}

func TestPushCostsRequestsForItsOwnImageOnly(t *testing.T) {
	withSite(t, func(s *exportSite) {
		key := cosign.NewKey()

		var others []string
		for i := range 3 {
			img := s.push(newImage("app", fmt.Sprint("old", i)))
			s.push(imageOf("app", key.SignWithTag(img.Digest)))
			others = append(others, img.Tag, img.Digest.Encoded())
		}

		j := s.follow("**")
		j.catchUp()
		s.to.takeRequests()

		img := s.push(newImage("app", "new"))
		alias := s.push(withTag(img, "latest"))
		j.catchUp()
		signature := s.push(imageOf("app", key.SignWithTag(img.Digest)))
		j.catchUp()
		s.wantImages(img, alias, signature)

		for _, request := range s.to.takeRequests() {
			if slices.ContainsFunc(others, func(other string) bool { return strings.Contains(request, other) }) {
				s.T.Errorf("the push caused the request %s, want none for other images", request)
			}
		}

		s.pass(time.Minute)
		if requests := s.to.takeRequests(); len(requests) > 0 {
			s.T.Errorf("the idle job sent %q, want nothing", requests)
		}
	})
}

func TestAttachmentOfAPlatformArrivesAlthoughOneOfItsTagsMoves(t *testing.T) {
	withSite(t, func(s *exportSite) {
		index := s.push(harness.NewMultiPlatformImage("app", "v1", 100))
		s.push(withTag(index, "v2"))
		j := s.follow("app:v*")
		j.catchUp()

		s.to.fail(upstream.Only(upstream.Status(500), "/manifests/"))
		sbom := s.push(newSBOM(platformOf(index)))
		s.pass(3 * time.Second)
		s.push(newImage("app", "v1"))

		s.to.fail(nil)
		j.catchUp()
		s.wantReferrers(platformOf(index), sbom)
	})
}

// The attestation of a build can contain its secrets, and a rebuild shares its platforms with the release.
func TestAttestationOfAnotherBuildStaysBehind(t *testing.T) {
	withSite(t, func(s *exportSite) {
		platform := newImage("app", "")
		release, released := harness.NewAttestedImage("v1", true, platform)
		s.push(release)

		j := s.follow("app:v*")
		j.catchUp()

		rebuild, private := harness.NewAttestedImage("dev", true, platform)
		s.push(rebuild)
		j.catchUp()

		s.wantImages(release)
		s.wantAbsent(rebuild, withTag(private[0], "dev"))
		s.wantReferrers(platform, withTag(released[0], released[0].Digest.String()))
	})
}

// A job that replays its events gets stuck on the content that they name.
func TestOutageHealsAlthoughItsEventsNameLostContent(t *testing.T) {
	withSite(t, func(s *exportSite) {
		ctx := s.T.Context()
		scanner := s.Nodes[0].As(ociclient.Basic("scanner", addRobot(s.Cluster, s.Nodes[0], "scanner", "scan:**")))
		s.useRobots("pull:**")

		scanned := s.push(newImage("app", "scanned"))
		j := s.follow("**")
		j.catchUp()

		s.to.fail(hangUp)
		start := time.Now()

		s.Must(scanner.Push(reportOf(scanned, "CVE-1")))
		deleted := s.push(newImage("app", "deleted"))
		j.wantBehind(start)

		report := reportOf(scanned, "CVE-2")
		s.Must(scanner.Push(report))
		deletion := client.DeleteRequest{Repository: "app", Digest: deleted.Digest.String()}
		s.Must(client.DeleteImages.Run(ctx, s.Nodes[0].Control(), deletion))
		later := s.push(newImage("app", "later"))

		s.to.fail(nil)
		j.catchUp()

		s.wantImages(later)
		s.wantReferrers(scanned, report)
		s.wantAbsent(deleted)
	})
}

func reportOf(img harness.Image, finding string) harness.Image {
	const format = `{"descriptor":{"name":"grype"},"matches":[{"vulnerability":{"id":%q,"severity":"Low"}}]}`
	return harness.NewAttachment(img, "application/vnd.grype.report+json", fmt.Appendf(nil, format, finding))
}

func TestAttachmentsArriveHoweverTheirImageIsReached(t *testing.T) {
	withSite(t, func(s *exportSite) {
		key := cosign.NewKey()

		pinned := harness.NewMultiPlatformImage("pinned", "", 100)
		pinned = s.push(withTag(pinned, pinned.Digest.String()))

		// Cosign 2 attaches an SBOM under a tag, and signs that in turn.
		tagged := s.push(newImage("app", "v1"))
		sbomTag := s.push(newImage("app", fallbackTag(tagged)+".sbom"))

		// An import from Distribution has left a fallback tag that lists a referrer.
		listed := s.push(newSBOM(tagged))
		s.Must(s.source.PutManifest("app", fallbackTag(tagged), v1.MediaTypeImageIndex, listOf(listed)))

		j := s.follow("app:v*", "pinned@"+pinned.Digest.String())
		j.catchUp()

		for _, attachment := range []harness.Image{
			newSBOM(platformOf(pinned)),
			imageOf("app", key.SignWithTag(sbomTag.Digest)),
			imageOf("app", key.Sign(listed.Digest)),
		} {
			s.push(attachment)
			j.catchUp()
			s.wantImages(attachment)
		}

		// A failure must stay due, although no selected tag leads to the attachment.
		refused := newSBOM(pinned)
		s.to.fail(upstream.Only(upstream.Status(500), "PUT", refused.Digest.String()))
		s.push(refused)
		j.wantBehind(time.Now())

		s.to.fail(nil)
		j.catchUp()
		s.wantReferrers(pinned, refused)
	})
}

func TestAttachmentArrivesForAnImageWithTooManyTagsToList(t *testing.T) {
	tier.Full(t)
	withSite(t, func(s *exportSite) {
		img := s.push(newImage("app", "v1"))
		for batch := range 10 {
			request := client.SetTagsRequest{Repository: "app", Digest: img.Digest.String()}
			for i := range 100 {
				request.Tags = append(request.Tags, fmt.Sprint("build-", batch, "-", i))
			}
			s.Must(client.SetTags.Run(s.T.Context(), s.api, request))
		}

		j := s.follow("app:v*")
		j.catchUp()

		sbom := s.push(newSBOM(img))
		j.catchUp()
		s.wantReferrers(img, sbom)
	})
}

func TestJobThatMayPullNothingIsNotCurrent(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.useRobots("pull:team/**")
		s.push(newImage("team/app", "1"))

		j := s.followEvery(10*time.Second, "team/**")
		j.catchUp()

		grant := client.Grant{Subject: "replicator", Right: "pull", Pattern: "team/**"}
		s.Must(client.RevokeGrant.Run(s.T.Context(), s.Nodes[0].Control(), grant))
		img := s.push(newImage("team/app", "2"))
		j.wantBehind(time.Now().Add(15 * time.Second))

		s.Must(client.AddGrant.Run(s.T.Context(), s.Nodes[0].Control(), grant))
		j.catchUp()
		s.wantImages(img)
	})
}

func TestDownloadThatStallsIsRepeated(t *testing.T) {
	tier.Full(t)
	withSite(t, func(s *exportSite) {
		img := s.push(newImage("app", "1"))

		var hasStalled atomic.Bool
		s.interceptSource(upstream.Only(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if hasStalled.Swap(true) {
				next.ServeHTTP(w, r)
				return
			}

			fmt.Fprint(w, "x")
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		}, "GET", "/blobs/"))

		j := s.follow("app")
		s.Within(3*time.Minute, "the download is repeated", func() bool { return s.to.client.Pull(img) == nil })
		if !j.hasNamed("app:1", "sent nothing") {
			s.T.Errorf("the job named the failures %v, want the image whose download stalled", j.failures)
		}
	})
}

func TestUnavailableRepositoryDelaysNoOther(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.to.fail(upstream.Only(upstream.Status(503), "/v2/busy/"))
		s.push(newImage("busy", "1"))
		s.follow("**")

		s.pass(8 * time.Second)
		img := s.push(newImage("app", "1"))
		s.pass(3 * time.Second)
		s.wantImages(img)
	})
}

func TestJobReplacesATokenThatTheSourceRefuses(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.useRobots("pull:**")
		s.push(newImage("base", "1"))

		var lastToken, refusedToken atomic.Value
		s.interceptSource(upstream.Only(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			lastToken.Store(r.Header.Get("Authorization"))
			if refusedToken.Load() == r.Header.Get("Authorization") {
				r.Header.Set("Authorization", "Bearer from-before-a-restore")
			}
			next.ServeHTTP(w, r)
		}, "/events"))

		j := s.follow("**")
		j.catchUp()
		refusedToken.Store(lastToken.Load())

		img := s.push(newImage("app", "1"))
		j.catchUp()
		s.wantImages(img)
	})
}

func TestFailedImageIsNamedAndRetriedWhileOthersArrive(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.push(newImage("base", "1"))
		j := s.follow("**")
		j.catchUp()

		start := time.Now()
		refused := newImage("app", "refused")
		sbom := newSBOM(refused)
		refusal := refuse(403, "DENIED", "the quota is used up")
		s.to.fail(upstream.Only(refusal, "PUT /v2/app/manifests/refused"))

		s.push(refused)
		s.pass(5 * time.Second)
		others := []harness.Image{s.push(newImage("app", "next")), s.push(newImage("web", "1"))}

		j.wantBehind(start.Add(time.Second))
		s.wantImages(others...)
		if !j.hasNamed("app:refused", "the quota is used up") {
			s.T.Errorf("the job named the failures %v, want the refused image with the destination's reason", j.failures)
		}

		s.to.fail(upstream.Only(refusal, "PUT /v2/app/manifests/"+sbom.Digest.String()))
		j.catchUp()
		s.wantImages(refused)

		start = time.Now()
		s.push(sbom)
		j.wantBehind(start.Add(time.Second))

		s.to.fail(nil)
		j.catchUp()
		s.wantReferrers(refused, sbom)
	})
}

func TestHungUploadDelaysNoOtherRepository(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.push(newImage("base", "1"))
		j := s.follow("**")
		j.catchUp()

		s.to.fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
			select {
			case <-s.T.Context().Done():
			case <-time.After(time.Hour):
			}
		}, "PUT /v2/slow/blobs"))

		slow := s.push(newImage("slow", "1"))
		s.pass(5 * time.Second)
		fast := s.push(newImage("fast", "1"))
		s.pass(5 * time.Second)
		s.wantImages(fast)

		s.to.fail(nil)
		s.Within(5*time.Minute, "the upload is repeated", func() bool { return s.to.client.Pull(slow) == nil })
	})
}

func TestJobStartsWhileBothSidesAreDown(t *testing.T) {
	withSite(t, func(s *exportSite) {
		x := s.usePier()
		img := s.push(newImage("app", "1"))
		x.Stop()
		s.Nodes[0].Stop()

		j := s.follow("app")
		j.wantBehind(time.Unix(0, 0))
		x.Start()
		j.wantBehind(time.Unix(0, 0))

		s.Nodes[0].Start()
		j.catchUp()
		s.wantImages(img)
	})
}

func TestJobOnACutOffNodeIsNotCurrent(t *testing.T) {
	tier.Full(t)
	bubble.Test(t, func(t *testing.T) {
		s := newSite(harness.Start(t, 3))
		s.Whole(s.push(newImage("base", "1")))
		j := s.follow("**")
		j.catchUp()

		s.isolate(s.Nodes[0])
		img := newImage("app", "1")
		s.Must(s.Nodes[1].PushPatiently(img))
		j.wantBehind(time.Now())

		s.Net.Heal()
		j.catchUp()
		s.wantImages(img)
	})
}

// interceptSource lets a fault handle the job's requests to the source.
func (s *exportSite) interceptSource(fault upstream.Fault) {
	target, err := url.Parse(s.Nodes[0].URL())
	s.Must(err)

	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport = s.source.HTTP.Transport

	handler := func(w http.ResponseWriter, r *http.Request) {
		r.Header["X-Forwarded-For"] = nil // The node would refuse a login through an unknown proxy.
		fault(w, r, proxy)
	}
	s.api = client.New(client.Options{Server: s.serve(http.HandlerFunc(handler)), Login: s.login, Dial: s.DialContext})
}

func TestLostEventIsMadeUpForByTheNextComparison(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.push(newImage("base", "1"))
		s.interceptSource(upstream.Only(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			fmt.Fprint(w, `{"events":[],"next":"1"}`)
		}, "/events"))

		s.followEvery(time.Minute, "**").catchUp()
		img := s.push(newImage("app", "1"))

		s.pass(30 * time.Second)
		s.wantAbsent(img)
		s.pass(time.Minute)
		s.wantImages(img)
	})
}

func TestGapInTheEventsCausesAComparison(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.push(newImage("base", "1"))
		var hasGap atomic.Bool
		s.interceptSource(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			after := r.URL.Query().Get("after")

			switch {
			case after == client.CursorNow:
				hasGap.Store(false)
			case after != "" && hasGap.Load():
				r.URL.RawQuery = "after=another-1"
			}
			next.ServeHTTP(w, r)
		})

		j := s.follow("**")
		j.catchUp()

		hasGap.Store(true)
		img := s.push(newImage("app", "1"))
		j.catchUp()
		s.wantImages(img)
	})
}

func TestUnsignedImageWaitsForItsSignature(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.useRobots("pull:team/**")
		key := cosign.NewKey()
		requireSignatures(s.Cluster, s.Nodes[0], key)
		private := s.push(newImage("other/app", "v1"))
		s.push(newImage("team/app", "v0"))

		j := s.follow("**")
		j.catchUp()
		img := s.push(harness.NewMultiPlatformImage("team/app", "v1", 100))
		alias := s.push(withTag(img, "stable"))

		// Nobody could pull the image from the source either, so the destination isn't behind.
		j.catchUp()
		s.wantAbsent(img, private)
		if !j.hasNamed("team/app:v1", "is not signed by release") {
			s.T.Errorf("the job named the failures %v, want the unsigned image", j.failures)
		}

		signature := s.push(imageOf("team/app", key.Sign(img.Digest)))
		j.catchUp()
		s.wantImages(img, alias)
		s.wantReferrers(img, signature)
	})
}

func TestRenamedAndRestoredRepositoriesArrive(t *testing.T) {
	withSite(t, func(s *exportSite) {
		ctx := s.T.Context()
		s.push(newImage("prod/base", "1"))
		draft := s.push(newImage("draft/app", "1"))
		deleted := s.push(newImage("prod/old", "1"))
		s.Must(client.DeleteRepository.Run(ctx, s.api, client.RepositoryName{Repository: "prod/old"}))

		j := s.follow("prod/**", "prod/missing")
		j.catchUp()
		s.wantAbsent(deleted)

		s.Must(client.RenameRepository.Run(ctx, s.api, client.RepositoryRequest{Repository: "draft/app", To: "prod/app"}))
		s.Must(client.RestoreRepository.Run(ctx, s.api, client.RepositoryRequest{Repository: "prod/old"}))
		j.catchUp()
		s.wantImages(inRepo(draft, "prod/app"), deleted)
	})
}

func TestOppositeJobsComeToRest(t *testing.T) {
	withSite(t, func(there *exportSite) {
		x := there.usePier()
		back := &exportSite{Cluster: there.Cluster, source: x.Client, api: x.Control()}
		back.to = &destination{url: there.Nodes[0].URL(), client: there.source}
		jobs := []*job{there.follow("**"), back.follow("**")}

		ours := there.push(harness.NewMultiPlatformImage("app", "ours", 100))
		sbom := there.push(newSBOM(ours))
		theirs := back.push(newImage("app", "theirs"))

		for _, j := range slices.Concat(jobs, jobs) {
			j.catchUp()
		}
		there.wantImages(ours, theirs)
		there.wantReferrers(ours, sbom)
		back.wantImages(ours, theirs)

		for _, s := range []*exportSite{there, back} {
			page, err := client.ListEvents.Do(s.T.Context(), s.api, client.EventsRequest{})
			if err != nil || len(page.Events) != 3 {
				s.T.Errorf("a side has the events %+v, want one for each push (error: %v)", page.Events, err)
			}

			if result := s.copy(following("**")); result.Added+result.Moved+result.Referrers > 0 || result.Blobs > 0 {
				s.T.Errorf("another run did %+v, want nothing", result)
			}
		}
	})
}

func TestJobEndsWhenTheSourceRejectsItsCredentials(t *testing.T) {
	withSite(t, func(s *exportSite) {
		s.useRobots("pull:**")
		s.push(newImage("base", "1"))
		j := s.follow("**")
		j.catchUp()

		s.Must(client.RemovePrincipal.Run(s.T.Context(), s.Nodes[0].Control(), client.RemovalRequest{Name: "replicator"}))
		s.pass(10 * time.Second)

		if err := j.stop(); err == nil || errors.Is(err, context.Canceled) {
			s.T.Errorf("the job ended with %v, want the source's refusal", err)
		}
	})
}

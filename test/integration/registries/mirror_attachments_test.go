package registries

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/backup"
	"pier/api/client"
	"pier/images/mirror"
	"pier/internal/model"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// cacheWithReport pulls a new image through the cache, and attaches a report to it through the last node.
func (s *site) cacheWithReport() (img, report harness.Image) {
	img = s.publish("app", "1", 100_000)
	s.Must(s.Nodes[0].Pull(img))

	report = harness.NewReport(img)
	s.Must(s.Nodes[len(s.Nodes)-1].Push(report))
	return img, report
}

func TestMirroredImageAcceptsLocalAttachments(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		img, report := s.cacheWithReport()
		theirs := s.publishReferrer(img)
		waitForCacheExpiry()

		referrers := "/v2/hub/app/referrers/" + img.Digest.String()
		s.get(referrers, http.StatusOK, report.Digest.String())
		s.get(referrers, http.StatusOK, theirs.Digest.String())

		tagged := report
		tagged.Tag = "sha256-" + img.Digest.Encoded() + ".sig"
		runnable := editManifest(harness.NewImage("hub/app", "", 100), func(m *v1.Manifest) {
			m.Subject = new(descriptorOf(img))
		})
		runnable.Tag = runnable.Digest.String()
		uncached := s.publish("app", "2", 100)

		for want, refused := range map[string]harness.Image{
			"read-only mirror": tagged, "could be run": runnable, "stored here": harness.NewReport(uncached),
		} {
			if err := s.Nodes[1].Push(refused); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("pushing a forbidden attachment = %v, want an error with %q", err, want)
			}
		}

		delivered, err := s.Leader().State().HasFromUpstream(hubName, "hub", largestLayer(report))
		if delivered || err != nil {
			t.Errorf("the locally pushed report counts as the upstream's content (error: %v), want it to count as local", err)
		}
		s.Must(s.Nodes[1].Pull(uncached))
	})
}

// An attachment may refer to a blob that only the upstream has. Clients don't upload such a blob, because their HEAD
// request to the cache finds it.
func TestAttachmentMayUseABlobOfTheUpstream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := s.publish("app", "1", 100)
		s.Must(s.Nodes[0].Pull(img))

		theirs := harness.NewReport(img)
		s.hub.Put("app", "", theirs.Manifest, theirs.Blobs)

		report := harness.NewReport(img)
		delete(report.Blobs, digest.FromString("{}"))
		s.Must(s.Nodes[0].Push(report))
		if !s.hasWholeImage(report) {
			t.Error("the pushed report is incomplete, want it stored with the configuration blob from the upstream")
		}
	})
}

func TestLocalAttachmentStaysUntilItsSubjectGoes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		x := s.Nodes[0]
		img, report := s.cacheWithReport()

		s.setUpstream(func(u *mirror.Upstream) { u.Limit = 50_000 })
		s.Eventually("the image is evicted", func() bool { return !s.hasWholeImage(img) })

		s.setUpstream(func(u *mirror.Upstream) {
			u.Limit = 0
			u.Ahead = []string{"app"}
		})
		s.sync()
		s.Must(x.Pull(img))
		s.Must(client.Collect.Run(t.Context(), x.Control(), client.CollectRequest{}))

		s.Must(x.PullDigests(report))
		if n := s.hub.Count("manifests/" + report.Digest.String()); n > 0 {
			t.Errorf("the upstream got %d requests for the report, want none", n)
		}

		noProgress := func(int64, int64) {}
		target, err := backup.Open(t.TempDir(), backup.Options{})
		s.Must(err)
		point, err := target.Run(t.Context(), x.Control(), noProgress)
		s.Must(err)

		s.purge(img)
		s.Eventually("the report is gone", func() bool { return !s.hasWholeImage(report) })

		_, err = target.RestoreRepositories(t.Context(), point, img.Repo, "restored", x.Control(), noProgress)
		s.Must(err)
		report.Repo = "restored"
		s.Must(x.PullDigests(report))
	})
}

func TestScanFetchesNothingFromTheUpstream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		x := s.Nodes[0]
		index, parts := s.publishIndex("app", "1", "amd64", "arm64", "s390x")
		s.pullPlatforms(index, parts[0])
		s.get("/v2/hub/app/manifests/"+parts[1].Digest.String(), http.StatusOK, "")
		waitForCacheExpiry()
		requests := s.hub.Count()

		page, err := client.ListScanTargets.Do(t.Context(), x.Control(), client.ScanTargetsRequest{Tool: "grype"})
		s.Must(err)
		if len(page.Targets) != 1 || page.Targets[0].Platform != "linux/amd64" || page.NotStored == 0 {
			t.Fatalf("scan targets = %+v, want only linux/amd64, and the others counted as not stored", page)
		}

		for path, status := range map[string]int{
			tagPath(index):                             200,
			"/v2/hub/app/tags/list":                    200,
			"/v2/hub/app/manifests/2":                  404,
			blobPath(parts[0], largestLayer(parts[0])): 200,
			blobPath(parts[1], largestLayer(parts[1])): 404,
		} {
			_, _, err := x.Want(status, http.MethodGet, path, nil, model.HeaderScan, "true")
			s.Must(err)
		}

		result := client.ScanResult{Tool: "grype", Role: model.ScanFailure}
		_, err = x.Control().AttachScanResult(t.Context(), page.Targets[0], result)
		s.Must(err)

		if n := s.hub.Count() - requests; n > 0 {
			t.Errorf("the scan has caused %d requests to the upstream, want none", n)
		}
	})
}

func TestSyncRemovesReplacedReports(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, func(u *mirror.Upstream) { u.Ahead = []string{"app"} })
		img, local := s.cacheWithReport()
		old := harness.NewReport(img)
		s.hub.Put("app", "", old.Manifest, old.Blobs)
		s.sync()
		waitForCacheExpiry()

		// The sync run can copy another author's report, but not the document of the report that replaces the old one. The
		// old report must therefore stay.
		other, next := harness.NewReport(img), harness.NewReport(img)
		s.hub.Delete("app", old.Digest.String())
		s.hub.Put("app", "", other.Manifest, other.Blobs)
		s.hub.Put("app", "", next.Manifest, nil)
		s.sync()
		if !s.hasWholeImage(old) {
			t.Fatal("a report was removed before its replacement was stored, want it kept until then")
		}

		s.hub.Put("app", "", next.Manifest, next.Blobs)
		waitForCacheExpiry()
		s.sync()
		if s.hasWholeImage(old) || !s.hasWholeImage(next) || !s.hasWholeImage(other) || !s.hasWholeImage(local) {
			t.Errorf("stored reports: old %v, next %v, other %v, local %v; want all but the old one",
				s.hasWholeImage(old), s.hasWholeImage(next), s.hasWholeImage(other), s.hasWholeImage(local))
		}
	})
}

func TestFullQuotaAdmitsScansOfMirroredImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, func(u *mirror.Upstream) { u.Ahead = []string{"app"} })
		img, _ := s.cacheWithReport()
		s.setPolicy(client.Policy{Pattern: "hub/**", Quota: 1000})

		subject := descriptorOf(img)
		target := client.ScanTarget{
			Repository: img.Repo, Digest: img.Digest.String(), MediaType: subject.MediaType, Size: subject.Size,
		}
		_, err := s.Leader().Control().AttachScanResult(t.Context(), target, client.ScanResult{
			Tool: "grype", Role: model.ScanReport, MediaType: "application/sarif+json", Document: []byte(`{"runs":[]}`),
		})
		s.Must(err)
	})
}

func TestPusherIsToldOfALostAttachmentButFindsItsMirroredImage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		x := s.Nodes[0]
		img, report := s.cacheWithReport()

		wantHead := func(status int, path string) {
			t.Helper()
			_, _, err := x.Want(status, "HEAD", "/v2/hub/app/"+path, nil, model.HeaderPushing, "true")
			s.Must(err)
		}
		wantHead(http.StatusOK, "manifests/"+report.Digest.String())

		s.Quiesce()
		s.Must(os.Remove(x.BlobPath(largestLayer(img))))
		s.Must(os.Remove(x.BlobPath(largestLayer(report))))

		wantHead(http.StatusOK, "manifests/"+img.Digest.String())
		wantHead(http.StatusNotFound, "manifests/"+report.Digest.String())
		wantHead(http.StatusNotFound, "blobs/"+largestLayer(report).String())

		s.Must(x.Push(report))
		s.Must(x.Pull(img))
		wantHead(http.StatusOK, "manifests/"+report.Digest.String())
	})
}

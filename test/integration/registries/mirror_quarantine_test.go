package registries

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/images"
	"pier/images/mirror"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

// quarantine is a site whose policy requires a scan before it serves the tags v*. Anyone may pull from it.
type quarantine struct {
	*site
	scanner *harness.Client
}

func startQuarantine(t *testing.T, n int, change func(*mirror.Upstream)) quarantine {
	s := start(t, n, change)
	api := s.Leader().Control()

	s.Must(client.AddUser.Run(t.Context(), api, client.UserRequest{Name: "root", Password: "correct horse"}))
	s.Must(client.AddGrant.Run(t.Context(), api, client.Grant{Subject: "anonymous", Right: "pull", Pattern: "**"}))
	request := client.RobotRequest{Name: "scanner", Grants: []client.Grant{{Right: "scan", Pattern: "**"}}}
	robot, err := client.AddRobot.Do(t.Context(), api, request)
	s.Must(err)

	s.setPolicy(client.Policy{Pattern: "hub/**", ScannedTags: []string{"v*"}, FailOn: "critical"})
	time.Sleep(time.Second)
	return quarantine{s, s.Leader().As(ociclient.Basic("scanner", robot.Secret))}
}

// scan checks that the scanner is offered the images, and attaches a clean report to each.
func (q quarantine) scan(all ...harness.Image) {
	q.T.Helper()

	request := client.ScanTargetsRequest{Tool: "grype", OnlyUntagged: true}
	page, err := client.ListScanTargets.Do(q.T.Context(), q.Leader().Control(), request)
	q.Must(err)

	offered := map[string]bool{}
	for _, target := range page.Targets {
		offered[target.Digest] = true
	}
	for _, img := range all {
		if !offered[img.Digest.String()] {
			q.T.Fatalf("untagged scan targets = %v, want %s among them", offered, img.Digest)
		}
		q.Must(q.scanner.Push(harness.NewReport(img)))
	}
}

// wantRefused checks that all nodes refuse a tag, and that the refusal names the image that needs a scan.
func (q quarantine) wantRefused(img harness.Image) {
	q.T.Helper()

	for _, x := range q.Nodes {
		_, _, err := x.Want(http.StatusForbidden, http.MethodHead, tagPath(img), nil)
		q.Must(err)
	}
	q.get(tagPath(img), http.StatusForbidden, img.Repo+"@sha256:")
	q.get(tagPath(img), http.StatusForbidden, "try again")
}

// wantServed checks that the image can be pulled.
func (q quarantine) wantServed(img harness.Image) {
	q.T.Helper()
	q.wantStale(img, "")
}

// publishAndScan publishes a new image as hub/app:v1, gets it scanned so that it leaves the quarantine, and returns it.
func (q quarantine) publishAndScan() harness.Image {
	q.T.Helper()

	img := q.publish("app", "v1", 100_000)
	q.wantRefused(img)
	q.scan(img)
	q.wantServed(img)
	return img
}

func TestQuarantineNeedsAScanOfEachPlatform(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		q := startQuarantine(t, 3, nil)
		index, parts := q.publishIndex("app", "v1", "amd64", "arm64")
		q.wantRefused(index)
		q.Must(q.Nodes[0].PullDigests(parts[0]))
		q.scan(parts[0])
		time.Sleep(time.Second)

		downloads := func() int { return q.hub.Count() - q.hub.Count("HEAD", "/manifests/v1") }
		before := downloads()
		q.wantRefused(index)
		if extra := downloads() - before; extra > 0 {
			t.Errorf("repeating a refused pull sent %d requests besides the checks of its tag, want none", extra)
		}

		q.scan(parts[1])
		q.wantServed(index)
	})
}

func TestQuarantineServesThePreviousImage(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		q := startQuarantine(t, 3, nil)
		old := q.publishAndScan()

		next := q.publish("app", "v1", 1000)
		q.hub.Fail(upstream.Only(func(w http.ResponseWriter, r *http.Request, serve http.Handler) {
			time.Sleep(1500 * time.Millisecond)
			serve.ServeHTTP(w, r)
		}, "/blobs/"))
		waitForCacheExpiry()
		q.wantStale(old, next.Digest.String())

		q.Eventually("the new image is complete", func() bool { return q.hasWholeImage(next) })
		q.hub.Fail(nil)
		q.wantServed(old)
		q.scan(next)
		q.wantServed(next)

		vulnerable := q.publish("app", "v1", 1000)
		waitForCacheExpiry()
		q.wantServed(next)

		const report = `{"descriptor":{"name":"grype"},"matches":[{"vulnerability":{"id":"CVE-1","severity":"Critical"}}]}`
		q.Must(q.scanner.Push(harness.NewAttachment(vulnerable, "application/vnd.grype.report+json", []byte(report))))
		waitForCacheExpiry()
		q.wantServed(next)

		key := client.AllowlistKey{ID: "CVE-1", Pattern: "hub/**"}
		entry := client.AllowlistEntry{AllowlistKey: key, Reason: "never called", Expires: "1d"}
		q.Must(client.AddAllowlistEntry.Run(t.Context(), q.Leader().Control(), entry))
		q.wantServed(vulnerable)
	})
}

func TestQuarantineOfASyncIgnoresThePlatformFilter(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q := startQuarantine(t, 1, func(u *mirror.Upstream) {
			copyAll(u)
			u.Platforms = []string{"linux/amd64"}
		})
		_, parts := q.publishIndex("app", "v1", "amd64", "arm64")
		single := q.publish("app", "v2", 1000)

		if run := q.sync(); run.Failed != 2 || !strings.Contains(run.Failures[1].Reason, single.Digest.String()) {
			t.Fatalf("sync before the scans = %+v, want two failures that name their images", run)
		}

		q.scan(append(parts, single)...)
		if run := q.sync(); run.Failed != 0 || len(q.tags("hub/app")) != 2 {
			t.Errorf("sync after the scans = %+v with the tags %v, want v1 and v2", run, q.tags("hub/app"))
		}
	})
}

func TestAcceptDoesNotSkipTheQuarantine(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q := startQuarantine(t, 1, func(u *mirror.Upstream) { u.Delay = 24 * time.Hour })
		old := q.publishAndScan()
		next := q.publish("app", "v1", 1000)
		waitForCacheExpiry()

		updates := q.Leader().Mirror().Updates
		_, err := updates.Accept(t.Context(), admin(), "hub/app", "v1", "")
		if _, ok := errors.AsType[*images.ScanGateError](err); !ok {
			t.Fatalf("accepting an unscanned image = %v, want a refusal by the gate", err)
		}
		q.wantServed(old)

		q.scan(next)
		_, err = updates.Accept(t.Context(), admin(), "hub/app", "v1", "")
		q.Must(err)
		q.wantServed(next)
	})
}

func TestQuarantineSurvivesEviction(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q := startQuarantine(t, 1, nil)
		old := q.publishAndScan()
		next := q.publish("app", "v1", 100_000)
		waitForCacheExpiry()
		q.wantServed(old)

		q.setUpstream(func(u *mirror.Upstream) { u.Limit = 50_000 })
		q.Eventually("the waiting image is evicted", func() bool { return !q.hasWholeImage(next) })
		if !q.hasWholeImage(old) {
			t.Error("the image that the tag still serves was evicted, want it kept")
		}

		q.setUpstream(func(u *mirror.Upstream) { u.Limit = 0 })
		q.wantServed(old)
		q.scan(next)
		q.wantServed(next)
	})
}

func TestQuarantineNamesAMissingPlatform(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q := startQuarantine(t, 1, nil)
		index, parts := q.publishIndex("app", "v1", "amd64", "arm64")
		q.hub.Delete("app", parts[0].Digest.String())
		q.get(tagPath(index), http.StatusForbidden, "download has failed: "+parts[0].Digest.String())

		q.hub.Put("app", "", parts[0].Manifest, parts[0].Blobs)
		waitForCacheExpiry()
		q.wantRefused(index)
		q.scan(parts...)
		q.wantServed(index)
	})
}

func TestChartNeedsNoQuarantine(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q := startQuarantine(t, 1, nil)
		q.wantServed(q.put(editManifest(harness.NewImage("chart", "v1", 100), func(m *v1.Manifest) {
			m.Config.MediaType = "application/vnd.cncf.helm.config.v1+json"
			m.Layers[0].MediaType = "application/vnd.cncf.helm.chart.content.v1.tar+gzip"
		})))
	})
}

func TestRequiredScanIsDueAgainAtHalfItsMaximumAge(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		q := startQuarantine(t, 1, nil)
		q.setPolicy(client.Policy{Pattern: "hub/**", MaxScanAge: "1h"})
		q.setPolicy(client.Policy{Pattern: "hub/app", MaxScanAge: "30d"}) // The gate keeps its own age.
		q.publishAndScan()

		api := q.Leader().Control()
		list := func() client.ScanTarget {
			page, err := client.ListScanTargets.Do(t.Context(), api, client.ScanTargetsRequest{Tool: "grype"})
			q.Must(err)
			return page.Targets[0]
		}

		_, err := api.AttachScanResult(t.Context(), list(), client.ScanResult{
			Tool: "grype", Role: "report", MediaType: "application/vnd.grype.report+json",
			Document: []byte(`{"descriptor":{"name":"grype"},"matches":[]}`),
		})
		q.Must(err)

		for i, want := range []bool{false, true} {
			time.Sleep(16 * time.Minute)
			if got := list().Expiring; got != want {
				t.Errorf("after %d of 60 minutes, Expiring = %t, want %t", 16*(i+1), got, want)
			}
		}
	})
}

func TestQuarantineFollowsNestedIndexes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q := startQuarantine(t, 1, nil)
		inner, parts := q.publishIndex("app", "inner", "amd64")
		outer := image.Index{Manifests: []v1.Descriptor{image.Describe(v1.MediaTypeImageIndex, inner.Manifest)}}.Build()
		q.hub.Put("app", "v1", outer.Body, nil)

		nested := harness.Image{Repo: inner.Repo, Tag: "v1", Manifest: outer.Body, Digest: outer.Digest}
		q.wantRefused(nested)
		q.scan(parts...)
		q.wantServed(nested)
	})
}

// A node that was cut off can propose a tag as soon as it hears of the leader, which is before it has the new policy.
func TestQuarantineHoldsOnANodeThatHasMissedThePolicy(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q := startQuarantine(t, 3, nil)

		returning := q.Follower()
		others := q.Others(returning)
		for _, other := range others {
			q.Net.Cut(returning.Name, other.Name)
		}
		time.Sleep(30 * time.Second)

		gate := client.Policy{Pattern: "hub/**", ScannedTags: []string{"stable"}, FailOn: "critical"}
		q.Must(client.SetPolicy.Run(t.Context(), others[0].Control(), gate))

		// The returning node gets only the pulls of the repositories that it owns.
		q.Net.Heal()
		for i := range 60 {
			img := q.publish(fmt.Sprint("app", i), "stable", 100)
			_, _, err := others[0].Want(http.StatusForbidden, http.MethodGet, tagPath(img), nil)
			q.Must(err)
			time.Sleep(25 * time.Millisecond)
		}
	})
}

package registries

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/backup"
	"pier/api/client"
	"pier/cmd/pier/repair"
	"pier/images/mirror"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

// passDays lets the leader apply the retention policies, and then advances the cluster hour by the given number of
// days, so that leases expire.
func (s *site) passDays(days int) {
	s.T.Helper()
	time.Sleep(time.Hour + 2*time.Minute)
	x := s.Leader()
	for range 24 * days {
		hour, err := x.State().Hour()
		s.Must(err)
		s.Must(x.BeginHour(s.T.Context(), hour+1))
	}
}

// pullInOrder pulls the images a minute apart, because pull times are recorded only to the minute.
func (s *site) pullInOrder(all ...harness.Image) {
	s.T.Helper()
	for i, img := range all {
		x := s.Nodes[i%len(s.Nodes)]
		s.Must(errors.Join(x.Pull(img), x.Images().Leases.ReportPulls(s.T.Context())))
		waitForCacheExpiry()
	}
}

func TestLimitEvictsLeastRecentlyPulled(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, func(u *mirror.Upstream) { u.Ahead = []string{"pinned"} })
		pinned, deleted := s.publish("pinned", "1", 100_000), s.publish("deleted", "1", 100_000)
		busy, idle, recent := s.publish("app", "busy", 100_000), s.publish("app", "idle", 100_000),
			s.publish("other", "1", 100_000)
		s.pullInOrder(pinned, deleted, busy, idle, recent, busy)
		s.hub.Delete("deleted", "1")

		s.hub.Fail(upstream.Status(http.StatusBadGateway))
		s.setUpstream(func(u *mirror.Upstream) { u.Limit = 450_000 })
		waitForCacheExpiry()
		if !s.hasWholeImage(idle) {
			t.Error("an image was evicted although the upstream is failing, want it kept")
		}
		s.hub.Fail(nil)
		s.Within(10*time.Minute, "the cached images fit the limit", func() bool { return s.status().Bytes <= 450_000 })
		if s.hasWholeImage(idle) || !s.hasWholeImage(pinned) || !s.hasWholeImage(deleted) || !s.hasWholeImage(busy) ||
			!s.hasWholeImage(recent) {
			t.Errorf("cached images: idle %v, pinned %v, deleted %v, busy %v, recent %v; want all but idle",
				s.hasWholeImage(idle), s.hasWholeImage(pinned), s.hasWholeImage(deleted),
				s.hasWholeImage(busy), s.hasWholeImage(recent))
		}
		s.setUpstream(func(u *mirror.Upstream) { u.Limit = 0 })
		s.Must(s.Nodes[1].Pull(idle))
	})
}

func TestEvictionKeepsSharedLayersAndTheUpdateDelay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, delayed)
		first, second := harness.NewImage("app", "1", 100_000, 50_000), harness.NewImage("app", "2", 50_000)
		base := largestLayer(first)
		second.Blobs[base] = first.Blobs[base]
		second = s.put(editManifest(second, func(m *v1.Manifest) {
			m.Layers = append(m.Layers, v1.Descriptor{MediaType: v1.MediaTypeImageLayer, Digest: base, Size: 100_000})
		}))
		first = s.put(first)
		s.pullInOrder(first, second)

		s.setUpstream(func(u *mirror.Upstream) { u.Limit = 180_000 })
		s.Eventually("the first image is evicted", func() bool { return !s.hasWholeImage(first) })
		if !s.hasWholeImage(second) {
			t.Error("the second image is incomplete after the eviction, want its shared layer kept")
		}

		err := s.Nodes[0].Mirror().Remove(t.Context(), admin(), hubName, false)
		if err == nil || !strings.Contains(err.Error(), "hub/app:1 have no layers") {
			t.Fatalf("removing an upstream with an evicted image = %v, want a refusal that names hub/app:1", err)
		}

		s.setUpstream(func(u *mirror.Upstream) { u.Limit = 0 })
		s.publish("app", "1", 10)
		s.Must(s.Nodes[0].Pull(first))
	})
}

func TestNothingIsEvictedDuringBackup(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := s.publish("app", "1", 100_000)
		s.Must(s.Nodes[0].Pull(img))
		s.Must(client.HoldImages.Run(t.Context(), s.Nodes[0].Control(), client.HoldRequest{Backup: "b", Hours: 1}))
		s.setUpstream(func(u *mirror.Upstream) { u.Limit = 1000 })
		if waitForCacheExpiry(); !s.hasWholeImage(img) {
			t.Error("the image was evicted during a backup, when eviction can't free any space")
		}
	})
}

func TestCollectionKeepsMirroredImagesUntilAPolicyDeletesThem(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		tagged, byDigest := s.publish("app", "1", 1000), s.publish("app", "", 1000)
		index, parts := s.publishIndex("app", "multi", "amd64", "arm64")
		expired, kept := s.publish("policed", "1", 1000), s.publish("policed", "2", 1000)
		x := s.Nodes[0]
		s.pullInOrder(tagged, index, expired, kept)
		s.Must(errors.Join(x.PullDigests(byDigest), x.PullDigests(parts[0])))

		s.Must(client.SetPolicy.Run(t.Context(), x.Control(), client.Policy{Pattern: "hub/policed", KeepLast: 1, Undo: "1d"}))
		s.hub.Fail(upstream.Status(http.StatusNotFound))
		s.passDays(30)

		for _, img := range []harness.Image{tagged, byDigest, index, parts[0], kept} {
			s.Must(x.PullDigests(img))
		}
		if _, err := x.State().BlobByDigest(largestLayer(expired)); err == nil {
			t.Error("the state still lists the layer of an expired image, want it removed")
		}

		findings, err := client.Diagnose.Do(t.Context(), x.Control(), client.None{})
		s.Must(err)
		for _, f := range findings {
			if strings.Contains(f.Message, "lost") || strings.Contains(f.Message, "missing") {
				t.Errorf("pier doctor reports a partly cached image as damaged: %+v, want no such finding", f)
			}
		}
	})
}

func TestQuotaAndImmutableTagsHoldForMirroredImages(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		policy := client.Policy{Pattern: "hub/**", Quota: 100_000, Immutable: []string{"v*"}}
		s.Must(client.SetPolicy.Run(t.Context(), s.Nodes[0].Control(), policy))
		old, large := s.publish("app", "v1", 1000), s.publish("app", "large", 200_000)
		s.Must(s.Nodes[0].Pull(old))
		if err := s.Nodes[0].Pull(large); err == nil || !strings.Contains(err.Error(), "quota") {
			t.Errorf("pulling an image above the quota = %v, want a quota error", err)
		}
		if n := s.hub.Count("GET", largestLayer(large).String()); n > 0 {
			t.Errorf("a layer above the quota was downloaded %d times, want 0", n)
		}
		s.publish("app", "v1", 1000)
		waitForCacheExpiry()
		s.wantStale(old, "immutable")
	})
}

func TestBackupHasMirroredImagesAndUpstreams(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		index, parts := s.publishIndex("app", "1", "amd64", "arm64")
		unpulled := s.publish("app", "2", 1000)
		x := s.Nodes[0]
		s.Must(errors.Join(x.Pull(index), x.PullDigests(parts[0])))
		s.get(tagPath(unpulled), http.StatusOK, "")

		target, err := backup.Open(filepath.Join(t.TempDir(), "saved"), backup.Options{})
		s.Must(err)
		quiet := func(int64, int64) {}
		point, err := target.Run(t.Context(), x.Control(), quiet)
		s.Must(err)
		if found, err := target.Verify(t.Context()); err != nil || len(found.Faults) > 0 {
			t.Errorf("verifying the backup = %v, %v, want no faults", found.Faults, err)
		}

		x.Kill()
		x.Wipe()
		s.Must(repair.Restore(x.Dir, "", func(state string, blob backup.Paths) error {
			lost, err := target.Restore(t.Context(), point, state, blob, quiet)
			if len(lost) > 0 {
				t.Errorf("the restore reports %v as lost, want nothing lost", lost)
			}
			return err
		}))

		s.hub.Fail(upstream.Status(http.StatusBadGateway))
		x.Start()
		s.WaitReady()
		s.wantStale(index, "502")
		s.Must(x.PullDigests(parts[0]))

		s.hub.Fail(nil)
		waitForCacheExpiry()
		s.Must(errors.Join(x.PullDigests(parts[1]), x.Pull(unpulled)))
	})
}

func TestLostLayerComesFromUpstreamAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := s.publish("app", "1", 1<<20)
		x := s.Nodes[0]
		s.Must(x.Pull(img))
		x.Stop()
		s.Must(os.Remove(x.BlobPath(largestLayer(img))))
		x.Start()
		s.WaitReady()
		s.Must(x.Pull(img))
	})
}

func TestEvictionKeepsReportsAndTakesImagesInUseLast(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		running, idle := s.publish("app", "running", 100_000), s.publish("app", "idle", 100_000)
		report := harness.NewReport(idle)
		s.hub.Put("app", "", report.Manifest, report.Blobs)
		s.pullInOrder(running, report, idle)

		list := client.InUseRequest{Name: "prod", Images: []string{"hub/app:running"}}
		s.Must(client.SetInUse.Run(t.Context(), s.Leader().Control(), list))
		s.setUpstream(func(u *mirror.Upstream) { u.Limit = 150_000 })
		s.Eventually("only the idle image is evicted", func() bool {
			return !s.hasWholeImage(idle) && s.hasWholeImage(running)
		})

		s.setUpstream(func(u *mirror.Upstream) { u.Limit = 1 })
		s.Eventually("the running image is evicted", func() bool { return !s.hasWholeImage(running) })
		if !s.hasWholeImage(report) {
			t.Error("the attached report was evicted, want eviction to keep reports")
		}
	})
}

func TestEvictionRemembersImagesThatTheUpstreamDeleted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, func(u *mirror.Upstream) { u.Limit = 150_000 })
		s.pullInOrder(s.publish("gone", "1", 100))
		s.hub.Delete("gone", "1")

		first, second := s.publish("app", "1", 100_000), s.publish("app", "2", 100_000)
		s.pullInOrder(first, second)
		s.Eventually("the first image is evicted", func() bool { return !s.hasWholeImage(first) })

		s.hub.Fail(upstream.Only(func(_ http.ResponseWriter, r *http.Request, _ http.Handler) {
			t.Errorf("the next eviction asks for %s, want no request about the image that is gone", r.URL)
		}, "/gone/"))
		s.pullInOrder(s.publish("app", "3", 100_000))
		s.Eventually("the second image is evicted", func() bool { return !s.hasWholeImage(second) })
	})
}

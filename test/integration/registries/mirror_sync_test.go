package registries

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/images/mirror"
	"pier/internal/egress"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
	"pier/test/kit/upstream"
)

// copyAll configures an upstream to sync all of its repositories.
func copyAll(u *mirror.Upstream) { u.Ahead = []string{"**"} }

// sync asks for a sync run, and returns its result.
func (s *site) sync() mirror.Progress {
	s.T.Helper()
	s.Must(s.Leader().Mirror().Syncer.Request(s.T.Context(), admin(), hubName))
	s.Leader().State()
	s.Eventually("the sync run has ended", func() bool { return !s.status().Sync.Due })
	return s.status().Sync.Last
}

// tags returns the locally stored tags of a repository, the newest first.
func (s *site) tags(repo oci.Repo) (names []string) {
	tags, _, err := s.Leader().State().TagsByTime(repo, "", 100)
	s.Must(err)
	for _, t := range tags {
		names = append(names, string(t.Tag))
	}
	return names
}

func TestSyncMigratesAWholeRegistry(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		index, parts := s.publishIndex("team/app", "1", "amd64", "arm64")
		sbom := s.publishReferrer(parts[1])
		signature := s.publish("team/app", "sha256-"+index.Digest.Encoded()+".sig", 100)
		all := append(parts, index, sbom, s.publishReferrer(sbom), signature, s.publish("other", "latest", 300_000))
		broken := s.publish("team/old", "1", 1000)
		s.hub.Delete("team/old", largestLayer(broken).String())

		u := s.status().Upstream
		copyAll(&u)
		plan := s.Nodes[1].Mirror().Syncer.Plan(t.Context(), u)
		if plan.Repositories != 3 || plan.Tags != 4 || plan.Bytes < 306_000 || plan.Bytes > 310_000 {
			t.Errorf("the sync plan = %+v, want 3 repositories, 4 tags and 306,000 to 310,000 bytes", plan)
		}
		if s.status().Repositories > 0 || s.hub.Count("GET", "/blobs/") > 0 {
			t.Error("planning the sync copied content, want a dry run")
		}

		s.setUpstream(copyAll)
		last := s.sync()
		if last.Failed != 1 || last.Failures[0].Image != "hub/team/old:1" ||
			!strings.Contains(last.Failures[0].Reason, "lacks the layer") {
			t.Errorf("the sync run = %+v, want one failure for the missing layer of hub/team/old:1", last)
		}
		downloads := s.hub.Count("GET", "/team/app/blobs/") + s.hub.Count("GET", "/team/app/manifests/")
		if again := s.sync(); again.Changed > 0 || again.Bytes > 0 ||
			s.hub.Count("GET", "/team/app/blobs/")+s.hub.Count("GET", "/team/app/manifests/") > downloads {
			t.Errorf("the second sync run = %+v, want no changes and no further downloads from team/app", again)
		}
		m := s.Nodes[0].Mirror()
		if err := m.Remove(t.Context(), admin(), hubName, false); err == nil || !strings.Contains(err.Error(), "--force") {
			t.Errorf("removing the upstream while an image is missing = %v, want an error that suggests --force", err)
		}
		s.Must(m.Remove(t.Context(), admin(), hubName, true))
		s.hub.Fail(upstream.Silence)
		for _, img := range all {
			s.Must(s.Nodes[2].PullDigests(img))
		}
		s.Must(s.Nodes[2].Pull(index))
		s.Must(s.Nodes[2].Pull(signature))
		s.Must(s.Nodes[1].Push(harness.NewImage("hub/team/app", "2", 10)))
	})
}

func TestSyncedTagsKeepTheirAge(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		time.Sleep(time.Minute)
		for i, tag := range []string{"m", "z", "a"} {
			s.put(editManifest(harness.NewImage("dated", tag, 10), func(m *v1.Manifest) {
				created := time.Now().Add(time.Duration(i-10) * time.Second)
				m.Annotations = map[string]string{v1.AnnotationCreated: created.Format(time.RFC3339)}
			}))
		}
		for i := 8; i <= 11; i++ {
			s.publish("undated", fmt.Sprint("1.", i), 10)
		}
		s.setUpstream(copyAll)
		s.sync()
		if got := s.tags("hub/dated"); !slices.Equal(got, []string{"a", "z", "m"}) {
			t.Errorf("the tags of dated images = %v, want [a z m], in the order of their creation times", got)
		}
		if got := s.tags("hub/undated"); !slices.Equal(got, []string{"1.11", "1.10", "1.9", "1.8"}) {
			t.Errorf("the tags of undated images = %v, want 1.11 down to 1.8", got)
		}

		s.hub.Delete("broken", largestLayer(s.publish("broken", "1", 1000)).String())
		s.sync()
		old := editManifest(harness.NewImage("dated", "", 10), func(m *v1.Manifest) {
			m.Annotations = map[string]string{v1.AnnotationCreated: "2020-01-01T00:00:00Z"}
		})
		old.Tag = "pulled"
		s.Must(s.Nodes[0].Pull(s.put(old)))
		old.Tag = "copied"
		s.put(old)
		if s.sync(); !slices.Equal(s.tags("hub/dated")[2:], []string{"a", "z", "m"}) {
			t.Errorf("the synced tags, newest first = %v, want the two new tags followed by a, z and m", s.tags("hub/dated"))
		}
	})
}

func TestSyncCopiesOnlySelectedTagsAndPlatforms(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		index, parts := s.publishIndex("app", "v1", "amd64", "arm64")
		dev := s.publish("app", "dev", 10)
		signature := s.publish("app", "sha256-"+index.Digest.Encoded()+".sig", 10)
		devSignature := s.publish("app", "sha256-"+dev.Digest.Encoded()+".sig", 10)
		other := s.publish("other", "v1", 10)

		s.hub.Fail(upstream.Only(upstream.Status(http.StatusUnauthorized), "_catalog")) // Docker Hub refuses its catalog too.
		s.setUpstream(func(u *mirror.Upstream) {
			u.Ahead, u.Tags, u.Platforms = []string{"app"}, []string{"v*"}, []string{"linux/arm64"}
		})
		if last := s.sync(); last.Failed > 0 || last.Error != "" {
			t.Errorf("the filtered sync run = %+v, want no failures", last)
		}

		if !s.hasWholeImage(index) || !s.hasWholeImage(parts[1]) || !s.hasWholeImage(signature) {
			t.Error("the selected index, its arm64 image or its signature wasn't copied, want all three")
		}
		if s.hasWholeImage(parts[0]) || s.hasWholeImage(dev) || s.hasWholeImage(devSignature) || s.hasWholeImage(other) {
			t.Error("the sync run copied a platform, tag or repository that wasn't selected, want it skipped")
		}

		s.setUpstream(copyAll)
		if last := s.sync(); !strings.Contains(last.Error, "name each of them") {
			t.Errorf("the sync run without a catalog = %+v, want an error that advises naming each repository", last)
		}
	})
}

func TestSyncNamesThePatternsThatSelectNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		s.publish("apps/shop", "1.0", 10)
		s.publish("platform/dns", "stable", 10)

		for _, test := range []struct{ ahead, tags, want []string }{
			{ahead: []string{"apps/**", "platfrom/**"}, want: []string{"platfrom/**"}},
			{ahead: []string{"apps/**", "platform/dns"}, tags: []string{"v1.*", "stable"}, want: []string{"v1.*"}},
			{ahead: []string{"platfrom/**"}, tags: []string{"stable"}, want: []string{"platfrom/**"}},
			{ahead: []string{"apps/**", "**"}, tags: []string{"1.*", "stable", "*"}},
		} {
			s.setUpstream(func(u *mirror.Upstream) { u.Ahead, u.Tags = test.ahead, test.tags })
			last := s.sync()

			var got []string
			for _, note := range last.Notes {
				if mirror.NamesUnmatchedPattern(note.Text) {
					got = append(got, note.Image)
				}
			}
			if !slices.Equal(got, test.want) || last.Failed > 0 || last.Error != "" {
				t.Errorf("the sync of %q with the tags %q = %+v, want only notes about %q", test.ahead, test.tags, last, test.want)
			}

			findings, err := client.Diagnose.Do(t.Context(), s.Leader().Control(), client.None{})
			s.Must(err)

			warns := slices.ContainsFunc(findings, func(f client.Finding) bool {
				namesPatterns := strings.HasSuffix(f.Message, strings.Join(test.want, ", "))
				return f.Check == "copy "+hubName && f.Level == client.LevelWarning && namesPatterns
			})
			if warns != (len(test.want) > 0) {
				t.Errorf("the doctor finds %+v, want a warning only about %q", findings, test.want)
			}
		}
	})
}

func TestSyncGoesOnAfterOutageAndLeaderChange(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := start(t, 3, nil)
		large := s.publish("app", "1", 4<<20)
		s.hub.Fail(upstream.Status(http.StatusBadGateway))
		s.setUpstream(func(u *mirror.Upstream) { u.Ahead, u.Every = []string{"**"}, 3*time.Minute })
		if last := s.sync(); !strings.Contains(last.Error, "502") {
			t.Errorf("the sync run during the outage = %+v, want an error with status 502", last)
		}

		var sent atomic.Int64
		s.hub.Fail(throttleBlobs(&sent))
		s.Within(time.Minute, "half of the layer is downloaded", func() bool { return sent.Load() >= 2<<20 })
		if s.status().Copying == nil {
			t.Error("the upstream's status has Copying = nil during a sync run, want the running download")
		}

		leader := s.Leader()
		leader.Kill()
		s.Eventually("the image is completely stored", func() bool { return s.hasWholeImage(large) })
		leader.Start()

		later := s.publish("new", "1", 10)
		s.Within(3*time.Minute, "the next sync run has copied a new image", func() bool { return s.hasWholeImage(later) })
	})
}

func TestSyncResumesAPartialLayerDownload(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := withHub(harness.StartConfigured(t, 1, harness.Calm), nil)
		large := s.publish("app", "1", 12<<20)
		time.Sleep(55 * time.Minute) // This makes the hourly cleanup of partial downloads run during the outage.

		var sent atomic.Int64
		s.hub.Fail(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			ctx, cut := context.WithTimeout(r.Context(), 8*time.Second)
			defer cut()
			if throttleBlobs(&sent)(w, r.WithContext(ctx), next); ctx.Err() != nil {
				s.hub.Fail(upstream.Status(http.StatusBadGateway))
			}
		})

		s.setUpstream(copyAll)
		if last := s.sync(); last.Failed == 0 && last.Error == "" {
			t.Fatalf("the sync run during the outage = %+v, want a failure", last)
		}

		time.Sleep(10 * time.Minute)
		s.hub.Fail(throttleBlobs(&sent))
		if s.sync(); !s.hasWholeImage(large) || sent.Load() > 13<<20 {
			t.Errorf("the upstream sent %d bytes for a layer of 12 MiB, want it stored after at most 13 MiB", sent.Load())
		}
	})
}

func TestDeletedTagDoesNotComeBackWithEachSync(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		s := withHub(harness.StartConfigured(t, 1, harness.Calm), copyAll)
		for i := range 4 {
			s.publish("app", fmt.Sprint("1.", i), 10)
		}
		s.sync()
		s.Must(client.SetPolicy.Run(t.Context(), s.Nodes[0].Control(), client.Policy{Pattern: "hub/**", KeepVersions: 2}))
		s.passDays(30) // Wait until the deletion can no longer be undone.
		if s.sync(); !slices.Equal(s.tags("hub/app"), []string{"1.3", "1.2"}) {
			t.Errorf("the tags after retention and another sync run = %v, want [1.3 1.2]", s.tags("hub/app"))
		}
		if moved := s.publish("app", "1.0", 10); s.sync().Changed != 1 || !s.hasWholeImage(moved) {
			t.Error("a deleted tag wasn't synced again after the upstream moved it to a new image, want it synced")
		}
	})
}

func TestTwoClustersCanMirrorEachOther(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := harness.Start(t, 1)
		sites := map[string]*harness.Node{"a": a.Nodes[0], "b": a.StartAlone()}
		pushed := map[string]harness.Image{}
		for name, x := range sites {
			pushed[name] = harness.NewImage(name+"/app", "1", 1000)
			a.Must(x.PushPatiently(pushed[name]))
		}

		for here, there := range map[string]string{"a": "b", "b": "a"} {
			u := mirror.NewUpstream(there + ".example/" + there)
			u.URL, u.As, u.Network, u.Ahead = sites[there].URL(), there, egress.Loopback, []string{"**"}
			a.Must(sites[here].Mirror().Put(t.Context(), admin(), u))
			a.Eventually(here+" has the other site's image", func() bool {
				_, err := sites[here].State().ResolveTag(oci.Repo(there+"/app"), "1")
				return err == nil
			})
		}

		sites["b"].Kill()
		a.Must(sites["a"].Mirror().Remove(t.Context(), admin(), "b.example/b", true))
		a.Must(sites["a"].Pull(pushed["b"]))
		a.Must(sites["a"].Push(harness.NewImage("b/app", "2", 10)))
	})
}

func TestImageIsSyncedDespiteABrokenSignature(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, copyAll)
		img := s.publish("app", "1", 10)
		signature := s.publishReferrer(img)
		s.hub.Delete("app", largestLayer(signature).String())
		if last := s.sync(); last.Failed != 1 || last.Failures[0].Image != "hub/app@"+signature.Digest.String() {
			t.Errorf("the sync run = %+v, want one failure that names the signature", last)
		}
		s.hub.Fail(upstream.Status(http.StatusNotFound))
		s.wantStale(img, "no longer")
	})
}

func TestRemovalNeedsForceIfImagesMayBeMissing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 1)
		c.Must(c.Nodes[0].Push(harness.NewImage("hub/ours", "1", 10)))
		s := withHub(c, func(u *mirror.Upstream) { u.Ahead, u.Delay = []string{"**"}, time.Hour })

		refused := func(why string) {
			t.Helper()
			s.sync()
			err := s.Nodes[0].Mirror().Remove(t.Context(), admin(), hubName, false)
			if err == nil || !strings.Contains(err.Error(), why) {
				t.Fatalf("removing the upstream = %v, want an error with %q", err, why)
			}
		}

		refused("lists no repositories")

		s.publish("app", "1", 10)
		s.sync()
		s.publish("app", "1", 10)
		refused("still delayed")

		s.publish("ours", "1", 10)
		refused("hub/ours")
	})
}

func TestSyncKeepsItsProgressUnderARateLimit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		finished, limited := s.publish("app", "1", 10), s.publish("app", "2", 10)
		s.hub.Fail(upstream.Only(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			time.Sleep(5 * time.Second)
			w.WriteHeader(http.StatusTooManyRequests)
		}, "GET", limited.Digest.String()))

		s.setUpstream(copyAll)
		if last := s.sync(); !strings.Contains(last.Error, "429") {
			t.Errorf("the rate-limited sync run = %+v, want it to end with a 429 error", last)
		}

		s.hub.Fail(nil)
		s.Within(2*time.Minute, "the retry has set both tags", func() bool { return len(s.tags("hub/app")) == 2 })
		if n := s.hub.Count("GET", "/manifests/"+finished.Digest.String()); n != 1 {
			t.Errorf("the manifest of the finished image was downloaded %d times, want once", n)
		}
	})
}

func TestSyncRequestsNothingOfOtherPlatforms(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		_, parts := s.publishIndex("app", "1", "amd64", "arm64")
		s.publish("app", "sha256-"+parts[0].Digest.Encoded()+".sig", 10)
		signature := s.publish("app", "sha256-"+parts[1].Digest.Encoded()+".sig", 10)

		s.setUpstream(func(u *mirror.Upstream) { u.Ahead, u.Platforms = []string{"app"}, []string{"linux/arm64"} })
		if last := s.sync(); last.Tags != 2 || last.Failed > 0 || !s.hasWholeImage(signature) {
			t.Errorf("the sync run = %+v, want it to copy the index and one signature", last)
		}
		if n := s.hub.Count(parts[0].Digest.Encoded()); n > 0 {
			t.Errorf("the upstream got %d requests for the other platform or its signature, want none", n)
		}

		for _, mistyped := range [][]string{{"linux/amr64"}, {"linux/arm64", "linux/amr64"}} {
			s.setUpstream(func(u *mirror.Upstream) { u.Platforms = mistyped })
			if last := s.sync(); last.Failed != 1 || !strings.Contains(fmt.Sprint(last.Failures), "linux/amr64") {
				t.Errorf("the sync run for the platforms %v = %+v, want one failure that names linux/amr64", mistyped, last)
			}
		}
	})
}

func TestSyncSetsTagsWhileReferrersCannotBeListed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const tags = 20
		s := start(t, 1, nil)
		for i := range tags {
			s.publish("app", fmt.Sprint(i), 10)
		}
		s.hub.Fail(upstream.Only(upstream.Status(http.StatusBadGateway), "/referrers/"))

		s.setUpstream(copyAll)
		last := s.sync()
		if last.Error != "" || last.Done != last.Tags || len(s.tags("hub/app")) != tags {
			t.Fatalf("the sync run = %+v, want all tags set and no error", last)
		}
		if last.Failed >= tags || !strings.Contains(fmt.Sprint(last.Failures), "referrers may be missing") {
			t.Errorf("the sync run = %+v, want fewer failures than tags, and one saying that referrers may be missing", last)
		}

		requests := s.hub.Count("/referrers/")
		time.Sleep(70 * time.Second)
		if s.hub.Count("/referrers/") > requests {
			t.Error("the upstream got more referrers requests, want none before the next sync run is due")
		}

		s.hub.Fail(upstream.Only(upstream.Status(http.StatusTooManyRequests), "/referrers/"))
		if last := s.sync(); last.Error != "" || !strings.Contains(fmt.Sprint(last.Failures), "429") {
			t.Errorf("the sync run = %+v, want it to finish and list the 429 for the referrers as a failure", last)
		}
	})
}

func TestPlanCountsOnlyHostedForeignLayers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := s.put(editManifest(harness.NewImage("app", "1", 10, 10_000, 50_000), func(m *v1.Manifest) {
			for i := range m.Layers {
				m.Layers[i].URLs = []string{"https://vendor.example/layer"}
			}
		}))
		s.hub.Delete("app", largestLayer(img).String())

		u := s.status().Upstream
		copyAll(&u)
		if plan := s.Nodes[0].Mirror().Syncer.Plan(t.Context(), u); plan.Bytes < 10_000 || plan.Bytes > 11_000 {
			t.Errorf("the sync plan = %+v, want 10,000 to 11,000 bytes", plan)
		}
	})
}

func TestSyncDownloadsAnIndexOfOtherPlatformsOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		other, _ := s.publishIndex("app", "1", "amd64")
		s.publishIndex("app", "2", "amd64", "arm64")
		s.setUpstream(func(u *mirror.Upstream) { u.Ahead, u.Platforms = []string{"app"}, []string{"linux/arm64"} })

		for range 2 {
			last := s.sync()
			if last.Failed > 0 || last.Done != last.Tags || !strings.Contains(fmt.Sprint(last.Notes), "hub/app:1") {
				t.Errorf("the sync run = %+v, want a note about hub/app:1 and no failures", last)
			}
		}
		if n := s.hub.Count("GET", other.Digest.String()); n != 1 {
			t.Errorf("the index was downloaded %d times, want once", n)
		}

		s.setUpstream(func(u *mirror.Upstream) { u.Platforms = []string{"linux/amd64"} })
		if last := s.sync(); !s.hasWholeImage(other) {
			t.Errorf("the sync run = %+v, want it to copy the index now that its platform is selected", last)
		}
	})
}

func TestSyncMovesATagWithAllPlatformsInUse(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		old, oldPlatforms := s.publishIndex("app", "1", "amd64", "arm64", "s390x")
		s.setUpstream(func(u *mirror.Upstream) { u.Ahead, u.Platforms = []string{"app"}, []string{"linux/amd64"} })
		s.sync()
		s.pullPlatforms(old, oldPlatforms[1])

		_, platforms := s.publishIndex("app", "1", "amd64", "arm64", "s390x")
		if plan := s.Nodes[0].Mirror().Syncer.Plan(t.Context(), s.status().Upstream); plan.Bytes < 6000 {
			t.Errorf("the sync plan = %+v, want at least 6000 bytes for two platforms", plan)
		}

		s.hub.Fail(upstream.Only(upstream.Status(http.StatusBadGateway), largestLayer(platforms[1]).String()))
		if last := s.sync(); last.Changed > 0 || last.Failed != 1 {
			t.Errorf("the sync run while arm64 fails = %+v, want one failure and no moved tag", last)
		}

		s.hub.Fail(nil)
		if last := s.sync(); last.Changed != 1 || !s.hasWholeImage(platforms[1]) || s.hasWholeImage(platforms[2]) {
			t.Errorf("the sync run = %+v, want the tag to move with arm64, and without s390x", last)
		}
	})
}

func TestPlanCountsLayersThatCameFromElsewhere(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := start(t, 1, nil)
		img := harness.NewImage("app", "1", 1000)
		s.Must(s.Nodes[0].Push(img))
		s.put(img)

		u := s.status().Upstream
		copyAll(&u)
		if plan := s.Nodes[0].Mirror().Syncer.Plan(t.Context(), u); plan.Bytes < 1000 {
			t.Errorf("the plan before the sync = %+v, want at least 1000 bytes", plan)
		}

		s.setUpstream(copyAll)
		s.sync()
		if plan := s.Nodes[0].Mirror().Syncer.Plan(t.Context(), u); plan.Bytes > 0 {
			t.Errorf("the plan after the sync = %+v, want 0 bytes", plan)
		}
	})
}

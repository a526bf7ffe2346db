package api

import (
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/buildkit"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

func TestYearOfBuildsReachesNoLimit(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		p := newPipeline(t)

		p.setPolicy(client.Policy{Pattern: "nightly/**", Signers: []string{"release"}})
		p.setPolicy(client.Policy{Pattern: briefRepo, KeepUntagged: "14d"})

		var used []space
		var nightlies []buildkit.Export
		for day := range daysPerYear {
			p.runDay(day)
			nightlies = append(nightlies, p.replaceNightly(day))
			passNight(p)
			used = append(used, p.spaceApartFromReleases())
		}

		p.checkNightlies(nightlies)

		for _, r := range p.releases {
			p.pull(r)
		}
		for _, r := range p.releasesWithBuilds() {
			for _, child := range r.Children {
				p.download("manifests/"+child.Digest.String(), child)
			}
			for _, blob := range r.Blobs {
				p.download("blobs/"+blob.Digest.String(), blob)
			}
		}

		// Space must level off both while one platform is rebuilt, and from quarter to quarter.
		for _, days := range [][2]int{
			{quietDays - 1 - 2*daysPerRelease, quietDays - 1},
			{quietDays - 1, 3*daysPerQuarter + quietDays - 1},
			{daysPerQuarter, 4 * daysPerQuarter},
		} {
			early, late := used[days[0]], used[days[1]]
			t.Logf("apart from releases, day %d uses %+v, and day %d uses %+v", days[0], early, days[1], late)

			if late.bytes > early.bytes*103/100 || late.manifests > early.manifests*103/100 {
				t.Errorf("the space grew by more than 3%% from day %d to day %d, want it to level off", days[0], days[1])
			}
		}

		p.checkWorkWasDone()
		p.checkRulesAreInForce()
	})
}

// Each night replaces the image in these repositories. The first has the default rule, and the second one of 14 days.
const (
	nightlyRepo = "nightly/kept"
	briefRepo   = "nightly/brief"
)

// replaceNightly pushes a new build to the tag "latest", and signs it alternately as cosign 2 and cosign 3 do.
func (p *pipeline) replaceNightly(day int) buildkit.Export {
	sign := p.key.SignWithTag
	if day%2 == 1 {
		sign = p.key.Sign
	}

	build := buildkit.NewSource().Build(buildkit.Current)
	for _, repo := range []string{nightlyRepo, briefRepo} {
		p.PushExport(repo, "latest", build, p.As("ci"))
		p.PushArtifact(repo, sign(build.Root.Digest), p.As("ci"))
	}
	return build
}

// checkNightlies pulls the replaced images by digest, with an account that gets only signed images.
func (p *pipeline) checkNightlies(nightlies []buildkit.Export) {
	for day, build := range nightlies {
		for _, manifest := range []image.Blob{build.Root, build.Children[0]} {
			p.downloadFrom(nightlyRepo, "manifests/"+manifest.Digest.String(), manifest)
		}
		for _, blob := range build.Blobs {
			p.downloadFrom(nightlyRepo, "blobs/"+blob.Digest.String(), blob)
		}

		// The build of the next day has replaced this one.
		daysUntagged := len(nightlies) - day - 1
		status := p.Do("GET", "/v2/"+briefRepo+"/manifests/"+build.Root.Digest.String(), nil, p.As("cluster")).StatusCode
		if isKept := daysUntagged <= 14; isKept != (status == 200) {
			p.Errorf("pulling an image %d days after its replacement = %d, want it kept for 14 days", daysUntagged, status)
		}
	}
}

// passNight lets 24 hours pass. The leader's cleanup runs in the last of them.
func passNight(registries ...*pipeline) {
	for _, p := range registries {
		p.skipHours(23)
	}
	time.Sleep(23*time.Hour - 2*time.Minute)

	for _, p := range registries {
		defer start(p.node.Images.Run)()
	}
	time.Sleep(time.Hour + 2*time.Minute)
}

// releasesWithBuilds returns the releases whose builds must stay. A tagged platform needs only its newest signed build.
func (p *pipeline) releasesWithBuilds() []release {
	var kept []release
	for i, r := range p.releases {
		hasSamePlatform := func(other release) bool { return other.source.Platform.Digest == r.source.Platform.Digest }
		if r.tagged.Digest == r.Root.Digest || !slices.ContainsFunc(p.releases[i+1:], hasSamePlatform) {
			kept = append(kept, r)
		}
	}
	return kept
}

type space struct{ bytes, manifests int64 }

// spaceApartFromReleases measures the repositories that must not grow, without the releases, their signatures, their
// latest reports and their last attestations.
func (p *pipeline) spaceApartFromReleases() space {
	var used space
	for _, repo := range []oci.Repo{appRepo, cacheRepo, briefRepo} {
		info, err := p.node.State.RepoInfo(repo)
		p.Must(info, err)
		used.bytes += info.Bytes
		used.manifests += int64(info.Manifests)
	}

	blobs := map[digest.Digest][]byte{}
	manifests := map[digest.Digest]bool{}
	for _, r := range p.releasesWithBuilds() {
		maps.Copy(blobs, image.ByDigest(r.Blobs...))
		maps.Copy(blobs, r.signature.Blobs)

		for _, manifest := range append(slices.Clone(r.Children), r.Root, r.signature.Manifest.Build()) {
			manifests[manifest.Digest] = true
		}
		manifests[p.reports[r.source.Platform.Digest]] = true

		for _, attestation := range p.lastAttestations(r.source.Platform.Digest) {
			manifests[attestation.Children[1].Digest] = true
			maps.Copy(blobs, image.ByDigest(attestation.Blobs...))
		}
	}

	for _, blob := range blobs {
		used.bytes -= int64(len(blob))
	}
	for d := range manifests {
		used.bytes -= p.Describe(appRepo, d).Size
		used.manifests--
	}
	return used
}

// lastAttestations returns the collected builds of a released platform whose attestations are still stored. If the
// release's own build has the older form, the attestations that expired last stay as the platform's only referrers that
// say how it was built. Those of more than one day would be a leak.
func (p *pipeline) lastAttestations(platform digest.Digest) []buildkit.Export {
	isStored := func(manifest image.Blob) bool {
		_, err := p.node.State.StatManifest(appRepo, manifest.Digest)
		return err == nil
	}

	var found []buildkit.Export
	for _, build := range p.buildsOf[platform] {
		if isStored(build.Children[1]) && !isStored(build.Root) {
			found = append(found, build)
		}
	}

	if len(found) > buildsPerDay {
		p.Fatalf("after %d builds, %d attestations of %s have outlived their builds, want at most %d",
			p.builds, len(found), platform, buildsPerDay)
	}
	return found
}

// checkWorkWasDone guards against a year in which little has happened.
func (p *pipeline) checkWorkWasDone() {
	hours, err := p.node.State.Hour()
	p.Must(hours, err)

	collected, err := p.node.State.GCStats()
	p.Must(collected, err)

	for _, count := range []struct {
		what             string
		got, least, most int
	}{
		{"builds", p.builds, 2000, math.MaxInt},
		{"scans", p.scans, daysPerYear, math.MaxInt},
		{"scanned platforms", len(p.reports), 50, p.builds / 10},
		{"cluster hours", int(hours), 24 * daysPerYear, 24 * daysPerYear},
		{"collected items", collected.TotalRemoved, 2 * p.builds, math.MaxInt},
		{"release tags", p.countTags(appRepo, "v"), daysPerYear/daysPerRelease + 1, len(p.releases)},
		{"build tags", p.countTags(appRepo, "build-"), 20, 20},
		{"caches of pull requests", p.countTags(cacheRepo, "pr-"), 7, 7},
	} {
		p.Logf("the year ends with %d %s", count.got, count.what)
		if count.got < count.least || count.got > count.most {
			p.Errorf("the number of %s = %d, want %d to %d", count.what, count.got, count.least, count.most)
		}
	}
}

func (p *pipeline) countTags(repo oci.Repo, prefix string) int {
	tags, _, err := p.node.State.Tags(repo, "", p.builds)
	p.Must(tags, err)

	return len(slices.DeleteFunc(tags, func(tag oci.Tag) bool { return !strings.HasPrefix(string(tag), prefix) }))
}

// checkRulesAreInForce shows that the signer policy, the gate and the quota could have refused the year's requests.
func (p *pipeline) checkRulesAreInForce() {
	wantRefusal := func(reason, method, path string, body []byte, user string) {
		resp := p.Do(method, "/v2/"+appRepo+path, body, p.As(user))
		if resp.StatusCode != 403 || !strings.Contains(string(resp.Content), reason) {
			p.Errorf("%s %s = %d %.300s, want 403 with the word %q", method, path, resp.StatusCode, resp.Content, reason)
		}
	}

	unsigned := p.build().Root
	wantRefusal("sign", "GET", "/manifests/"+unsigned.Digest.String(), nil, "cluster")

	p.source = buildkit.NewSource()
	unscanned := p.build().Root
	p.PushArtifact(appRepo, p.key.Sign(unscanned.Digest), p.As("ci"))
	wantRefusal("scan", "PUT", "/manifests/v2.0", unscanned.Body, "ci")

	large := image.RandomLayer(quota)
	wantRefusal("quota", "POST", "/blobs/uploads/?digest="+large.Digest.String(), large.Body, "ci")
}

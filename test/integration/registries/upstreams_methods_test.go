package registries

import (
	"bytes"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/images/transfer"
	"pier/internal/oci"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

// method is a way in which Pier gets images. For an upstream, it is also the prefix of the mirrored repositories.
type method string

const (
	pullThrough   method = "pull-through"
	scheduledSync method = "sync"
	importing     method = "import"
)

// freshFor is how long Pier serves a cached tag without asking the upstream.
const freshFor = time.Second

// profileSite is a Pier node that gets images from one fake registry, by pull-through, sync or import.
type profileSite struct {
	*imitation
	t        *testing.T
	node     *harness.Node
	method   method
	upstream string // the name of the upstream, unless the method is importing
	ahead    string // the upstream's current "ahead" setting
}

// withEachMethod runs a subtest that calls check for each method. The methods share a node to save CPU time, but each
// has its own imitation with different images.
func withEachMethod(t *testing.T, p profile, check func(*profileSite)) {
	bubble.Run(t, p.name, func(t *testing.T) {
		c := harness.StartConfigured(t, 1, func(_ *harness.Node, cfg *config.Config) {
			cfg.RaftTimeout = 2 * time.Second // Fewer heartbeats take less CPU time.
		})

		for _, m := range []method{pullThrough, scheduledSync, importing} {
			s := &profileSite{imitation: startFakeRegistry(c, p), t: t, node: c.Leader(), method: m}
			if m != importing {
				s.addUpstream()
			}
			check(s)
		}
	})
}

func (s *profileSite) fatalf(format string, args ...any) {
	s.t.Helper()
	s.t.Fatalf("method %s: %s", s.method, fmt.Sprintf(format, args...))
}

func (s *profileSite) must(err error) {
	s.t.Helper()
	if err != nil {
		s.fatalf("unexpected error: %v", err)
	}
}

// address returns the registry's address as an operator would type it.
func (s *profileSite) address() string {
	if s.apiPath != "" {
		return s.url + s.apiPath + "/v2/"
	}
	return s.url + "/" + s.namespace
}

func (s *profileSite) addUpstream() {
	settings := client.UpstreamSettings{"as": string(s.method), "user": s.user, "fresh": freshFor.String()}
	if s.user != "" {
		settings["allow"] = "**"
	}

	change, err := client.AddUpstream.Do(s.t.Context(), s.node.Control(), client.UpstreamRequest{
		Name:     s.address(),
		Settings: settings,
		Password: s.password,
	})
	s.must(err)
	s.upstream = change.Name
}

// report is what a sync run or an import tells the operator.
type report struct {
	failures []string
	text     string // all values of the result, including the failures
}

// transfer syncs or imports the repositories that match the patterns. For a pull-through cache, it only waits until
// the next pull will ask the upstream again.
func (s *profileSite) transfer(patterns ...string) report {
	s.t.Helper()
	time.Sleep(2 * freshFor)

	switch s.method {
	case scheduledSync:
		return s.runSync(strings.Join(patterns, " "))
	case importing:
		return s.runImport(patterns)
	default:
		return report{}
	}
}

func (s *profileSite) runSync(ahead string) report {
	s.t.Helper()
	ctx := s.t.Context()
	control := s.node.Control()

	if ahead != s.ahead {
		request := client.UpstreamRequest{Name: s.upstream, Settings: client.UpstreamSettings{"ahead": ahead}}
		s.must(client.SetUpstream.Run(ctx, control, request))
		s.ahead = ahead
	}
	s.must(client.SyncUpstream.Run(ctx, control, client.UpstreamName{Name: s.upstream}))

	var run *client.Pass
	s.cluster.Eventually("the sync run has ended", func() bool {
		status, err := client.GetUpstream.Do(ctx, control, client.NameRequest{Name: s.upstream})
		s.must(err)
		run = status.LastPass
		return !status.Due && run != nil
	})

	result := report{text: fmt.Sprint(*run)}
	for _, failure := range run.Failures {
		result.failures = append(result.failures, failure.Image+": "+failure.Reason)
	}
	if run.Error != "" {
		result.failures = append(result.failures, run.Error)
	}
	return result
}

func (s *profileSite) runImport(patterns []string) report {
	s.t.Helper()
	ctx := s.t.Context()

	openOptions := transfer.OpenOptions{User: s.user, Password: s.password, Dial: s.cluster.DialContext}
	source, err := transfer.Open(ctx, s.address(), openOptions)
	s.must(err)
	defer func() { s.must(source.Close()) }()

	var options transfer.ImportOptions
	options.Patterns = patterns
	options.Replace = true // The images have no creation times that would show which one is newer.
	imported, err := transfer.Import(ctx, source, s.node.Control(), options)

	result := report{text: fmt.Sprint(imported, err)}
	for _, failure := range imported.Failures {
		result.failures = append(result.failures, failure.Image+": "+failure.Reason)
	}
	if err != nil {
		result.failures = append(result.failures, err.Error())
	}
	return result
}

// mustTransfer is like transfer, but fails the test if anything was left behind.
func (s *profileSite) mustTransfer(patterns ...string) {
	s.t.Helper()

	for _, failure := range s.transfer(patterns...).failures {
		if !s.referrersUncertain || !strings.Contains(failure, "referrers") {
			s.fatalf("the transfer failed: %s", failure)
		}
	}
}

// withLocalName returns an image under the name that it has in Pier.
func (s *profileSite) withLocalName(img harness.Image) harness.Image {
	if s.method != importing {
		img.Repo = path.Join(string(s.method), img.Repo)
	}
	return img
}

// wantCurrent checks that Pier serves all parts of the releases, without a warning that a tag is stale.
func (s *profileSite) wantCurrent(releases ...release) {
	s.t.Helper()

	for _, r := range releases {
		if s.method != pullThrough {
			s.wantStored(r)
		}
		s.wantServed(r)
		s.must(s.node.Pull(s.withLocalName(r.Image)))
		s.wantReferrers(r)
	}
}

// wantStored checks a transfer without pulling, because a pull would fetch whatever a sync run has missed.
func (s *profileSite) wantStored(r release) {
	s.t.Helper()
	repo := s.withLocalName(r.Image).Repo

	for _, img := range slices.Concat([]harness.Image{r.Image}, r.platforms, r.referrers) {
		if !s.node.State().IsComplete(oci.Repo(repo), img.Digest) {
			s.fatalf("%s:%s lacks the manifest %s or its blobs", repo, r.Tag, img.Digest)
		}
	}

	tags, err := s.node.Control().Tags(s.t.Context(), repo)
	s.must(err)
	for _, tag := range tags {
		if tag.Name == r.Tag && tag.Digest == r.Digest {
			return
		}
	}
	s.fatalf("%s:%s doesn't point at %s: %+v", repo, r.Tag, r.Digest, tags)
}

// wantServed resolves a tag by HEAD and by GET, and pulls all its platforms.
func (s *profileSite) wantServed(r release) {
	s.t.Helper()

	for _, verb := range []string{http.MethodHead, http.MethodGet} {
		_, response, err := s.node.Want(http.StatusOK, verb, tagPath(s.withLocalName(r.Image)), nil)
		s.must(err)

		if got := response.Header.Get("Docker-Content-Digest"); got != r.Digest.String() {
			s.fatalf("digest from %s %s:%s = %s, want %s; warning: %q",
				verb, r.Repo, r.Tag, got, r.Digest, response.Header.Get("Warning"))
		}
	}

	for _, img := range append([]harness.Image{r.Image}, r.platforms...) {
		s.must(s.node.PullDigests(s.withLocalName(img)))
	}
}

func (s *profileSite) wantReferrers(r release) {
	s.t.Helper()

	for _, referrer := range r.referrers {
		referrer = s.withLocalName(referrer)
		listPath := "/v2/" + referrer.Repo + "/referrers/" + r.Digest.String()
		list, _, err := s.node.Want(http.StatusOK, http.MethodGet, listPath, nil)
		s.must(err)

		if !bytes.Contains(list, []byte(referrer.Digest)) {
			s.fatalf("the referrers of %s:%s lack %s: %s", r.Repo, r.Tag, referrer.Digest, list)
		}
		s.must(s.node.PullDigests(referrer))
	}
}

// wantOnlyTheseReposToFail checks that Pier reports the failing repositories, and still delivers a release that it
// hasn't seen yet.
func (s *profileSite) wantOnlyTheseReposToFail(working release, failing ...string) {
	s.t.Helper()
	result := s.transfer(append(failing, working.Repo)...)

	for _, repo := range failing {
		if s.method != pullThrough && !strings.Contains(result.text, repo) {
			s.fatalf("the report doesn't mention %s: %s", repo, result.text)
		}

		response, _, err := s.node.Do(http.MethodGet, tagPath(s.withLocalName(harness.Image{Repo: repo, Tag: "latest"})), nil)
		s.must(err)
		if response.StatusCode != http.StatusNotFound && response.StatusCode != http.StatusServiceUnavailable {
			s.fatalf("a pull of %s got %s, want 404 or 503", repo, response.Status)
		}
	}

	s.wantCurrent(working)
}

// renewLimit lets the registry accept pulls again, and waits until Pier's backoff has ended.
func (s *profileSite) renewLimit() {
	s.limitUsedUp.Store(false)
	time.Sleep(time.Minute)
}

package api

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/model"
	"pier/test/kit/apitest"
	"pier/test/kit/buildkit"
	"pier/test/kit/cosign"
	"pier/test/kit/image"
)

const (
	appRepo   = "team/app"
	cacheRepo = "cache/team/app"

	// In each quarter, the source first stays the same for quietDays, and then changes daily.
	daysPerYear    = 365
	daysPerQuarter = 91
	quietDays      = 77
	daysPerRelease = 13
	// With the default undo period, this keeps more than 100 indexes on one platform.
	buildsPerDay = 7

	// quota holds about a quarter of the year's builds.
	quota = 4 << 20

	cleanReport = `{"matches":[],"descriptor":{"name":"grype"}}`
)

// pipeline builds, scans and releases one service. Each of its methods fails the test if the registry refuses anything.
type pipeline struct {
	*apitest.Fixture
	node    *apitest.Node
	key     cosign.Key
	scanner *client.Client

	source   buildkit.Source
	releases []release
	// buildsOf lists the builds of each platform.
	buildsOf map[digest.Digest][]buildkit.Export
	// reports maps each platform to its latest scan result.
	reports       map[digest.Digest]digest.Digest
	builds, scans int
}

type release struct {
	buildkit.Export
	tag string
	// tagged is the index or, as after `skopeo copy` without --all, the platform.
	tagged    image.Blob
	source    buildkit.Source
	signature cosign.Artifact
}

// leaderLog makes a node the leader, and dates its commands by the clock.
type leaderLog struct {
	*apitest.Log
	fixture *apitest.Fixture
	mu      sync.Mutex
}

func (*leaderLog) Leading() bool { return true }

func (l *leaderLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.fixture.LogEpoch = time.Now().UnixMilli() - int64(l.fixture.Nodes[0].State.AppliedIndex()) - 1
	return l.Log.Propose(ctx, cmd)
}

// newRegistry returns a pipeline whose registry has accounts and a signer, but no policies.
func newRegistry(t testing.TB, key cosign.Key) *pipeline {
	f := apitest.WithPages(t, 1, nil)
	p := &pipeline{
		Fixture:  f,
		node:     f.Nodes[0],
		key:      key,
		source:   buildkit.NewSource(),
		reports:  map[digest.Digest]digest.Digest{},
		buildsOf: map[digest.Digest][]buildkit.Export{},
	}

	p.node.UseLog(&leaderLog{Log: p.node.Log, fixture: f})
	f.StopCopying()
	f.AllowBackups()
	t.Cleanup(start(p.node.Images.Reports.Run))

	f.User("root", "admin:**")
	f.User("ci", "push:**")
	f.User("cluster", "pull:**")
	f.User("scanner", "scan:**")
	f.Want(f.Admin(client.AddSigner.Path, client.Signer{Name: "release", Keys: []string{key.Public()}}), 200, "")

	p.scanner = p.clientOf("scanner")
	return p
}

func (p *pipeline) clientOf(user string) *client.Client {
	login := client.Login{Robot: user, Token: user + "'s-password"}
	return client.New(client.Options{Server: p.node.URL, Login: login, Dial: p.Net.DialContext})
}

func newPipeline(t testing.TB) *pipeline {
	p := newRegistry(t, cosign.NewKey())

	p.setPolicy(client.Policy{Pattern: "cache/**", Quota: quota, Undo: "1h", KeepUsed: "7d"})
	p.setPolicy(client.Policy{
		Pattern:     "team/**",
		Quota:       quota,
		KeepLast:    20,
		KeepTags:    []string{"v*"},
		Signers:     []string{"release"},
		SignedTags:  []string{"v*"},
		ScannedTags: []string{"v*"},
		FailOn:      "high",
	})
	return p
}

// start runs a job until the returned function is called.
func start(job func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())

	var running sync.WaitGroup
	running.Go(func() { _ = job(ctx) })

	return func() {
		cancel()
		running.Wait()
	}
}

func (p *pipeline) setPolicy(policy client.Policy) {
	p.Want(p.Admin(client.SetPolicy.Path, policy), 200, "")
}

// runDay does one day's work, and lets no time pass. The first day has the number 0.
func (p *pipeline) runDay(day int) {
	if day%daysPerQuarter >= quietDays {
		p.source = buildkit.NewSource()
	}

	var last buildkit.Export
	for range buildsPerDay {
		// Importing the cache counts as a pull, which keeps it for longer once it has been replaced.
		if p.builds > 0 {
			p.Want(p.Do("GET", "/v2/"+cacheRepo+"/manifests/main", nil, p.As("ci")), 200, "")
		}

		form := p.nextForm()
		last = p.build()
		p.PushExport(appRepo, "main", buildkit.Export{Root: last.Root}, p.As("ci"))
		p.PushExport(cacheRepo, "main", p.source.Cache(form), p.As("ci"))
	}

	// A pull request exports only its cache.
	p.PushExport(cacheRepo, fmt.Sprint("pr-", day), buildkit.NewSource().Cache(p.nextForm()), p.As("ci"))

	p.scan(cleanReport)
	if day%daysPerRelease == 0 {
		p.release(last)
	}

	p.pull(p.releases[0])
	p.pull(p.releases[len(p.releases)-1])
}

// nextForm gives every third build to an older builder.
func (p *pipeline) nextForm() buildkit.Form {
	if p.builds%3 == 2 {
		return buildkit.Older
	}
	return buildkit.Current
}

func (p *pipeline) build() buildkit.Export {
	build := p.source.Build(p.nextForm())
	p.PushExport(appRepo, fmt.Sprint("build-", p.builds), build, p.As("ci"))
	p.buildsOf[p.source.Platform.Digest] = append(p.buildsOf[p.source.Platform.Digest], build)
	p.builds++
	return build
}

// scan attaches a report to each image that the registry lists for `pier scan run`.
func (p *pipeline) scan(report string) {
	request := client.ScanTargetsRequest{Tool: "grype", Pattern: "team/**"}
	result := client.ScanResult{
		Tool:      request.Tool,
		Role:      model.ScanReport,
		MediaType: "application/vnd.grype.report+json",
		Document:  []byte(report),
	}

	for more := true; more; more = request.After != "" {
		page, err := client.ListScanTargets.Do(p.Context(), p.scanner, request)
		p.Must(page, err)
		request.After = page.Next

		for _, target := range page.Targets {
			attachment, err := p.scanner.AttachScanResult(p.Context(), target, result)
			p.Must(attachment, err)
			p.reports[digest.Digest(target.Digest)] = attachment
			p.scans++
		}
	}
}

// release signs only the index of a build, alternately as cosign 2 and cosign 3 do, and tags it through the gate. Two
// of three releases, including the first, tag only the platform.
func (p *pipeline) release(build buildkit.Export) {
	sign := p.key.SignWithTag
	if len(p.releases)%2 == 1 {
		sign = p.key.Sign
	}

	r := release{Export: build, tag: fmt.Sprint("v1.", len(p.releases)), tagged: p.source.Platform, source: p.source}
	if len(p.releases)%3 == 2 {
		r.tagged = build.Root
	}
	r.signature = sign(build.Root.Digest)

	p.PushArtifact(appRepo, r.signature, p.As("ci"))
	p.PushExport(appRepo, r.tag, buildkit.Export{Root: r.tagged}, p.As("ci"))
	p.releases = append(p.releases, r)
}

// pull downloads the tagged manifest, the platform and the platform's blobs with an account that may only pull.
func (p *pipeline) pull(r release) {
	p.download("manifests/"+r.tag, r.tagged)
	p.download("manifests/"+r.source.Platform.Digest.String(), r.source.Platform)

	for _, blob := range append(slices.Clone(r.source.Layers), r.source.Config) {
		p.download("blobs/"+blob.Digest.String(), blob)
	}
}

func (p *pipeline) download(path string, want image.Blob) { p.downloadFrom(appRepo, path, want) }

func (p *pipeline) downloadFrom(repo, path string, want image.Blob) {
	resp := p.Do("GET", "/v2/"+repo+"/"+path, nil, p.As("cluster"))
	if !bytes.Equal(resp.Content, want.Body) {
		p.Fatalf("%s after %d builds = %d %.300q, want %s", path, p.builds, resp.StatusCode, resp.Content, want.Digest)
	}
}

// skipHours advances the cluster hour, but leaves what expires to the next cleanup. The leader's cleanup verifies the
// whole state file, and would take too long for each hour of a year.
func (p *pipeline) skipHours(n int) {
	for range n {
		hour, err := p.node.State.Hour()
		p.Must(hour, err)
		p.Propose(fsm.SweepBatch{Sweep: fsm.Sweep{Hour: hour + 1, Revoked: true}, Size: 1})
	}
}

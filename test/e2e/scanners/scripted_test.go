package scanners

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/cmd/pier/scan"
	"pier/internal/model"
	"pier/test/kit/harness"
	"pier/test/kit/image"
	"pier/test/kit/saved"
	"pier/test/kit/tier"
)

// replay is a fake scanner command. It prints a recorded Grype report, whose findings add up to exampleCounts.
const replay = "testdata/bin/replay testdata/grype.json"

// unknownTool is a command that prints an empty SARIF report from an unknown tool, which might not be a scanner at all.
const unknownTool = `echo '{"runs":[{"tool":{"driver":{"name":"Other"}},"results":[]}]}'`

// site is a node with one image, and a client that scans it.
type site struct {
	*harness.Node
	t     *testing.T
	api   *client.Client
	image harness.Image
}

func newSite(t *testing.T) *site {
	node := startNode(t)
	s := &site{Node: node, t: t, api: node.Control(), image: harness.NewImage("team/app", "1", 100)}
	must(t, node.Push(s.image))
	return s
}

func (s *site) useRobot(name string) {
	login := client.Login{Robot: name, Token: addRobot(s.t, s.Node, name)}
	s.api = client.New(client.Options{Server: s.URL(), Login: login})
}

func (s *site) options(command string) scan.Options {
	return scan.Options{
		Selectors: []scan.Selector{{Pattern: "**"}},
		Scanner:   scan.Command("script", command),
		Timeout:   time.Minute,
		Warn:      func(text string) { s.t.Log("warning:", text) },
	}
}

func (s *site) run(o scan.Options) (results []scan.Result) {
	s.t.Helper()

	o.OnResult = func(result scan.Result) { results = append(results, result) }
	_, err := scan.Run(s.t.Context(), s.api, o)
	must(s.t, err)
	return results
}

// wantScanCounts runs a scan, checks that every image has the given numbers of findings, and returns the results.
func (s *site) wantScanCounts(o scan.Options, counts tally) []scan.Result {
	s.t.Helper()

	results := s.run(o)
	if len(results) == 0 {
		s.t.Fatal("the scan returned no results, want at least one")
	}
	for _, result := range results {
		if result.Findings == nil || tallyOf(result.Findings) != counts {
			s.t.Fatalf("scan result = %+v with the findings %+v, want the findings %+v", result, result.Findings, counts)
		}
	}
	return results
}

// target returns the registry's record of the test image's scans, which includes the latest report and failure.
func (s *site) target() client.ScanTarget {
	page, err := client.ListScanTargets.Do(s.t.Context(), s.api, client.ScanTargetsRequest{Tool: "script"})
	must(s.t, err)
	return page.Targets[0]
}

func (s *site) putManifest(reference string, manifest image.Blob) {
	path := "/v2/team/app/manifests/" + reference
	_, _, err := s.Want(http.StatusCreated, "PUT", path, manifest.Body, "Content-Type", manifest.MediaType)
	must(s.t, err)
}

func TestBrokenScannerKeepsTheOldReport(t *testing.T) {
	tier.Full(t)

	s := newSite(t)
	s.useRobot("scanner")
	s.wantScanCounts(s.options(replay), exampleCounts)
	old := s.target().Report.Manifest

	temporary := t.TempDir()
	t.Setenv("TMPDIR", temporary)

	const failedRun = `{"runs":[{"tool":{"driver":{"name":"grype"}},"invocations":[{"executionSuccessful":false}]}]}`
	for command, want := range map[string]string{
		unknownTool:                          "may be a linter",
		"no-such-scanner":                    "not found",
		"sleep 600 & mktemp; wait":           "didn't finish within",
		"true":                               "printed nothing",
		"echo secret":                        "printed no readable report",
		"echo {}":                            "printed no readable report",
		"yes":                                "printed more than 32",
		"head -c 999 testdata/grype.json":    "printed no readable report",
		replay + "; echo secret >&2; exit 7": `exit status 7; its output: "secret"`,
		`echo '{"bomFormat":"CycloneDX"}'`:   "isn't a vulnerability scan",
		"echo '" + failedRun + "'":           "its scan didn't finish",
	} {
		o := s.options(command)
		if strings.HasPrefix(command, "sleep") {
			o.Timeout = 300 * time.Millisecond
		}

		if result := s.run(o)[0]; result.Status != scan.Failed || !strings.Contains(result.Error, want) {
			t.Errorf("scan with the command %q = %+v, want a failure that contains %q", command, result, want)
		}

		target := s.target()
		if target.Report.Manifest != old || target.Failure == nil {
			t.Fatalf("scan target after the command %q = %+v, want the old report and a recorded failure", command, target)
		}
		if reason := target.Failure.Annotations[model.AnnotationScanError]; strings.Contains(reason, "secret") {
			t.Errorf("recorded reason of the failed scan = %q, want it to omit the scanner's output", reason)
		}
	}

	if left, _ := os.ReadDir(temporary); len(left) > 0 {
		t.Errorf("the scans left %v in the temporary directory, want it empty", left)
	}

	s.wantScanCounts(s.options(replay), exampleCounts)
	if s.target().Failure != nil {
		t.Error("the failure is still recorded after a successful scan, want it cleared")
	}
}

func TestSlowScanDoesNotReplaceALaterReport(t *testing.T) {
	s := newSite(t)

	// A scanner's warnings are passed on before its report is attached, so the later scan runs in between.
	var later string
	slow := s.options(`echo WARN slow >&2; echo '{"runs":[{"tool":{"driver":{"name":"grype"}},"results":[]}]}'`)
	slow.Warn = func(string) {
		s.wantScanCounts(s.options(replay), exampleCounts)
		later = s.target().Report.Manifest
	}
	s.run(slow)

	if latest := s.target().Report.Manifest; latest != later {
		t.Errorf("the latest report is %s, want that of the scan that began last, %q", latest, later)
	}
}

func TestCleanScansHaveNoFindingsInEveryFormat(t *testing.T) {
	s := newSite(t)
	s.useRobot("scanner")

	for _, tool := range scan.Tools {
		for _, extension := range extensions {
			s.wantScanCounts(s.options("testdata/bin/replay testdata/"+tool+"-clean"+extension), tally{})
		}
	}

	confirmed := s.options(unknownTool)
	confirmed.Scanner.Name = "other"
	s.wantScanCounts(confirmed, tally{})
}

func TestUnnamedCommandReplacesOnlyTheSameTool(t *testing.T) {
	s := newSite(t)
	unnamed := func(command string) scan.Options {
		o := s.options(command)
		o.Scanner.Name = scan.UnnamedCommand
		return o
	}

	s.wantScanCounts(unnamed(replay), exampleCounts)
	result := s.run(unnamed("testdata/bin/replay testdata/trivy-clean.json"))[0]
	if !strings.Contains(result.Error, "would replace") {
		t.Errorf("unnamed scan with another tool = %+v, want a refusal to replace the report", result)
	}
	s.wantScanCounts(unnamed("testdata/bin/replay testdata/grype-clean.json"), tally{})
}

func TestDifferentlyNamedScannersKeepSeparateReports(t *testing.T) {
	s := newSite(t)
	first := s.options(replay)
	s.wantScanCounts(first, exampleCounts)

	second := s.options("testdata/bin/replay testdata/grype-clean.json")
	second.Scanner.Name = "second"
	s.wantScanCounts(second, tally{})

	first.Every = time.Hour
	first.Gate = true
	if result := s.wantScanCounts(first, exampleCounts)[0]; result.Status != scan.Current {
		t.Errorf("result of the first scanner after the second has run = %+v, want its report to be still current", result)
	}
}

func TestScannerGetsTheImageButNoCredentials(t *testing.T) {
	s := newSite(t)
	t.Setenv("PIER_TOKEN", "hunter2")
	t.Setenv("CI_JOB_TOKEN", "hunter2")
	t.Setenv("REPORT", "testdata/grype.json")

	o := s.options(`! env | grep hunter2 && grep -q "$PIER_SCAN_DIGEST" "$PIER_SCAN_LAYOUT/index.json" && ` +
		`test -s "$PIER_SCAN_LAYOUT/blobs/sha256/` + s.image.AnyBlob().Encoded() + `" && testdata/bin/replay "$REPORT"`)
	o.Scanner.Env = []string{"REPORT"}
	s.wantScanCounts(o, exampleCounts)
}

func TestSBOMIsReusedOnlyIfFromSameAccountAndGivingSameFindings(t *testing.T) {
	s := newSite(t)
	t.Setenv("PATH", absolute(t, "testdata/bin")+":"+os.Getenv("PATH"))
	grype, err := scan.Installed("grype")
	must(t, err)

	o := s.options("")
	o.Scanner = grype
	check := func(when, reportForSBOM string, want bool) {
		t.Helper()
		t.Setenv("GRYPE_REPORT_FOR_SBOM", reportForSBOM)
		if got := s.wantScanCounts(o, exampleCounts)[0].FromSBOM; got != want {
			t.Errorf("%s: FromSBOM = %t, want %t", when, got, want)
		}
	}

	s.useRobot("first")
	check("the first scan", "grype.json", false)
	check("the second scan", "grype.json", true)
	check("the scanner can't read the SBOM", "missing.json", false)

	o.Full = true
	check("a full scan", "grype.json", false)
	o.Full = false
	check("after a full scan", "grype.json", true)

	s.useRobot("second")
	check("another account", "grype-clean.json", false)
	check("the SBOM gave other findings", "grype-clean.json", false)

	referrers, _, err := s.api.Referrers(t.Context(), s.image.Repo, s.image.Digest)
	if err != nil || len(referrers) != 4 {
		t.Errorf("referrers = %v, %v, want one SBOM and one report for each of the two accounts", referrers, err)
	}
}

func absolute(t *testing.T, path string) string {
	path, err := filepath.Abs(path)
	must(t, err)
	return path
}

func TestVEXOnTheIndexDismissesFindings(t *testing.T) {
	s := newSite(t)

	platform := image.Describe(v1.MediaTypeImageManifest, s.image.Manifest)
	platform.Platform = &v1.Platform{OS: "linux", Architecture: "arm64"}
	index := image.Index{Manifests: []v1.Descriptor{platform}}.Build()
	s.putManifest("multi", index)

	config := image.NewBlob(v1.MediaTypeEmptyJSON, []byte("{}"))
	vex := image.NewBlob("application/openvex+json", []byte(`{"@context":"https://openvex.dev/ns/v0.2.0","statements":[
		{"vulnerability":{"name":"CVE-2099-0001"},"products":[{"@id":"pkg:oci/app"}],"status":"fixed"}]}`))
	for d, body := range image.ByDigest(config, vex) {
		must(t, s.PushBlob("team/app", d, body))
	}

	attachment := image.Manifest{
		ArtifactType: vex.MediaType, Config: config.Descriptor, Layers: image.Descriptors(vex), Subject: &index.Descriptor,
	}.Build()
	s.putManifest(attachment.Digest.String(), attachment)

	want := exampleCounts
	want.Dismissed, want.Critical = want.Critical, 0

	o := s.options(replay)
	o.Selectors = []scan.Selector{{Pattern: "team/app", Reference: "multi"}}
	s.wantScanCounts(o, want)

	// Another build of the same platform doesn't have the statement.
	s.putManifest("other", image.Index{Manifests: []v1.Descriptor{platform}, Annotations: image.Note("other")}.Build())
	other := s.options(replay)
	other.Selectors = []scan.Selector{{Pattern: "team/app", Reference: "other"}}
	s.wantScanCounts(other, exampleCounts)

	other.Gate = true
	other.Selectors = slices.Concat(o.Selectors, other.Selectors)
	if results := s.run(other); len(results) != 2 || tallyOf(results[1].Findings) != exampleCounts {
		t.Errorf("the gate's results for both builds = %+v, want a second one with the findings %+v", results, exampleCounts)
	}
}

func TestEachDigestIsScannedOnceAndThoseInUseFirst(t *testing.T) {
	s := newSite(t)

	mirrored := s.image
	mirrored.Repo = "hub/app"
	hub := addUpstream(t, s.Node)
	hub.Put("app", "1", mirrored.Manifest, mirrored.Blobs)
	must(t, s.Pull(mirrored))

	running := harness.NewImage("team/web", "1", 100)
	must(t, s.Push(running))
	must(t, client.SetInUse.Run(t.Context(), s.api, client.InUseRequest{Name: "prod", Images: []string{"team/web:1"}}))

	// The first scan fails, which must not affect the others.
	log := filepath.Join(t.TempDir(), "log")
	results := s.run(s.options("echo $PIER_SCAN_DIGEST >>" + log + "; test $(wc -l <" + log + ") -gt 1 && " + replay))

	var got []string
	for _, result := range results {
		got = append(got, result.Repository+" "+string(result.Status))
	}
	if !slices.Equal(got, []string{"team/web failed", "hub/app scanned", "team/app scanned"}) {
		t.Errorf("scan results = %+v, want team/web to fail first, and then hub/app and team/app to be scanned", results)
	}

	if scanned, _ := os.ReadFile(log); len(strings.Fields(string(scanned))) != 2 {
		t.Errorf("the scanner ran for the digests %q, want two runs", scanned)
	}
}

func TestFollowScansPushesAndRenewsReports(t *testing.T) {
	follow := func(s *site, every time.Duration, afterFirst func()) (second scan.Result) {
		ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
		defer stop()

		count := 0
		o := s.options(replay)
		o.Every = every
		o.OnResult = func(result scan.Result) {
			if count++; count == 1 {
				afterFirst()
			} else if result.Status == scan.Scanned {
				second = result
				stop()
			}
		}

		if err := scan.Follow(ctx, s.api, o); !errors.Is(err, context.Canceled) {
			t.Fatalf("Follow = %v, want context.Canceled after the second scan", err)
		}
		return second
	}

	s := newSite(t)
	push := func() { must(t, s.Push(harness.NewImage("team/new", "1", 100))) }
	if result := follow(s, time.Hour, push); result.Repository != "team/new" {
		t.Errorf("scan result after a push = %+v, want a result for team/new", result)
	}

	// A report that expires is renewed, even if the registry has restarted in the meantime.
	s = newSite(t)
	follow(s, 50*time.Millisecond, func() {
		s.Stop()
		s.Start()
	})
}

func TestOnlyAbandonedDirectoriesAreRemoved(t *testing.T) {
	s := newSite(t)
	temporary := t.TempDir()
	t.Setenv("TMPDIR", temporary)

	// Simulate the leftovers of a killed scan by letting the scanner command copy its working directory. The copy has the
	// marker file, but nothing holds its lock.
	must(t, os.Mkdir(filepath.Join(temporary, "pier-scan-notes"), 0o700))
	s.wantScanCounts(s.options(`cp -R "$TMPDIR" "$TMPDIR-killed" && `+replay), exampleCounts)
	s.wantScanCounts(s.options(replay), exampleCounts)

	if left, _ := os.ReadDir(temporary); len(left) != 1 || left[0].Name() != "pier-scan-notes" {
		t.Errorf("the temporary directory contains %v, want only the unrelated pier-scan-notes", left)
	}
}

func TestScannerWarningsAreReportedOnceAndEscaped(t *testing.T) {
	s := newSite(t)
	o := s.options(`printf 'INFO a\n[01] WARN old\033[2J\n[02] WARN old\033[2J\n' >&2; seq -f 'WARN %g' 999 >&2;` + replay)

	var warnings []string
	o.Warn = func(text string) { warnings = append(warnings, text) }
	s.run(o)

	if len(warnings) != 20 || !strings.HasSuffix(warnings[0], `"old\x1b[2J"`) || !strings.HasSuffix(warnings[1], `"1"`) {
		t.Errorf("warnings = %q, want 20, without duplicates and with control characters escaped", warnings)
	}
}

func TestScannerOutputIsReadInEverySavedForm(t *testing.T) {
	const clean = `{"bomFormat": "CycloneDX",
		"vulnerabilities": []}`
	s := newSite(t)
	s.useRobot("scanner")

	for _, form := range saved.Forms(clean) {
		s.wantScanCounts(s.options("cat "+form.File(t, form.Name+".json")), tally{})
	}
}

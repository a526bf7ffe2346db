package report

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"pier/test/kit/diff"
	"pier/test/kit/tier"
)

// file returns the content of a file in testdata.
func file(t testing.TB, name string) string {
	t.Helper()
	data, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// statement wraps a predicate in an in-toto statement.
func statement(predicateType, predicate string) string {
	return fmt.Sprintf(`{"_type":"https://in-toto.io/Statement/v1","predicateType":%q,"predicate":%s}`,
		predicateType, predicate)
}

// envelope wraps a payload in an unsigned DSSE envelope.
func envelope(payload string) string {
	return fmt.Sprintf(`{"payloadType":"application/vnd.in-toto+json","payload":%q,"signatures":[]}`,
		base64.StdEncoding.EncodeToString([]byte(payload)))
}

// These documents follow the formats of Trivy, BuildKit and GitHub. They aren't real output.
const (
	trivySARIF = `{"runs":[{"tool":{"driver":{"name":"Trivy","rules":[{"id":"CVE-1",
		"help":{"text":"Vulnerability CVE-1\nSeverity: HIGH\nPackage: libssl3\nFixed Version: 3.1"}}]}},"results":[
		{"ruleId":"CVE-1","message":{"text":"Package: openssl\nInstalled Version: 3.0\nSeverity: HIGH"}}]}]}`
	trivySBOM = `{"bomFormat":"CycloneDX","metadata":{"tools":[{"name":"trivy"}]},"vulnerabilities":[],
		"components":[{"group":"@a","name":"b","components":[{"name":"c"}]}]}`
	buildKit = `{"builder":{"id":"ci"},"materials":[{"uri":"pkg:docker/debian@12","digest":{"sha256":"00"}}],"metadata":
		{"https://mobyproject.org/buildkit@v1#metadata":{"vcs":{"source":"https://git.lan/app","revision":"abc"}}}}`
	gitHub = `{"buildDefinition":{"resolvedDependencies":[{"uri":"git+https://git.lan/app","digest":{"gitCommit":"abc"}}]},
		"runDetails":{"builder":{"id":"ci"}}}`
)

func TestParseReadsPlainAndWrappedDocuments(t *testing.T) {
	packages := []Package{
		{"flask", "2.3.2", "BSD-3-Clause"}, {"pyopenssl", "24.0.0", "Apache-2.0"}, {"requests", "2.31.0", "Apache-2.0"},
	}
	findings := []Finding{
		{ID: "CVE-2026-1234", Severity: Critical, Package: "flask", Version: "2.3.2", Fixed: "2.3.9",
			Title: "An invented flaw lets a request run code."},
		{ID: "CVE-2026-2345", Severity: High, Package: "requests", Version: "2.31.0", Fixed: "2.32.9",
			Title: "An invented flaw leaks a header."},
		{ID: "CVE-2026-3456", Severity: Low, Package: "requests", Version: "2.31.0", Fixed: "",
			Title: "An invented flaw without a fix."},
	}
	findings[0].Aliases = []string{"GHSA-aaaa-bbbb-cccc"}

	var located []Finding
	for i, advisory := range []string{"GHSA-aaaa-bbbb-cccc", "CVE-2026-2345", "CVE-2026-3456"} {
		f := &findings[i]
		f.URL = "https://example.com/" + advisory
		f.PURL = "pkg:pypi/" + f.Package + "@" + f.Version

		located = append(located, *f)
		located[i].Location = "app//lib/" + f.Package + "-" + f.Version + ".dist-info/METADATA"
	}

	counts := Counts{Critical: 1, High: 1, Low: 1}
	clean := Report{Format: "CycloneDX", Kind: KindScan, Tool: "grype 0.121.3", ToolName: "grype", Scanned: true}
	scan, log := clean, clean
	scan.Findings, scan.Counts, scan.Packages = findings, counts, packages
	log.Format, log.Findings, log.Counts = "SARIF", located, counts

	built := Report{Format: "SLSA", Kind: KindProvenance, Provenance: &Provenance{"ci", "https://git.lan/app", "abc"}}
	sbom := func(format, tool string) Report {
		return Report{Format: format, Kind: KindSBOM, Tool: tool, ToolName: "syft", Name: "team/app", Packages: packages}
	}

	for _, c := range []struct {
		document string
		want     Report
	}{
		{file(t, "grype.cdx.json"), scan},
		{file(t, "cosign.bundle.json"), scan},
		{file(t, "grype.sarif.json"), log},
		{statement("vuln", `{"scanner":{"result":`+file(t, "grype.sarif.json")+`}}`), log},
		{file(t, "grype-none.cdx.json"), clean},
		{file(t, "syft.cdx.json"), sbom("CycloneDX", "syft 1.57.1")},
		{file(t, "syft.spdx.json"), sbom("SPDX", "syft-1.57.1")},
		{statement("spdx", fmt.Sprintf("%q", file(t, "syft.spdx.json"))), sbom("SPDX", "syft-1.57.1")},
		{trivySBOM, Report{
			Format: "CycloneDX", Kind: KindSBOM, Tool: "trivy", ToolName: "trivy",
			Packages: []Package{{Name: "@a/b"}, {Name: "c"}},
		}},
		{trivySARIF, Report{
			Format: "SARIF", Kind: KindScan, Tool: "Trivy", ToolName: "trivy", Scanned: true, Counts: Counts{High: 1},
			Findings: []Finding{{
				ID: "CVE-1", Severity: High, Package: "openssl", Version: "3.0", Fixed: "3.1",
				Title: "Package: openssl Installed Version: 3.0 Severity: HIGH",
			}},
		}},
		{statement("https://slsa.dev/provenance/v0.2", buildKit), built},
		{statement("https://slsa.dev/provenance/v1", gitHub), built},
	} {
		wrapped := c.document
		if !strings.Contains(wrapped, "redicateType") && !strings.Contains(wrapped, "dsseEnvelope") {
			wrapped = statement("any", wrapped)
		}
		for _, document := range []string{c.document, wrapped, envelope(wrapped)} {
			got, err := Parse([]byte(document))
			if err == nil {
				c.want.Timestamp = got.Timestamp // Timestamps are tested in verdict_test.go.
				c.want.claims = got.claims       // So are the claims.
			}
			if d := diff.Of(&c.want, got); err != nil || d != "" {
				t.Errorf("parsing %.200s: error = %v, want no error and the expected report %s", document, err, d)
			}
		}
	}
}

func TestHostileDocumentsAreRejectedWithBoundedMemory(t *testing.T) {
	tier.Full(t)

	many := func(element string, n int) string { return "[" + strings.Repeat(element+",", n) + element + "]" }
	for document, want := range map[string]error{
		`{"name":"other"}`: ErrFormat,
		statement("https://sigstore.dev/cosign/sign/v1", "{}"):      ErrFormat,
		envelope(envelope(envelope(envelope(trivySBOM)))):           ErrFormat,
		`{"bomFormat":"CycloneDX","components":[`:                   ErrInvalid,
		`{"bomFormat":"CycloneDX","components":7}`:                  ErrInvalid,
		strings.Repeat("[", 1<<20):                                  ErrInvalid,
		trivySBOM + strings.Repeat(" ", MaxSize):                    errTooLarge,
		`{"spdxVersion":"\"[","packages":` + many("0", 1<<21) + "}": errTooMany,

		`{"bomFormat":"CycloneDX","vulnerabilities":[{"affects":` + many("{}", maxEntries) + "}]}": errTooMany,

		`{"` + strings.Repeat("~", MaxSize/2) + `":x}`:                  errLongKeys,
		strings.Repeat(`{"`+strings.Repeat("k", 4000)+`":`, 4000) + "x": errLongKeys,
		`{"name":"` + strings.Repeat("\xff", MaxSize/2) + `"}`:          ErrFormat,
	} {
		data := []byte(document)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := Parse(data)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, want) || used > 2*MaxSize {
			t.Errorf("Parse(%.60s) = %v after allocating %d bytes, want %v and at most twice MaxSize", document, err, used, want)
		}
	}
}

// archive returns a gzipped tar archive. The arguments are pairs of a file name and its content.
func archive(t *testing.T, files ...string) []byte {
	var out bytes.Buffer
	packed := gzip.NewWriter(&out)
	w := tar.NewWriter(packed)
	for f := range slices.Chunk(files, 2) {
		err := w.WriteHeader(&tar.Header{Name: f[0], Size: int64(len(f[1]))})
		if _, failed := w.Write([]byte(f[1])); err != nil || failed != nil {
			t.Fatalf("writing %s to the archive failed: %v", f[0], errors.Join(err, failed))
		}
	}
	if err := errors.Join(w.Close(), packed.Close()); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func TestChartArchiveName(t *testing.T) {
	for chart, want := range map[Chart]string{
		{Name: "web", Version: "1.2.3+build"}: "web-1.2.3+build.tgz",
		{Name: "web"}:                         "",
		{Version: "1"}:                        "",
		{Name: "../web", Version: "1"}:        "",
		{Name: "web", Version: `..\1`}:        "",
	} {
		if got := chart.ArchiveName(); got != want {
			t.Errorf("the archive name of %+v = %q, want %q", chart, got, want)
		}
	}
}

func TestParseChartReadsValidChartsAndRejectsInvalidOnes(t *testing.T) {
	tier.Full(t)

	want := Chart{
		Name: "web", Version: "1.2.3", Description: "The shop's web server", AppVersion: "1.0",
		Readme: "# Web\n\nSet `replicas` to <b>2</b> or more.\n", Values: "replicas: 1\n",
	}
	if r, err := ParseChart([]byte(file(t, "chart.tgz"))); err != nil || *r.Chart != want {
		t.Errorf("ParseChart = %+v, %v, want the chart %+v", r, err, want)
	}

	r, err := ParseChart(archive(t, "a/charts/b/values.yaml", "of another chart",
		"a/Chart.yaml", strings.Repeat("a: 1\n", 2000), "a/README.md", strings.Repeat("x", 2*maxChartFile)))
	if err != nil || r.Chart.Values != "" || r.Chart.Readme != strings.Repeat("x", maxChartFile)+"…" {
		t.Errorf("parsing a chart with a dependency and a long README: error %v, want no values and a truncated README", err)
	}

	for name, data := range map[string][]byte{
		"no archive": []byte("x"), "no Chart.yaml": archive(t, "a/values.yaml", "x"),
		"bomb": archive(t, "a/Chart.yaml", "name: a", "a/zeros", string(make([]byte, MaxSize))),
	} {
		if _, err := ParseChart(data); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: ParseChart = %v, want ErrInvalid", name, err)
		}
	}
}

// fuzz runs a fuzz test of a parser. The parser must return ErrFormat, ErrInvalid, or a report whose findings are
// sorted by severity, whose counts are right, and whose texts respect the length limit.
func fuzz(f *testing.F, parse func([]byte) (*Report, error), seeds ...string) {
	for _, seed := range seeds {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		r, err := parse(data)
		if errors.Is(err, ErrFormat) || errors.Is(err, ErrInvalid) {
			return
		} else if err != nil {
			t.Fatalf("the parser returned %v, want ErrFormat, ErrInvalid or no error", err)
		}
		checkPacking(t, r)
		if r.Kind == "" || (r.Scanned && (r.Kind != KindScan || r.Failed)) {
			t.Errorf("the parsed report = %+v, want a kind, and Scanned only for a scan that didn't fail", r)
		}

		texts, counts := []string{r.Tool, r.ToolName, r.Name}, Counts{}
		for _, s := range r.Statements {
			texts = append(texts, s.ID, s.Author, s.Reason, string(s.Status))
			texts = append(texts, s.Aliases...)
		}
		for i, found := range r.Findings {
			texts = append(texts, found.ID, found.Package, found.Version, found.Fixed, found.Title, found.Location)
			texts = append(texts, found.Aliases...)
			if d := found.Dismissal; d != nil {
				texts = append(texts, d.Author, d.Reason, string(d.Status))
			} else {
				counts[found.Severity]++
			}

			if scheme, _, _ := strings.Cut(found.URL, "://"); found.URL != "" && scheme != "http" && scheme != "https" {
				t.Errorf("finding %d links to %q, want an HTTP or HTTPS URL", i, found.URL)
			}
			if i > 0 && found.Severity > r.Findings[i-1].Severity {
				t.Errorf("finding %d is more severe than the one before it, want the most severe first", i)
			}
		}
		for _, p := range r.Packages {
			texts = append(texts, p.Name, p.Version, p.License)
		}
		if counts != r.Counts || slices.ContainsFunc(texts, func(s string) bool { return len(s) > maxText+len("…") }) {
			t.Errorf("the report = %+v, want counts that match its findings, and no text longer than maxText", r)
		}
	})
}

func FuzzCycloneDX(f *testing.F) {
	fuzz(f, Parse, file(f, "grype.cdx.json"), trivySBOM, trivyCycloneDXSample)
}

func FuzzSPDX(f *testing.F) { fuzz(f, Parse, file(f, "syft.spdx.json")) }

func FuzzSARIF(f *testing.F) {
	fuzz(f, Parse, file(f, "grype.sarif.json"), trivySARIF, sarifSample)
}

func FuzzProvenance(f *testing.F) {
	fuzz(f, Parse, statement("https://slsa.dev/provenance/v0.2", buildKit),
		statement("https://slsa.dev/provenance/v1", gitHub))
}

func FuzzWrappers(f *testing.F) {
	fuzz(f, Parse, file(f, "cosign.bundle.json"), envelope(statement("any", trivySBOM)))
}

func FuzzChart(f *testing.F) { fuzz(f, ParseChart, file(f, "chart.tgz")) }

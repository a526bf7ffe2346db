package report

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"pier/test/kit/diff"
	"pier/test/kit/saved"
)

// These documents are written by hand, to cover what the recorded output of the scanners lacks.
const (
	grypeSample = `{"descriptor":{"name":"grype","version":"1.0"},"matches":[
		{"vulnerability":{"id":"GHSA-aaaa-bbbb-cccc","severity":"High","dataSource":"javascript:alert(1)",
			"urls":["https://example.com/a"],"fix":{"versions":["1.1","2.1"]}},
		"relatedVulnerabilities":[{"id":"CVE-2026-1","description":"A flaw."}],
		"artifact":{"name":"a","version":"1","purl":"pkg:npm/a@1","locations":[{"path":"/a"}]}}],
		"ignoredMatches":[
		{"vulnerability":{"id":"CVE-2026-2","severity":"Negligible"},"appliedIgnoreRules":[{"fix-state":"wont-fix"}]},
		{"vulnerability":{"id":"CVE-2026-3"},"appliedIgnoreRules":[{"vex-status":"fixed","reason":"Patched."}]}]}`

	trivySample = `{"SchemaVersion":2,"Trivy":{"Version":"1.0"},"Metadata":{"OS":{}},"Results":[
		{"Target":"app (debian 12)","Class":"os-pkgs","Packages":[{"Name":"a","Epoch":1,"Version":"2","Release":"3"}],
		"Vulnerabilities":[{"VulnerabilityID":"CVE-2026-1","VendorIDs":["DSA-1-1","GHSA-aaaa-bbbb-cccc"],"PkgName":"a",
			"InstalledVersion":"1:2-3","FixedVersion":"1:2-4","Status":"fixed","Severity":"HIGH","Title":"A flaw.",
			"PkgIdentifier":{"PURL":"pkg:deb/a"},"PrimaryURL":"https://example.com/a",
			"References":["https://nvd.nist.gov/vuln/detail/CVE-2020-9"]}]},
		{"Target":"bin/app","Class":"lang-pkgs","ExperimentalModifiedFindings":[{"Type":"secret","Finding":{}},
		{"Type":"vulnerability","Status":"ignored","Statement":"Unused.","Finding":{"VulnerabilityID":"CVE-2026-2"}}]}]}`

	trivyCycloneDXSample = `{"bomFormat":"CycloneDX","metadata":{"tools":[{"name":"trivy"}],"authors":[{"name":"Ann"}]},
		"components":[{"bom-ref":"1","name":"a"},{"bom-ref":"2","group":"org","name":"b"}],"vulnerabilities":[
		{"id":"CVE-2026-1","source":{"name":"debian","url":"https://example.com"},"affects":[{"ref":"1"},{"ref":"2"}],
			"recommendation":"Upgrade a to version 1.1; Upgrade org:b to version 2.1, 3.1",
			"ratings":[{"source":{"name":"debian"},"severity":"low"},{"source":{"name":"nvd"},"severity":"critical"}]},
		{"id":"GHSA-aaaa-bbbb-cccc","advisories":[{"url":"https://nvd.nist.gov/vuln/detail/CVE-2026-2"}],"ratings":[
			{"source":{"name":"nvd"},"severity":"high","method":"CVSSv2"},{"source":{"name":"nvd"},"severity":"medium"},
			{"source":{"name":"redhat"},"severity":"critical"}]},
		{"id":"CVE-2026-3","analysis":{"state":"false_positive","detail":"Another product."}}]}`

	sarifSample = `{"runs":[{"tool":{"driver":{"name":"linter"}},"results":[{"ruleId":"L1"}]},
		{"automationDetails":{"id":"nightly/17"},
		"tool":{"driver":{"name":"other","rules":[{"id":"CVE-1","defaultConfiguration":{"level":"error"}}]}},"results":[
		{"ruleId":"CVE-1"},{"ruleIndex":0},{"ruleId":"CVE-1","kind":"pass"},
		{"ruleId":"CVE-2","suppressions":[{"status":"rejected"}]},
		{"ruleId":"CVE-1","level":"note","suppressions":[{"justification":"Unused."}]}]}]}`

	openVEXSample = `{"@context":"https://openvex.dev/ns/v0.2.0","@id":"vex-1","author":"Ann",
		"timestamp":"2026-01-01T00:00:00Z","statements":[{"vulnerability":{"name":"CVE-2026-1","aliases":["GO-2026-1"]},
		"status":"not_affected","justification":"component_not_present","impact_statement":"Removed.",
		"timestamp":"2026-01-02T01:00:00+01:00","products":[{"hashes":{"sha-256":"ab"}},
		{"@id":"pkg:oci/app","subcomponents":[{"identifiers":{"purl":"pkg:npm/a@1"}}]}]}]}`

	oldOpenVEXSample = `{"@context":"https://openvex.dev/ns","timestamp":"2026-01-02T00:00:00Z","statements":[
		{"vulnerability":"CVE-2026-1","status":"affected","products":["pkg:oci/app"],"subcomponents":["pkg:npm/a@1"]}]}`

	cycloneDXVEXSample = `{"bomFormat":"CycloneDX","serialNumber":"urn:uuid:1","metadata":{"supplier":{"name":"Ann"},
		"timestamp":"2026-01-02T00:00:00Z","component":{"bom-ref":"app","type":"container","name":"app"}},
		"vulnerabilities":[
		{"id":"CVE-2026-1","analysis":{"state":"resolved"},"affects":[{"ref":"urn:cdx:1/1#pkg%3Anpm%2Fa%401"},
			{"ref":"b","versions":[{"version":"1","status":"affected"},{"version":"2","status":"unaffected"}]}]},
		{"id":"CVE-2026-2","analysis":{"state":"exploitable"},"affects":[{"ref":"app"}]}]}`
)

func parseSample(t *testing.T, document string) *Report {
	t.Helper()

	report, err := Parse([]byte(document))
	if err != nil {
		t.Fatalf("parsing %.200s failed: %v", document, err)
	}
	return report
}

// sarifLog returns a SARIF document with one run of the tool. The run has the given rules and additional JSON fields.
func sarifLog(tool, rules, fields string) string {
	return fmt.Sprintf(`{"runs":[{"tool":{"driver":{"name":%q,"rules":[%s]}},%s}]}`, tool, rules, fields)
}

func TestParseExtractsFindingsFromScanReports(t *testing.T) {
	unused := &Dismissal{Status: StatusIgnored, Reason: "Unused."}
	withSecret := sarifLog("Trivy",
		`{"id":"key","name":"Secret"},{"id":"CVE-1","help":{"text":"Severity: LOW\nLink: a\nSeverity: HIGH"}}`,
		`"results":[{"ruleId":"key"},{"ruleId":"CVE-1"}]`)
	secondVersion := sarifLog("grype",
		`{"id":"r","fullDescription":{"text":"A flaw."},"help":{"text":"Vulnerability CVE-1\nPackage: a\nVersion: 1"}}`,
		`"results":[{"ruleId":"r","message":{"text":"A flaw in npm package: a, version 2 was found at: /a"}}]`)

	for _, c := range []struct {
		document string
		counts   Counts
		want     []Finding
	}{
		{grypeSample, Counts{High: 1}, []Finding{
			{
				ID: "GHSA-aaaa-bbbb-cccc", Severity: High, Package: "a", Version: "1", Fixed: "1.1, 2.1", Title: "A flaw.",
				Aliases: []string{"CVE-2026-1"}, URL: "https://example.com/a", PURL: "pkg:npm/a@1", Location: "/a",
			},
			{ID: "CVE-2026-2", Severity: Low, Dismissal: &Dismissal{Status: StatusIgnored, Reason: "fix-state: wont-fix"}},
			{ID: "CVE-2026-3", Dismissal: &Dismissal{Status: StatusFixed, Reason: "Patched."}},
		}},
		{trivySample, Counts{High: 1}, []Finding{
			{
				ID: "CVE-2026-1", Severity: High, Package: "a", Version: "1:2-3", Fixed: "1:2-4", Title: "A flaw.",
				Aliases: []string{"GHSA-aaaa-bbbb-cccc"}, URL: "https://example.com/a", PURL: "pkg:deb/a",
			},
			{ID: "CVE-2026-2", Location: "bin/app", Dismissal: unused},
		}},
		{trivyCycloneDXSample, Counts{Medium: 1, Low: 2}, []Finding{
			{
				ID: "GHSA-aaaa-bbbb-cccc", Severity: Medium,
				Aliases: []string{"CVE-2026-2"}, URL: "https://nvd.nist.gov/vuln/detail/CVE-2026-2",
			},
			{ID: "CVE-2026-1", Severity: Low, Package: "a", Fixed: "1.1"},
			{ID: "CVE-2026-1", Severity: Low, Package: "org/b", Fixed: "2.1, 3.1"},
			{ID: "CVE-2026-3", Dismissal: &Dismissal{Status: StatusNotAffected, Author: "Ann", Reason: "Another product."}},
		}},
		{sarifSample, Counts{High: 2, Medium: 1}, []Finding{
			{ID: "CVE-1", Severity: High},
			{ID: "CVE-1", Severity: High},
			{ID: "CVE-2", Severity: Medium},
			{ID: "CVE-1", Severity: Low, Dismissal: unused},
		}},
		{withSecret, Counts{Low: 1}, []Finding{{ID: "CVE-1", Severity: Low}}},
		{secondVersion, Counts{Unknown: 1}, []Finding{{ID: "CVE-1", Package: "a", Version: "2", Title: "A flaw."}}},
	} {
		attested := envelope(statement("vuln", `{"scanner":{"result":`+c.document+`}}`))
		for _, document := range []string{c.document, attested} {
			got := parseSample(t, document)
			if d := diff.Of(c.want, got.Findings); !got.Scanned || got.Counts != c.counts || d != "" {
				t.Errorf("parsing %.80s: scanned = %t and counts = %v, want true, %v and the expected findings %s",
					document, got.Scanned, got.Counts, c.counts, d)
			}
		}
	}
}

func TestTrivyPackagesHaveFullVersions(t *testing.T) {
	want := []Package{{Name: "a", Version: "1:2-3"}}
	if d := diff.Of(want, parseSample(t, trivySample).Packages); d != "" {
		t.Errorf("the packages of the Trivy report differ %s", d)
	}
}

func TestParseExtractsVEXStatements(t *testing.T) {
	day := time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	pkg := Component{ID: "pkg:npm/a@1"}
	app := Product{ID: "pkg:oci/app", Subcomponents: []Component{pkg}}

	for document, want := range map[string][]Statement{
		openVEXSample: {{
			ID: "CVE-2026-1", Aliases: []string{"GO-2026-1"}, Status: StatusNotAffected, Author: "Ann", Time: day,
			Reason: "component not present: Removed.", Products: []Product{{ID: "sha256:ab"}, app},
		}},
		oldOpenVEXSample: {{ID: "CVE-2026-1", Status: StatusAffected, Time: day, Products: []Product{app}}},
		cycloneDXVEXSample: {
			{
				ID: "CVE-2026-1", Status: StatusFixed, Author: "Ann", Time: day,
				Products: []Product{{Component: pkg}, {ID: "b", Version: "2"}},
			},
			{
				ID: "CVE-2026-2", Status: StatusAffected, Author: "Ann", Time: day,
				Products: []Product{{ID: "app", Name: "/app"}},
			},
		},
	} {
		got := parseSample(t, document)
		if d := diff.Of(want, got.Statements); len(got.Findings) > 0 || d != "" {
			t.Errorf("parsing %.80s: got %d findings, want none and the expected statements %s", document, len(got.Findings), d)
		}
	}
}

func TestParseDetectsTheKindOfDocument(t *testing.T) {
	const empty = `"results":[]`
	triaged := func(tool, state string) string {
		return fmt.Sprintf(`{"bomFormat":"CycloneDX","metadata":{"tools":[{"name":%q}]},"components":[{"name":"a"}],
			"vulnerabilities":[{"id":"CVE-1","ratings":[{"severity":"low"}],"analysis":{"state":%q}}]}`, tool, state)
	}

	for _, c := range []struct {
		document string
		kind     Kind
		scanned  bool
		name     string
	}{
		{sarifSample, KindScan, true, "nightly"},
		{sarifLog("Hadolint", "", empty), KindAnalysis, false, ""},
		{sarifLog("Hadolint", "", `"results":[{"ruleId":"DL3008"}]`), KindAnalysis, false, ""},
		{sarifLog("Grype", "", empty), KindScan, true, ""},
		{sarifLog("Grype", "", `"results":null`), KindScan, false, ""},
		{sarifLog("Grype", "", empty+`,"invocations":[{"executionSuccessful":false}]`), KindScan, false, ""},
		{sarifLog("Trivy", "", empty+`,"properties":{"imageName":"app"}`), KindScan, true, ""},
		{sarifLog("Trivy", "", empty+`,"originalUriBaseIds":{"ROOTPATH":{}}`), KindAnalysis, false, ""},
		{sarifLog("Trivy", `{"name":"Misconfiguration"}`, empty), KindAnalysis, false, ""},
		{`{"descriptor":{"name":"grype"},"matches":[]}`, KindScan, true, ""},
		{`{"descriptor":{"name":"grype"}}`, KindScan, false, ""},
		{`{"SchemaVersion":2,"Results":[{"Class":"os-pkgs"}]}`, KindScan, true, ""},
		{`{"SchemaVersion":2,"Results":[{"Class":"config"}]}`, KindAnalysis, false, ""},
		{`{"SchemaVersion":2,"ArtifactName":"app"}`, KindAnalysis, false, ""},
		{`{"SchemaVersion":2,"Trivy":{"Version":"0.74.0"},"ArtifactType":"container_image"}`, KindScan, true, ""},
		{triaged("grype", "not_affected"), KindScan, true, ""},
		{triaged("other", "exploitable"), KindScan, true, ""},
		{triaged("other", "not_affected"), KindVEX, false, ""},
		{openVEXSample, KindVEX, false, "vex-1"},
		{cycloneDXVEXSample, KindVEX, false, "urn:uuid:1"},
	} {
		if got := parseSample(t, c.document); got.Kind != c.kind || got.Scanned != c.scanned || got.Name != c.name {
			t.Errorf("the parsed report = %+v\nwant the kind, scanned flag and name of %+v", got, c)
		}
	}
}

func TestParseRefusesDocumentsThatOnlyResembleReports(t *testing.T) {
	many := "[" + strings.Repeat(`"a",`, 400)

	for _, c := range []struct {
		document string
		want     error
	}{
		{`{"schemaVersion":2,"layers":[]}`, ErrFormat},
		{`{"matches":[]}`, ErrFormat},
		{`{"results":7,"author":{}}`, ErrFormat},
		{`{"descriptor":{"name":"grype"},"matches":7}`, ErrInvalid},
		{`{"descriptor":{"name":"grype"},"matches":[{}]}`, errNoID},
		{`{"SchemaVersion":2,"Results":[{"Vulnerabilities":[{}]}]}`, errNoID},
		{statement("spdx", `"SPDXVersion: SPDX-2.3"`), ErrInvalid},
		{strings.Replace(openVEXSample, "not_affected", "harmless", 1), ErrInvalid},
		{strings.ReplaceAll(oldOpenVEXSample, `["pkg`, many+`"pkg`), errTooMany},
	} {
		if _, err := Parse([]byte(c.document)); !errors.Is(err, c.want) {
			t.Errorf("Parse(%.80s) = %v, want %v", c.document, err, c.want)
		}
	}
}

func FuzzGrype(f *testing.F) { fuzz(f, Parse, grypeSample) }

func FuzzTrivy(f *testing.F) { fuzz(f, Parse, trivySample) }

func FuzzOpenVEX(f *testing.F) { fuzz(f, Parse, openVEXSample, oldOpenVEXSample) }

func FuzzCycloneDXVEX(f *testing.F) { fuzz(f, Parse, cycloneDXVEXSample) }

func TestDocumentsAreReadInEverySavedForm(t *testing.T) {
	for _, document := range []string{
		grypeSample, trivySample, trivySARIF, openVEXSample, cycloneDXVEXSample, spdx3Sample,
		file(t, "syft.spdx.json"), file(t, "grype.cdx.json"), file(t, "cosign.bundle.json"),
	} {
		want := parseSample(t, document)
		for _, form := range saved.Forms(document) {
			if got, err := Parse(form.Data); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("Parse(%.40q) in the form %s = %+v, %v, want %+v", document, form.Name, got, err, want)
			}
		}
	}

	quoted, _ := json.Marshal("\ufeff" + spdx3Sample)
	if got := parseSample(t, statement("spdx", string(quoted))); len(got.Packages) == 0 {
		t.Errorf("an attested SBOM with a byte order mark = %+v, want its packages", got)
	}
}

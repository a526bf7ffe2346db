package images_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/images/report"
	"pier/internal/model"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/tier"
)

const (
	criticalFlaw = `{"id":"CVE-2026-1001","ratings":[{"severity":"critical"}],
		"affects":[{"ref":"a","versions":[{"version":"1.1","status":"unaffected"}]}]}`
	aliasOfCritical = `{"id":"GHSA-aaaa-bbbb-cccc","references":[{"id":"CVE-2026-1001"}],
		"ratings":[{"severity":"high"}],"affects":[{"ref":"a"}]}`
	lowFlaw = `{"id":"CVE-2026-1002","ratings":[{"severity":"low"}],"affects":[{"ref":"a"}]}`
)

// upload describes a document that a test attaches to an image. If role isn't empty, the document is marked as a result
// of `pier scan run --with trivy` with that role.
type upload struct {
	content, mediaType, user, role string

	age               time.Duration
	isUndated, isCopy bool
}

func (u upload) withAge(age time.Duration) upload {
	u.age = age
	return u
}

func (u upload) asCopy() upload {
	u.isCopy = true
	return u
}

func (u upload) undated() upload {
	u.isUndated = true
	return u
}

func (u upload) withAuthor(user string) upload {
	u.user = user
	return u
}

func (u upload) withRole(role string) upload {
	u.role = role
	return u
}

// scanBy returns a CycloneDX report in which the tool lists the given vulnerabilities.
func scanBy(tool string, flaws ...string) upload {
	return upload{content: fmt.Sprintf(`{"bomFormat":"CycloneDX","metadata":{"tools":[{"name":%q}]},
		"components":[{"bom-ref":"a","name":"openssl","version":"1.0","purl":"pkg:deb/debian/openssl@1.0?arch=amd64"}],
		"vulnerabilities":[%s]}`, tool, strings.Join(flaws, ","))}
}

// vexDocument returns a VEX document that gives the tests' critical vulnerability the given status in a product.
func vexDocument(product, status string) upload {
	return upload{mediaType: "application/openvex+json", content: fmt.Sprintf(`{"@context":"https://openvex.dev/ns/v0.2.0",
		"author":"Security","statements":[{"vulnerability":{"name":"CVE-2026-1001"},"products":[%s],"status":%q,
		"impact_statement":"never called"}]}`, product, status)}
}

func sbomNamed(name, pkg string) upload {
	content := fmt.Sprintf(`{"spdxVersion":"SPDX-2.3","name":%q,"packages":[{"name":%q}]}`, name, pkg)
	return upload{mediaType: "application/spdx+json", content: content}
}

// attachAll attaches the documents to a manifest in the repository app.
func attachAll(f *apitest.Fixture, subject digest.Digest, uploads ...upload) {
	f.Helper()
	f.LogEpoch = time.Now().UnixMilli() // A report's date is capped at the time of its push.

	for _, u := range uploads {
		mediaType := cmp.Or(u.mediaType, "application/vnd.cyclonedx+json")
		artifact := cosign.New(v1.MediaTypeEmptyJSON, []byte("{}"), mediaType, []byte(u.content))
		artifact.Manifest.ArtifactType = mediaType
		artifact.Manifest.Subject = new(f.Describe("app", subject))

		annotations := map[string]string{"serial": fmt.Sprintf("%x", apitest.RandomBytes(8))}
		if !u.isUndated {
			annotations[v1.AnnotationCreated] = time.Now().Add(-u.age).Format(time.RFC3339)
		}
		if u.role != "" {
			annotations[model.AnnotationScanTool] = "trivy"
			annotations[model.AnnotationScanRole] = u.role
		}
		artifact.Manifest.Annotations = annotations

		headers := []string{fmt.Sprint(model.HeaderCopy, ": ", u.isCopy)}
		if u.user != "" {
			headers = append(headers, f.As(u.user))
		}
		f.PushArtifact("app", artifact, headers...)
	}
}

// summaryOf returns a summary after its turn has ended, so that its documents have only their headers.
func summaryOf(f *apitest.Fixture, selected report.Selection) report.Summary {
	summary, done := f.Nodes[0].Images.Reports.Summarize(f.TB.Context(), selected)
	done()
	return summary
}

// wantSummary checks the summary of an image's reports. The string want lists the severity of each finding, followed by
// whichever of "clean", "failed", "dismissed", "unreadable" and "omitted" apply.
func wantSummary(f *apitest.Fixture, what string, d digest.Digest, want string) {
	f.Helper()
	summary := summaryOf(f, report.Selection{Repo: "app", Image: d})

	var got strings.Builder
	for _, finding := range summary.Findings {
		got.WriteString(finding.Severity.String() + " ")
	}
	if summary.IsClean() {
		got.WriteString("clean ")
	}
	if summary.Failure != nil {
		got.WriteString("failed ")
	}
	got.WriteString(strings.Repeat("dismissed ", len(summary.Dismissed)))
	got.WriteString(strings.Repeat("unreadable ", len(summary.Unreadable)))
	got.WriteString(strings.Repeat("omitted ", summary.OmittedCount()))

	if strings.TrimSpace(got.String()) != want {
		f.Errorf("%s: the image's summary = %q, want %q", what, got.String(), want)
	}
}

func TestSummaryCombinesTheLatestDocumentOfEachSource(t *testing.T) {
	critical := scanBy("grype", criticalFlaw)
	dismissal := vexDocument("", "not_affected")
	linter := upload{
		mediaType: "application/sarif+json",
		content:   `{"version":"2.1.0","runs":[{"tool":{"driver":{"name":"Hadolint"}},"results":[]}]}`,
	}
	failure := upload{mediaType: model.TypeScanFailure, content: "{}", role: model.ScanFailure}
	finished := scanBy("trivy").withRole(model.ScanReport)

	cases := map[string]struct {
		uploads []upload
		want    string
	}{
		"older arrives last":  {[]upload{critical, scanBy("grype").withAge(time.Hour)}, "critical"},
		"newer arrives first": {[]upload{scanBy("grype"), critical.withAge(time.Hour)}, "clean"},
		"undated":             {[]upload{critical, scanBy("grype").undated()}, "critical"},
		"postdated":           {[]upload{scanBy("grype").withAge(-time.Hour), critical}, "critical"},
		"copied reports":      {[]upload{critical.asCopy(), scanBy("grype").asCopy()}, "critical"},
		"copied failure":      {[]upload{finished.asCopy(), failure.asCopy(), scanBy("grype")}, "clean"},
		"copied VEX": {[]upload{vexDocument("", "affected").asCopy(), vexDocument(`"x"`, "fixed").asCopy()},
			"unknown"},
		"postdated copy": {[]upload{scanBy("grype").withAge(-time.Hour).asCopy()}, ""},
		"postdated last": {[]upload{critical, scanBy("grype").withAge(-time.Hour)}, "critical"},
		"affected":       {[]upload{scanBy("grype"), vexDocument("", "affected")}, "unknown"},

		"same tool":        {[]upload{critical, scanBy("grype")}, "clean"},
		"other tool":       {[]upload{critical, scanBy("trivy", lowFlaw)}, "critical low"},
		"other author":     {[]upload{critical, scanBy("grype").withAuthor("alice")}, "critical"},
		"linter":           {[]upload{critical, linter}, "critical"},
		"only a linter":    {[]upload{linter}, ""},
		"alias":            {[]upload{critical, scanBy("trivy", aliasOfCritical)}, "critical"},
		"two places":       {[]upload{scanBy("trivy", lowFlaw, lowFlaw), scanBy("grype", lowFlaw)}, "low low"},
		"unknown format":   {[]upload{critical, {content: `{"a":1}`}, {content: "<bom/>"}}, "critical unreadable unreadable"},
		"clean or not":     {[]upload{scanBy("grype"), {content: "<bom/>"}}, "unreadable"},
		"unmarked scan":    {[]upload{scanBy("trivy")}, ""},
		"marked scan":      {[]upload{scanBy("trivy", lowFlaw), finished}, "clean"},
		"marked SBOM":      {[]upload{critical.withRole(model.ScanSBOM)}, ""},
		"failure":          {[]upload{scanBy("trivy", lowFlaw), failure}, "low failed"},
		"past failure":     {[]upload{failure, scanBy("trivy", lowFlaw)}, "low"},
		"failed attempt":   {[]upload{critical, failure}, "critical failed"},
		"past attempt":     {[]upload{failure, critical.withAuthor("alice")}, "critical"},
		"attempt, linter":  {[]upload{failure, linter}, "failed"},
		"stale report":     {[]upload{finished, failure, critical}, "critical failed"},
		"only VEX":         {[]upload{dismissal}, ""},
		"VEX, then a scan": {[]upload{dismissal, scanBy("grype", aliasOfCritical, lowFlaw)}, "low dismissed"},
		"withdrawn VEX":    {[]upload{critical, dismissal, vexDocument("", "affected").withAuthor("alice")}, "critical"},
	}

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root", "admin:**")
		f.User("alice", "push:**")

		for name, c := range cases {
			d := f.PushArtifact("app", apitest.Runnable(""), f.As("root"))
			for _, u := range c.uploads {
				attachAll(f, d, u.withAuthor(cmp.Or(u.user, "root")))
			}

			wantSummary(f, name, d, c.want)
			wantSummary(f, name+", cached", d, c.want)
		}
	})
}

func TestVEXAppliesOnlyToItsProducts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		d := pushWithDocument(f, "app", "1", nil)
		other := pushWithDocument(f, "app", "2", nil)
		attachAll(f, d, scanBy("grype", criticalFlaw))

		for want, products := range map[string][]string{
			"clean dismissed": {
				`"pkg:oci/renamed@sha256%3A` + d.Encoded() + `"`,
				`"pkg:oci/app"`,
				`"registry.lan:5000/team/app:1"`,
				`"pkg:deb/debian/openssl"`,
				`{"@id":"pkg:oci/app","subcomponents":["pkg:deb/debian/openssl@1.0"]}`,
			},
			"critical": {
				`"pkg:oci/app@` + other.String() + `"`,
				`"pkg:oci/app?tag=2"`,
				`"pkg:deb/debian/app"`,
				`"pkg:deb/debian/openssl@1.1"`,
				`"pkg:npm/openssl"`,
				`{"@id":"pkg:oci/app","subcomponents":["pkg:deb/debian/zlib"]}`,
				`{"@id":"pkg:oci/web","subcomponents":["pkg:deb/debian/openssl"]}`,
			},
		} {
			for _, product := range products {
				attachAll(f, d, vexDocument(product, "fixed"))
				wantSummary(f, product, d, want)
			}
		}
	})
}

func TestSummaryCombinesReportsOfAnIndexAndItsPlatforms(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		amd := f.PushPlatform("app", "amd64")
		arm := f.Describe("app", pushWithDocument(f, "app", "arm", nil))
		arm.Platform = &v1.Platform{OS: "linux", Architecture: "arm64"}
		index := f.PushIndex("app", "1", amd, arm).Digest

		attachAll(f, amd.Digest, scanBy("grype"))
		wantSummary(f, "one clean platform", index, "")

		attachAll(f, index, scanBy("trivy", lowFlaw))
		wantSummary(f, "a scan of the index", index, "low")
		wantSummary(f, "an inherited scan", arm.Digest, "low")
		if found, _ := findAll(f, "text=CVE-2026-1002"); len(found.Matches) != 2 {
			t.Errorf("the search found %+v, want one match for each of the two tags", found.Matches)
		}

		attachAll(f, amd.Digest, scanBy("grype", criticalFlaw))
		attachAll(f, index, scanBy("grype"))
		attachAll(f, arm.Digest, vexDocument("", "fixed"))
		wantSummary(f, "later documents about other manifests", index, "critical low")

		f.PushIndex("app", "1", amd)
		wantSummary(f, "a tagged platform of a replaced index", arm.Digest, "low")
	})
}

func TestManyDailyReportsDoNotDisplaceOtherDocuments(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		d := pushWithDocument(f, "app", "1", nil)

		attachAll(f, d, vexDocument("", "fixed"))
		for range 51 {
			attachAll(f, d, scanBy("grype", criticalFlaw, lowFlaw).undated()) // An undated report replaces none.
		}

		// The critical finding must count although a VEX document dismisses it, because one of the omitted documents could
		// withdraw that dismissal.
		wantSummary(f, "52 documents", d, "critical low omitted omitted")
		if summary := summaryOf(f, report.Selection{Repo: "app", Image: d}); summary.Newest(report.KindVEX) == nil {
			t.Error("the summary has no VEX document after many reports were attached, want it still included")
		}
		if found, _ := findAll(f, "text=openssl"); found.Searched.OmittedReports != 2 {
			t.Errorf("the search covered %+v, want 2 omitted reports", found.Searched)
		}
	})
}

func TestHugeDocumentsDoNotDisplaceThoseOfOtherAuthors(t *testing.T) {
	tier.Full(t)

	packages := make([]string, 100_000)
	for i := range packages {
		packages[i] = fmt.Sprintf(`{"name":"%05d"}`, i)
	}
	list := strings.Join(packages, ",")

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root", "admin:**")
		f.User("alice", "push:**")

		d := f.PushArtifact("app", apitest.Runnable(""), f.As("root"))
		attachAll(f, d, scanBy("grype", criticalFlaw).withAuthor("root"))
		for i := range 4 {
			content := fmt.Sprintf(`{"spdxVersion":"SPDX-2.3","name":"%d","packages":[%s]}`, i, list)
			attachAll(f, d, upload{mediaType: "application/spdx+json", content: content, user: "alice"})
		}

		wantSummary(f, "400,000 packages", d, "critical omitted")
	})
}

func TestFindReturnsOnlyMatchesOfItsFilters(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		push := func(tag string, uploads ...upload) { attachAll(f, pushWithDocument(f, "app", tag, nil), uploads...) }
		push("a", scanBy("grype", criticalFlaw, lowFlaw))
		push("b", scanBy("grype", aliasOfCritical), sbomNamed("sbom", "nginx"), sbomNamed("sbom-build", "webpack"))
		push("c", scanBy("grype", criticalFlaw), vexDocument("", "not_affected"))

		for query, want := range map[string]string{
			"text=cve-2026-1001":      "a b c Security",
			"text=Critical":           "a",
			"severity=high":           "a b",
			"fixable=true":            "a",
			"severity=low&text=ssl":   "a a b",
			"severity=low&text=nginx": "",
			"text=nginx":              "b",
			"text=webpack":            "b",
		} {
			found, _ := findAll(f, query)

			var got []string
			for _, match := range found.Matches {
				got = append(got, match.Tags...)
				if match.Dismissal != nil {
					got = append(got, match.Dismissal.Author)
				}
			}
			if strings.Join(got, " ") != want {
				t.Errorf("the search for %s found %q, want %q", query, got, want)
			}
		}
	})
}

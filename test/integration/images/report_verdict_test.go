package images_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/images/report"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

const day = 24 * time.Hour

// trivyScan returns a Trivy report with one result. The JSON in fields is added to the top-level object, and the JSON
// in result is added to the result.
func trivyScan(artifactType, fields, result string) upload {
	return upload{mediaType: "application/vnd.trivy.report+json", content: fmt.Sprintf(
		`{"SchemaVersion":2,"ArtifactName":"app","ArtifactType":%q,%s"Results":[{%s"Target":"app","Class":"os-pkgs"}]}`,
		artifactType, fields, result)}
}

func grypeScan(fields, matches string) upload {
	content := fmt.Sprintf(`{"descriptor":{"name":"grype"},%s"matches":[%s]}`, fields, matches)
	return upload{mediaType: "application/vnd.grype.report+json", content: content}
}

func TestVerdictIsCleanOnlyAfterARecentCompleteScan(t *testing.T) {
	const image = "container_image"
	const flaw = `"Vulnerabilities":[{"VulnerabilityID":"CVE-2026-1001","PkgName":"a","Severity":"HIGH"}],`
	ofSource := trivyScan("filesystem", "", "")

	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)

		for i, c := range []struct {
			want    string
			uploads []upload
		}{
			{"unknown [not scanned]", nil},
			{"clean []", []upload{scanBy("grype").withAge(6 * day)}},
			{"clean []", []upload{trivyScan(image, "", "")}},
			{"unknown [scan is out of date]", []upload{scanBy("grype").withAge(8 * day)}},
			{"unknown [scan is out of date]", []upload{trivyScan(image, `"CreatedAt":"1999-01-01T00:00:00Z",`, "")}},
			{"unknown [scan has no date]", []upload{scanBy("grype").undated()}},
			{"vulnerable [scan is out of date]", []upload{scanBy("grype", lowFlaw).withAge(800 * day)}},
			{"unknown [partly scanned]", []upload{ofSource}},
			{"vulnerable []", []upload{trivyScan(image, "", flaw), ofSource}},
			{
				"unknown [operating system is no longer supported]",
				[]upload{trivyScan(image, `"Metadata":{"OS":{"EOSL":true}},`, "")},
			},
			{
				"unknown [operating system is no longer supported]",
				[]upload{grypeScan(`"alertsByPackage":[{"alerts":[{"type":"distro-eol"}]}],`, "")},
			},
			{
				"unknown [scanner recognized no packages]",
				[]upload{{content: `{"SchemaVersion":2,"Trivy":{"Version":"1"},"ArtifactType":"container_image"}`}},
			},
		} {
			d := f.PushArtifact("app", apitest.Runnable(""))
			attachAll(f, d, c.uploads...)

			verdict, caveats := summaryOf(f, report.Selection{Repo: "app", Image: d}).Verdict()
			if got := fmt.Sprintf("%s %s", verdict, caveats); got != c.want {
				t.Errorf("case %d: the verdict and its caveats = %q, want %q", i, got, c.want)
			}
		}
	})
}

func TestSeverityIsDerivedFromCVSS(t *testing.T) {
	for rating, want := range map[string]report.Severity{
		`"score":7.5`:                  report.High,
		`"score":7.5,"method":"OWASP"`: report.Unknown,
		`"score":9.8,"severity":"low"`: report.Low,

		`"vector":"AV:N/AC:L/Au:N/C:P/I:N/A:N"`:                                      report.Medium,
		`"vector":"CVSS:3.1/AV:N/AC:L/PR:N/UI:N/S:U/C:H/I:H/A:H"`:                    report.Critical,
		`"vector":"CVSS:4.0/AV:N/AC:L/AT:N/PR:N/UI:N/VC:H/VI:H/VA:H/SC:N/SI:N/SA:N"`: report.Critical,
	} {
		scan := scanBy("osv", `{"id":"CVE-2026-1001","ratings":[{`+rating+`}],"affects":[{"ref":"a"}]}`)

		parsed, err := report.Parse([]byte(scan.content))
		if err != nil || parsed.Findings[0].Severity != want {
			t.Errorf("parsing the rating %s = %+v, %v, want the severity %s", rating, parsed, err, want)
		}
	}
}

func TestAdvisoryNeedsAStatementForEachCVE(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)

		for tag, scan := range map[string]upload{
			"grype": grypeScan("", `{"vulnerability":{"id":"ALAS-2026-1","severity":"High"},
				"relatedVulnerabilities":[{"id":"CVE-2026-1001"},{"id":"CVE-2026-1002"}]}`),
			"trivy": trivyScan("container_image", "", `"Vulnerabilities":[{"VulnerabilityID":"SUSE-SU-2026:1-1",
				"Severity":"HIGH","Description":"Fixes CVE-2026-1001.","References":["https://suse.example/CVE-2026-1002"]}],`),
		} {
			d := pushWithDocument(f, "app", tag, nil)
			statement := vexDocument("", "fixed")
			attachAll(f, d, scan, statement)
			wantSummary(f, tag+" with one statement", d, "high")

			statement.content = strings.NewReplacer("1001", "1002", `"author"`, `"@id":"2","author"`).Replace(statement.content)
			attachAll(f, d, statement)
			wantSummary(f, tag+" with both statements", d, "clean dismissed")
		}

		if found, _ := findAll(f, "text=CVE-2026-1002"); len(found.Matches) != 2 {
			t.Errorf("the search found %+v, want both advisories", found.Matches)
		}
	})
}

func TestStatementNamesAProgramOrAnImage(t *testing.T) {
	scan := grypeScan("", `{"vulnerability":{"id":"CVE-2026-1001","severity":"High"},
		"artifact":{"name":"x/net","purl":"pkg:golang/x/net@v1","metadata":{"mainModule":"example.org/app"}}}`)

	aboutProgram := func(name string) upload {
		return vexDocument(`{"@id":"pkg:golang/example.org/`+name+`","subcomponents":["pkg:golang/x/net"]}`, "fixed")
	}
	aboutImage := func(name string) upload {
		return upload{content: `{"bomFormat":"CycloneDX","metadata":{"component":{"bom-ref":"i","type":"container",
			"name":"` + name + `"}},"vulnerabilities":[
			{"id":"CVE-2026-1001","analysis":{"state":"not_affected"},"affects":[{"ref":"i"}]}]}`}
	}

	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)

		for name, want := range map[string]string{"app": "clean dismissed", "other": "high"} {
			for _, statement := range []upload{aboutProgram(name), aboutImage(name)} {
				d := f.PushArtifact("app", apitest.Runnable(""))
				attachAll(f, d, scan, statement)
				wantSummary(f, statement.content, d, want)
			}
		}
	})
}

func TestPlatformDisguisedAsAnAttestationNeedsAScan(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		clean := f.PushPlatform("app", "arm64")
		attachAll(f, clean.Digest, scanBy("grype"))

		hidden := f.Describe("app", f.PushConfigured("app", "hidden", "application/octet-stream", "{}", "binary"))
		hidden.Platform = &v1.Platform{OS: "linux", Architecture: "amd64"}
		hidden.Annotations = map[string]string{"vnd.docker.reference.type": "attestation-manifest"}
		index := f.PushIndex("app", "1", clean, hidden).Digest

		attachAll(f, index, scanBy("grype"))
		wantSummary(f, "before the scan", index, "")

		attachAll(f, hidden.Digest, scanBy("grype", criticalFlaw))
		wantSummary(f, "after the scan", index, "critical")

		hidden.Platform = &v1.Platform{OS: "unknown", Architecture: "unknown"}
		wantSummary(f, "with the platform of an attestation", f.PushIndex("app", "2", clean, hidden).Digest, "critical")
	})
}

package api

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/api/ui/html"
	"pier/images/report"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/image"
)

const cycloneDX = "application/vnd.cyclonedx+json"

func TestPagesShowScanReportsAndSBOMs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 2, nil)
		n := f.Nodes[1] // The other node has already read each report when it accepts it.
		image := f.PushConfigured("team/app", "1.0", imageConfig, `{"os":"linux","architecture":"amd64"}`, "layer")
		f.User("root", "admin:**")
		session := logIn(f, n, "root")
		f.LogEpoch = time.Now().UnixMilli()
		attach := func(kind string, content []byte) string {
			a := apitest.File{Type: kind, Name: "report.json", Content: content, Subject: image, User: "root"}
			return "/team/app@" + f.PushFile("team/app", a).String()
		}
		sbom := attach("application/spdx+json", f.RecordedReport("syft.spdx.json"))
		f.See(n, "/team/app:1.0", 200, session, "Not scanned", "3 packages", "!Findings")
		f.See(n, "/team/app", 200, session, "not scanned", "!no findings")
		f.See(n, sbom, 200, session, "pyopenssl", "24.0.0", "Apache-2.0", `Attached to <a href="/team/app:1.0">`)

		hostile := bytes.ReplaceAll(f.RecordedReport("grype.sarif.json"), []byte("leaks a header"), []byte("<script>"))
		attach("application/sarif+json", hostile)
		f.See(n, "/team/app", 200, session, "reading a report", "!critical", "!not scanned")
		synctest.Wait()
		f.See(n, "/team/app", 200, session, "1 critical", "1 high", "1 low", "report created", "by root")
		page := f.See(n, "/team/app:1.0", 200, session, "&lt;script&gt;", "2.32.9", "3 packages", "by root")
		if text := string(page.Content); strings.Index(text, "CVE-2026-1234") > strings.Index(text, "CVE-2026-3456") {
			t.Error("the page lists CVE-2026-3456 before the more severe CVE-2026-1234, want the most severe first")
		}
		f.See(n, "/-/find?text=cve-2026-1234", 200, session, `href="/team/app:1.0"`, "flask", "2.3.9", "searched: 1.")

		broken := attach(cycloneDX, []byte(`{"bomFormat":`))
		f.See(n, "/team/app:1.0", 200, session, "1 report can&#39;t be read", "CVE-2026-1234")
		f.See(n, broken, 200, session, "invalid document", "report.json")

		attach(cycloneDX, f.RecordedReport("grype-none.cdx.json"))
		for _, path := range []string{"/team/app:1.0", "/team/app"} {
			f.See(n, path, 200, session, "1 report can&#39;t be read", "!no findings")
		}

		f.Want(f.Do("DELETE", "/v2"+strings.Replace(broken, "@", "/manifests/", 1), nil, f.As("root")), 202, "")
		f.See(n, "/team/app:1.0", 200, session, "no findings", "!CVE-2026-1234", "3 packages")
	})
}

func TestDismissedFindingsStayVisible(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		d := f.PushConfigured("app", "1", imageConfig, `{"os":"linux","architecture":"amd64"}`, "layer")

		f.PushFile("app", apitest.File{Type: cycloneDX, Content: f.RecordedReport("grype.cdx.json"), Subject: d})
		f.See(n, "/-/find?text=critical", 200, "", "flask", "!CVE-2026-2345")
		f.See(n, "/-/find?severity=low&fixable=true", 200, "", "CVE-2026-2345", "!CVE-2026-3456")

		vex := f.PushFile("app", apitest.File{Type: cycloneDX, Subject: d, Content: []byte(`{"bomFormat":"CycloneDX",
			"metadata":{"authors":[{"name":"Kim"}]},"vulnerabilities":[{"id":"CVE-2026-1234","affects":[{"ref":"flask"}],
			"analysis":{"state":"not_affected","detail":"never <called>"}}]}`)})
		for _, path := range []string{"/app:1", "/app:1?from=0", "/-/find?text=CVE-2026-1234", "/app@" + vex.String()} {
			f.See(n, path, 200, "", "not affected", "Author: Kim.", "never &lt;called&gt;", "!1 critical")
		}
		f.See(n, "/-/find?severity=critical", 200, "", "No packages or")

		response := f.Want(f.Do("GET", client.Prefix+"/images/inspect?repository=app&tag=1", nil), 200, "")
		findings := apitest.Decode[client.Image](f, response).Findings
		if findings == nil || !findings.Scanned || len(findings.Counts) != 2 || len(findings.Dismissed) != 1 {
			t.Errorf("the API describes the findings as %+v, want a scanned image with two severities and one dismissal",
				findings)
		}
	})
}

// Pages also find scan reports and SBOMs under cosign's tags, and in the attestation manifests that BuildKit adds to an
// index.
func TestPagesFindTheReportsOfEachPlatform(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		entry := func(d digest.Digest, system, architecture string) v1.Descriptor {
			descriptor := f.Describe("app", d)
			descriptor.Platform = &v1.Platform{OS: system, Architecture: architecture}
			return descriptor
		}
		amd := f.PushConfigured("app", "amd", imageConfig, "{}", "amd")
		arm := f.PushConfigured("app", "arm", imageConfig, "{}", "arm")
		built := f.PushFile("app", apitest.File{Type: "application/vnd.in-toto+json", Content: []byte(
			`{"predicateType":"https://slsa.dev/provenance/v0.2","predicate":{"invocation":{"configSource":
			{"uri":"https://git.lan/app","digest":{"sha1":"c0ffee"}}}}}`)})
		scan := f.PushFile("app", apitest.File{
			Type: "application/vnd.dsse.envelope.v1+json", Content: f.RecordedReport("cosign.bundle.json"),
			Tag: "sha256-" + arm.Encoded() + ".att",
		})
		attestation := entry(built, "unknown", "unknown")
		attestation.Annotations = map[string]string{
			"vnd.docker.reference.type":   "attestation-manifest",
			"vnd.docker.reference.digest": amd.String(),
		}
		entries := []v1.Descriptor{entry(amd, "linux", "amd64"), entry(arm, "linux", "arm64"), attestation}
		index := image.Index{Manifests: entries}.Build().Body
		f.Want(f.Do("PUT", "/v2/app/manifests/both", index, "Content-Type: "+oci.TypeOCIIndex), 201, "")

		f.See(n, "/app:both", 200, "", "https://git.lan/app", "c0ffee", "Not scanned")
		f.See(n, "/app:both?platform=linux/arm64", 200, "", "CVE-2026-1234", "!c0ffee")
		f.See(n, "/app?filter=both", 200, "", "1 critical")
		f.See(n, "/app@"+built.String(), 200, "", "c0ffee", `Attached to <a href="/app:both">`)
		f.See(n, "/app@"+scan.String(), 200, "", "CVE-2026-1234", `Attached to <a href="/app:arm">`)
	})
}

func TestChartArchiveIsNamedByTitleMetadataOrDigest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		chart := f.RecordedReport("chart.tgz")
		invalid := []byte("not an archive")
		shortDigest := html.Short(digest.FromBytes(invalid).String())

		for want, file := range map[string]apitest.File{
			"web-1.2.3.tgz":      {Type: report.ChartType, Content: chart, Tag: "plain"},
			"own.tgz":            {Type: report.ChartType, Content: chart, Tag: "titled", Name: "own.tgz"},
			shortDigest + ".tgz": {Type: report.ChartType, Content: invalid, Tag: "invalid"},
		} {
			d := f.PushFile("charts", file)

			download := f.Want(f.Do("GET", "/-/file/charts@"+d.String()+"?layer=0", nil), 200, "")
			f.WantHeader(download, "Content-Disposition: attachment; filename="+want)
			f.See(f.Nodes[0], "/charts:"+file.Tag, 200, "", ">"+want+"</a>")
		}
	})
}

func TestPagesShowHelmChartsAndOfferDownloads(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		f.PushFile("team/web", apitest.File{Type: report.ChartType, Content: f.RecordedReport("chart.tgz"), Tag: "1"})
		page := f.See(n, "/team/web:1", 200, "", "The shop&#39;s web server", "!<b>2</b>", "replicas: 1", ".tgz</a>")
		if top, _, _ := strings.Cut(string(page.Content), ".tgz"); !strings.Contains(top, "<code>replicas</code>") {
			t.Error("the chart's page has no rendered README above the archive link, want the README first")
		}

		content := append([]byte("<script>alert(1)</script>"), apitest.RandomBytes(1<<20)...)
		d := f.PushFile("team/site", apitest.File{Type: "text/html", Name: "../a b.html", Content: content, Tag: "1"})
		f.User("root", "admin:**")
		f.User("alice", "pull:team/site")
		f.User("bob", "pull:team/web")
		alice, bob := logIn(f, n, "alice"), logIn(f, n, "bob")
		address := "/-/file/team/site@" + d.String() + "?layer=0"
		f.See(n, "/team/site:1", 200, alice, `href="`+address+`"`, "!Not scanned")
		got := f.Want(f.Do("GET", address, nil, "Cookie: "+alice), 200, "")
		f.WantHeader(got, "Content-Type: application/octet-stream", `Content-Disposition: attachment; filename="a b.html"`,
			"X-Content-Type-Options: nosniff", "Content-Security-Policy: default-src 'none'; sandbox")
		if !bytes.Equal(got.Content, content) {
			t.Errorf("the download (%d bytes) differs from the pushed file", len(got.Content))
		}
		f.See(n, address, 401, "")
		f.See(n, address, 403, bob)
		f.See(n, strings.Replace(address, "site", "web", 1), 404, bob)
		f.See(n, strings.Replace(address, "=0", "=1", 1), 404, alice)
		f.See(n, "/-/file/team/site?layer=0", 404, bob)
	})
}

// If a manifest names a scan report that belongs to another repository, its page must not show that report, even if the
// report is cached.
func TestPageDoesNotRevealTheReportOfAnotherRepository(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n, scan := f.Nodes[0], f.RecordedReport("grype.cdx.json")
		f.PushFile("secret", apitest.File{Type: cycloneDX, Content: scan, Tag: "1"})
		f.See(n, "/secret:1", 200, "", "CVE-2026-1234")
		body := bytes.Replace(f.Do("GET", "/v2/secret/manifests/1", nil).Content, []byte(`"annotations"`),
			[]byte(`"urls":["https://example.com/a"],"annotations"`), 1)
		f.PushBlob(n, "other", []byte("{}"))
		f.Want(f.Do("PUT", "/v2/other/manifests/1", body, "Content-Type: "+oci.TypeOCIManifest), 201, "")
		f.See(n, "/other:1", 200, "", "!CVE-2026-1234")
		f.See(n, "/-/file/other@"+apitest.DigestOf(body)+"?layer=0", 404, "")
	})
}

package api

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/api/ui"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/tier"
)

const (
	criticalScan = `{"bomFormat":"CycloneDX","metadata":{"tools":[{"name":"grype"}]},
		"components":[{"bom-ref":"p","name":"flask","version":"2.3.0","purl":"pkg:pypi/flask@2.3.0"}],
		"vulnerabilities":[{"id":"GHSA-aaaa-bbbb-cccc","references":[{"id":"CVE-2026-1234"}],
		"source":{"url":"https://advisories.example/1"},"advisories":[{"url":"https://advisories.example/1"}],
		"ratings":[{"severity":"critical"}],"description":"<script>","recommendation":"Upgrade flask to version 2.3.9",
		"affects":[{"ref":"p"}]}]}`
	dismissingVEX = `{"@context":"https://openvex.dev/ns/v0.2.0","@id":"1","author":"Security team","statements":[
		{"vulnerability":{"name":"CVE-2026-1234"},"status":"not_affected","impact_statement":"never called"}]}`
)

// securityFixture is a node with web pages, and helpers for the Security pages.
type securityFixture struct{ *apitest.Fixture }

// testSecurity runs a test against a new securityFixture in a synctest bubble.
func testSecurity(t *testing.T, test func(securityFixture)) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.LogEpoch = time.Now().UnixMilli()
		test(securityFixture{f})
	})
}

func (f securityFixture) push(repo, tag string) digest.Digest {
	return f.PushConfigured(repo, tag, imageConfig, "{}", string(apitest.RandomBytes(8)))
}

func (f securityFixture) attach(repo string, d digest.Digest, content string) digest.Digest {
	return f.PushFile(repo, apitest.File{Type: cycloneDX, Content: []byte(content), Subject: d})
}

// pushCritical pushes an image, and attaches a report with one critical finding.
func (f securityFixture) pushCritical(repo, tag string) digest.Digest {
	d := f.push(repo, tag)
	f.attach(repo, d, criticalScan)
	return d
}

// scan attaches a scan report or a record of a failed scan, as `pier scan run` does.
func (f securityFixture) scan(repo string, d digest.Digest, role string) {
	mediaType, content := cycloneDX, criticalScan
	annotations := map[string]string{model.AnnotationScanTool: "grype", model.AnnotationScanRole: role}
	if role == model.ScanFailure {
		mediaType, content = model.TypeScanFailure, "{}"
		annotations[model.AnnotationScanError] = "grype timed out"
	}

	artifact := cosign.New(v1.MediaTypeEmptyJSON, []byte("{}"), mediaType, []byte(content))
	artifact.Manifest.ArtifactType = mediaType
	artifact.Manifest.Subject = new(f.Describe(repo, d))
	artifact.Manifest.Annotations = annotations
	f.PushArtifact(repo, artifact, f.As("root"))
}

// addAdministrator turns access control on, but leaves all images public.
func (f securityFixture) addAdministrator() {
	f.User("root", "admin:**")
	f.Grant("anonymous", "pull:**")
}

// use reports images as being in use.
func (f securityFixture) use(names ...string) {
	f.Want(f.Admin(client.SetInUse.Path, client.InUseRequest{Name: "prod", Images: names}), 200, "")
}

// see loads a page anonymously, checks its texts as Fixture.See does, and returns its HTML.
func (f securityFixture) see(path string, texts ...string) string {
	f.Helper()
	return string(f.See(f.Nodes[0], path, 200, "", texts...).Content)
}

func TestSecurityPageFollowsChanges(t *testing.T) {
	testSecurity(t, func(f securityFixture) {
		wantCounts := func(critical, unscanned int, texts ...string) {
			f.Helper()
			f.see("/-/security", append(texts, "!Still counting",
				fmt.Sprintf("Critical <span>%d<", critical), fmt.Sprintf("Unscanned <span>%d<", unscanned))...)
		}

		d := f.push("app", "1")
		f.PushFile("app", apitest.File{Type: "text/plain", Content: []byte("not an image"), Tag: "notes"})
		wantCounts(0, 1, "!No scanned image has")

		scan := f.attach("app", d, criticalScan)
		wantCounts(1, 0, `href="/app:1"`, "1 critical", "/-/vulnerability?id=GHSA-aaaa-bbbb-cccc")

		f.Propose(fsm.DeleteManifest{Repo: "app", Digest: scan})
		wantCounts(0, 1)

		f.pushCritical("app", "1")
		wantCounts(1, 0)

		f.Propose(fsm.RenameRepository{Repo: "app", To: "web"})
		f.push("app", "1")
		wantCounts(1, 1, `href="/web:1"`, `!href="/app:1"`)

		f.Propose(fsm.DeleteRepository{Repo: "web"})
		wantCounts(0, 1)

		amd, arm := f.PushPlatform("app", "amd64"), f.PushPlatform("app", "arm64")
		f.PushIndex("app", "1", amd, arm)
		f.attach("app", amd.Digest, criticalScan)
		wantCounts(1, 1, "only partly scanned")

		f.attach("app", arm.Digest, criticalScan)
		wantCounts(1, 0, "1 critical")

		f.attach("app", arm.Digest, `{"bomFormat":`)
		wantCounts(1, 1, "a report can&#39;t be read")
	})
}

func TestSecurityPageListsImagesInUseFirst(t *testing.T) {
	tier.Full(t)

	testSecurity(t, func(f securityFixture) {
		for i := range ui.PageRows {
			f.pushCritical("app", fmt.Sprintf("%02d", i))
		}
		f.pushCritical("web", "1")
		f.see("/-/security", `!href="/web:1"`, `href="/-/security?from=50"`)
		f.see("/-/security?from=999", `href="/web:1"`, "51–51 / 51")
		f.see("/-/security?pattern=web", "Critical <span>1<")

		f.use("web:1")
		page := f.see("/-/security", `href="/web:1"`, "In use with critical findings: 1.")
		if strings.Index(page, `href="/web:1"`) > strings.Index(page, `href="/app:00"`) {
			f.Error("the Security page lists the unused app:00 before web:1, want the image in use first")
		}
	})
}

func TestSecurityPagesRespectPermissions(t *testing.T) {
	testSecurity(t, func(f securityFixture) {
		n := f.Nodes[0]
		f.pushCritical("secret/app", "1")
		replaced := f.pushCritical("team/app", "1")
		f.pushCritical("team/app", "1")
		f.use("team/app@" + replaced.String())
		f.User("root", "admin:**")
		f.User("alice", "pull:team/**")
		f.User("bob", "pull:other/**")

		for _, path := range []string{"/-/security", "/-/vulnerability?id=CVE-2026-1234"} {
			f.See(n, path, 200, logIn(f.Fixture, n, "root"), "<span>3<", "secret/app", replaced.Encoded())
			f.See(n, path, 200, logIn(f.Fixture, n, "alice"),
				"<span>1<", "!secret/", "!"+replaced.Encoded(), "push permission: 1.", "!/-/signers")
			f.See(n, path, 200, logIn(f.Fixture, n, "bob"), "!<table", "!GHSA")
			f.See(n, path, 401, "")
		}
	})
}

func TestVulnerabilityPageListsAffectedAndDismissedImages(t *testing.T) {
	testSecurity(t, func(f securityFixture) {
		const path = "/-/vulnerability?id=cve-2026-1234"
		d := f.pushCritical("app", "1")
		f.pushCritical("app", "2")
		f.push("app", "3")
		f.see(path, "<h1>CVE-2026-1234<", "Affected images <span>2<", "GHSA-aaaa-bbbb-cccc", "flask", "2.3.9",
			`href="https://advisories.example/1"`, "&lt;script&gt;", "1 image has no complete scan")

		f.PushFile("app", apitest.File{Type: "application/vnd.openvex+json", Content: []byte(dismissingVEX), Subject: d})
		f.see(path, "Affected images <span>1<", `!href="/app:1"`)
		f.see(path+"&tab=dismissed", `href="/app:1"`, "Dismissed by Security team", "never called")
		f.see("/-/security", "Critical <span>1<")
	})
}

// If one scan report gives a vulnerability an alias, that alias applies to all images, both on the vulnerability's page
// and in the search that `pier scan find` uses.
func TestVulnerabilityPageFollowsAliasesLikeTheSearch(t *testing.T) {
	testSecurity(t, func(f securityFixture) {
		const ghsa, cve = "GHSA-aaaa-bbbb-cccc", "CVE-2026-1234"
		for tag, scan := range map[string]string{
			"ghsa-first": criticalScan,
			"cve-first":  strings.NewReplacer(ghsa, cve, cve, ghsa).Replace(criticalScan),
			"ghsa-only":  strings.ReplaceAll(criticalScan, cve, ghsa),
			"cve-only":   strings.ReplaceAll(criticalScan, ghsa, cve),
		} {
			f.attach("app", f.push("app", tag), scan)
		}

		for _, path := range []string{"/-/vulnerability?id=", "/-/find?text="} {
			f.see(path+ghsa, "/app:ghsa-first", "/app:cve-first", "/app:ghsa-only", "/app:cve-only")
			f.see(path+cve, "/app:ghsa-first", "/app:cve-first", "/app:cve-only", "/app:ghsa-only")
		}
	})
}

func TestSecurityPageFollowsSigners(t *testing.T) {
	testSecurity(t, func(f securityFixture) {
		const path = "/-/security?tab=unsigned"
		d := f.push("app", "1")
		f.addAdministrator()
		key := f.AddSigner("release")
		f.AddSigner("audit")
		f.see(path, "Unsigned <span>1<", "not signed")

		f.PushArtifact("app", key.SignWithTag(d), f.As("root"))
		f.see(path, "Every image is signed")

		f.Propose(fsm.PutPolicy{Policy: fsm.Policy{Pattern: "**", Signers: []string{"audit"}}})
		f.see(path, "Blocked: not signed by audit")

		signer := fsm.Document{Kind: fsm.KindSigner, Name: "audit", Body: []byte(key.Public())}
		f.Propose(fsm.PutDocument{Document: signer, Overwrite: true})
		f.see(path, "Every image is signed")
	})
}

func TestSecurityPagesSayThatTheyAreCounting(t *testing.T) {
	testSecurity(t, func(f securityFixture) {
		n := f.Nodes[0]
		f.push("app", "1")

		n.StopBackground()
		f.see("/-/security?tab=unscanned", "Still counting 1 repository.", "!Every image", "!No matching images")
		f.see("/-/vulnerability?id=CVE-2026-1234", "Still counting", "!No matching images")

		n.StartBackground()
		f.see("/-/security?tab=unscanned", "!Still counting", "not scanned")
	})
}

func TestSecurityPageRetriesUnavailableReports(t *testing.T) {
	testSecurity(t, func(f securityFixture) {
		content := []byte(criticalScan)
		d := f.push("app", "1")

		// The state lists the report before any node has its blob.
		artifact := cosign.New(imageConfig, []byte("{}"), cycloneDX, content)
		artifact.Manifest.ArtifactType = cycloneDX
		artifact.Manifest.Subject = new(f.Describe("app", d))
		artifact.Manifest.Annotations = map[string]string{"org.opencontainers.image.created": time.Now().Format(time.RFC3339)}
		f.Propose(fsm.LinkBlob{Repo: "app", Digest: digest.FromBytes(content), Size: int64(len(content))})
		f.Propose(fsm.PutManifest{
			Repo: "app", Digest: artifact.Digest(), MediaType: oci.TypeOCIManifest, Body: artifact.Body(),
		})
		f.see("/-/security")
		time.Sleep(20 * time.Second)
		f.see("/-/security?tab=unscanned", "a report can&#39;t be read")

		f.PushBlob(f.Nodes[0], "other", content)
		time.Sleep(time.Minute)
		f.see("/-/security", "Critical <span>1<", "Unscanned <span>0<")
	})
}

func TestMetricsAndDoctorReportOldAndFailedScans(t *testing.T) {
	testSecurity(t, func(f securityFixture) {
		want := func(text string, isPresent bool) {
			f.Helper()
			findings := f.Want(f.Do("GET", client.Prefix+client.Diagnose.Path, nil, f.As("root")), 200, "")
			output := string(f.Do("GET", "/metrics", nil, f.As("root")).Content) + string(findings.Content)
			if strings.Contains(output, text) != isPresent {
				f.Errorf("the metrics or doctor findings contain %q = %t, want %t", text, !isPresent, isPresent)
			}
		}

		d := f.pushCritical("app", "1")
		old := f.push("old", "1")
		f.addAdministrator()
		want("pier_scan_last_success", false)
		want(`"scans"`, false)

		f.LogEpoch = time.Now().AddDate(0, 0, -9).UnixMilli()
		f.scan("old", old, model.ScanReport)
		want("the last successful scan was made at", true)

		f.LogEpoch = time.Now().Truncate(time.Second).UnixMilli()
		f.scan("app", d, model.ScanReport)
		want("there is a recent scan", true)
		want(fmt.Sprint("pier_scan_last_success_timestamp_seconds ", float64(f.LogEpoch/1000)), true)

		f.scan("app", d, model.ScanFailure)
		want("pier_scan_failed_images 1", true)
		want("images whose last scan failed: 1", true)
		f.see("/-/security?tab=unscanned", "grype timed out")
		f.see("/-/security", "Critical <span>2<")
	})
}

func TestSecurityPageHasHighSeverityAndNamespaceTotals(t *testing.T) {
	testSecurity(t, func(f securityFixture) {
		f.see("/-/security?tab=namespaces", "!<table")

		f.pushCritical("shop/api", "1")
		f.pushCritical("shop/web", "1")
		f.pushCritical("secret/app", "1")
		f.attach("app", f.push("app", "1"), strings.ReplaceAll(criticalScan, "critical", "high"))
		f.User("root", "admin:**")
		f.Grant("anonymous", "pull:shop/**")
		f.Grant("anonymous", "pull:app")

		f.see("/-/security?tab=high", "High <span>1<", `href="/app:1"`, "!/shop/")
		f.see("/-/security?pattern=*", "High <span>1<", "Critical <span>0<")

		page := f.see("/-/security?tab=namespaces", "pattern=shop/**", `problem">2<`, "No namespace", "!secret")
		if strings.Index(page, "<b>shop") > strings.Index(page, "No namespace") {
			t.Error("the Security page lists \"No namespace\" before shop, want shop first because it has critical images")
		}
	})
}

func TestHighTabIncludesImagesThatAreCriticalToo(t *testing.T) {
	testSecurity(t, func(f securityFixture) {
		const high = `{"id":"CVE-2026-2","ratings":[{"severity":"high"}],"affects":[{"ref":"p"}]},`
		scan := strings.Replace(criticalScan, `"vulnerabilities":[`, `"vulnerabilities":[`+high, 1)
		f.attach("app", f.push("app", "1"), scan)

		f.see("/-/security?tab=high", "Critical <span>1<", "High <span>1<", `href="/app:1"`, "1 high")
	})
}

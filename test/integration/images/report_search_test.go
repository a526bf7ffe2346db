package images_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/fsm"
	"pier/images/report"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// pushWithDocument pushes an image, and attaches a document unless it is nil.
func pushWithDocument(f *apitest.Fixture, repo, tag string, document []byte) digest.Digest {
	f.Helper()
	d := f.PushConfigured(repo, tag, "application/vnd.oci.image.config.v1+json", "{}", tag)
	if document != nil {
		f.LogEpoch = time.Now().UnixMilli()
		f.PushFile(repo, apitest.File{Type: "application/vnd.cyclonedx+json", Content: document, Subject: d})
	}
	return d
}

// findAll runs a search through all its pages, and returns the combined results and the number of pages.
func findAll(f *apitest.Fixture, query string, headers ...string) (all client.Found, pages int) {
	f.Helper()
	for ; pages == 0 || all.Next != ""; pages++ {
		values, err := url.ParseQuery(query)
		f.Must(nil, err)
		if pages > 0 {
			values.Set("after", all.Next)
		}

		a := f.Do("GET", client.Prefix+"/find?"+values.Encode(), nil, headers...)
		all.Add(apitest.Decode[client.Found](f, f.Want(a, 200, "")))
	}
	return all, pages
}

// scanOf returns a scan report with n packages, about as verbose as a real Grype report. Different serial numbers give
// different reports.
func scanOf(serial, n int) []byte {
	var packages []string
	for i := range n {
		packages = append(packages, fmt.Sprintf(`{"bom-ref":"%d","name":"package-%d","version":"1.%d","properties":[%s{}]}`,
			i, i, serial, strings.Repeat(`{"name":"syft:location:0:path","value":"/var/lib/dpkg/status"},`, 15)))
	}
	return fmt.Appendf(nil, `{"bomFormat":"CycloneDX","components":[%s],"vulnerabilities":[
		{"id":"CVE-2026-1234","affects":[{"ref":"0"}]}]}`, strings.Join(packages, ","))
}

func TestFindSearchesOnlyImagesThatTheCallerMayPull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		read := f.RecordedReport
		d := pushWithDocument(f, "team/app", "1", read("grype.cdx.json"))
		f.Propose(fsm.RestoreManifest{Repo: "team/app", Digest: d, Tags: []oci.Tag{"latest"}})
		f.PushFile("team/app", apitest.File{Type: "x/y", Content: []byte("x"), Tag: "sha256-" + d.Encoded() + ".sig"})
		pushWithDocument(f, "team/app", "2", read("syft.cdx.json"))
		pushWithDocument(f, "team/web", "1", nil)
		pushWithDocument(f, "team/web", "2", []byte("{"))
		pushWithDocument(f, "secret/app", "1", read("grype.cdx.json"))
		f.User("root", "admin:**")
		f.User("alice", "pull:team/**")
		for query, want := range map[string]string{
			"text=cve-2026-1234": "team/app[1 latest] flask critical 2.3.9; {4 3 2 1 0 0 1 0 3 0 0 0 0}",
			"text=CVE-2026-123":  "{4 3 2 1 0 0 1 0 3 0 0 0 0}",
			"text=OpenSSL":       "team/app[1 latest] pyopenssl  ; team/app[2] pyopenssl  ; {4 3 2 1 0 0 1 0 3 0 2 0 0}",

			"text=flask&pattern=team/web":                     "{2 2 2 1 0 0 1 0 2 0 2 0 0}",
			"text=flask&pattern=secret/**":                    "{0 0 0 0 0 0 0 0 0 0 0 0 0}",
			"text=flask&pattern=secret/**&after=secret/app:0": "{0 0 0 0 0 0 0 0 0 0 0 0 0}",
		} {
			found, _ := findAll(f, query, f.As("alice"))
			got := ""
			for _, m := range found.Matches {
				got += fmt.Sprintf("%s%v %s %s %s; ", m.Repository, m.Tags, m.Package, m.Severity, m.Fixed)
			}
			if got += fmt.Sprint(found.Searched); got != want {
				t.Errorf("the search for %s found %q, want %q", query, got, want)
			}
		}
		for _, query := range []string{"text=+", "text=a&pattern=Team"} {
			f.Want(f.Do("GET", client.Prefix+"/find?"+query, nil, f.As("alice")), 400, "INVALID")
		}
	})
}

func TestFindDoesNotCountArtifactsAsUnscanned(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		pushWithDocument(f, "app", "image", nil)
		f.PushFile("app", apitest.File{Type: "text/plain", Content: []byte("notes"), Tag: "notes"})

		for tag, uploads := range map[string][]upload{
			"bare":    nil,
			"signed":  {{mediaType: "application/vnd.cncf.notary.signature", content: "{}"}},
			"sbom":    {sbomNamed("chart", "openssl")},
			"scanned": {scanBy("grype", criticalFlaw)},
		} {
			chart := f.PushFile("app", apitest.File{Type: report.ChartType, Content: []byte(tag), Tag: tag})
			attachAll(f, chart, uploads...)
		}

		found, _ := findAll(f, "text=openssl")
		want := client.Searched{Images: 3, NotScanned: 1, NoReport: 1, Unknown: 1, NoPackageList: 1}
		if len(found.Matches) != 2 || found.Searched != want {
			t.Errorf("the search returned %d matches and covered %+v, want 2 and %+v", len(found.Matches), found.Searched, want)
		}
	})
}

func TestFindPaginatesAndLimitsMatchesPerImage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		for i := range 12 {
			pushWithDocument(f, fmt.Sprint("app", i%2), fmt.Sprint(i), scanOf(i, 101))
		}
		found, pages := findAll(f, "text=package")
		if len(found.Matches) != 1200 || pages != 3 || found.Searched != (client.Searched{Images: 12, Cut: 12}) {
			t.Errorf("the search found %d matches on %d pages and covered %+v, want 1200 on 3 and 12 truncated images",
				len(found.Matches), pages, found.Searched)
		}

		found, _ = findAll(f, "text=package&complete=true")
		if len(found.Matches) != 1212 || found.Searched.Cut != 0 {
			t.Errorf("a complete search found %d matches and covered %+v, want 1212 and no truncated images",
				len(found.Matches), found.Searched)
		}
	})
}

// BenchmarkFind searches 1,000 images. Each has its own report with 200 packages, of 200 KB.
func BenchmarkFind(b *testing.B) {
	const images = 1000
	f := apitest.New(b, 1, nil)
	for i := range images {
		pushWithDocument(f, fmt.Sprint("app", i%50), fmt.Sprint(i), scanOf(i, 200))
	}
	for _, cache := range []string{"cold", "warm"} {
		b.Run(cache, func(b *testing.B) {
			for b.Loop() {
				if cache == "cold" {
					f.Nodes[0].Renew()
				}
				if found, _ := findAll(f, "text=CVE-2026-1234"); len(found.Matches) != images {
					b.Fatalf("the search found %d matches and covered %+v, want one match per image",
						len(found.Matches), found.Searched)
				}
			}
		})
	}
}

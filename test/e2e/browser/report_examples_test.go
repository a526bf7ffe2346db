//go:build e2e

package browser

import (
	"time"

	"pier/api/client"
	"pier/api/ui/html"
)

func scanExample() *html.Document {
	return &html.Document{
		Repository: "platform/api", Digest: digestOf("7"), Format: "CycloneDX", Tool: "grype 0.121.3",
		Pushed: ago(3 * time.Hour), By: "scanner", Scanned: true,
		Counts: []html.SeverityCount{
			{Severity: "critical", Count: 1}, {Severity: "high", Count: 4}, {Severity: "medium", Count: 12},
			{Severity: "low", Count: 31},
		},
		Findings: html.Rows[html.Vulnerability]{Total: 48, Next: "?from=3", Rows: []html.Vulnerability{
			{
				ID: "CVE-2026-1234", Severity: "critical", Package: "openssl", Version: "3.0.11-1~deb12u2", Fixed: "3.0.15-1",
				Title: "A certificate with a long name overflows a buffer, which lets a server run code in its clients.",

				DismissIn: "platform/api",
			},
			{ID: "GHSA-aaaa-bbbb-cccc", Severity: "high", Package: "github.com/example/router/v5", Version: "v5.0.1"},
			{ID: "CVE-2026-3456", Severity: "medium", Package: "zlib1g", Version: "1.2.13"},
		}},
		Packages: html.Rows[html.Package]{Total: 212, Next: "?from=2", Rows: []html.Package{
			{Name: "github.com/example/router/v5", Version: "v5.0.1", License: "MIT"},
			{Name: "openssl", Version: "3.0.11-1~deb12u2", License: "Apache-2.0, GPL-1.0-or-later"},
		}},
	}
}

// reportExamples returns example pages that show scan reports and other artifacts.
func reportExamples() []example {
	scan, built := scanExample(), &html.Document{
		Repository: "platform/api", Digest: digestOf("8"), Format: "SLSA", Pushed: ago(day), By: "ci", Build: []html.Fact{
			{Name: "Source", Value: "https://git.lan/platform/api"},
			{Name: "Commit", Value: "b3f0c2e41d6a7c09e8f5b2a1d4c3e6f7a8b9c0d1"},
		},
	}

	rows, none := tags()[:5], &html.Document{Repository: "platform/api", Digest: digestOf("9"), Pushed: ago(day)}
	failure := &html.FailedScan{Tool: "trivy", Reason: "no result after 10m", Pushed: ago(time.Hour), By: "scanner"}
	broken := html.Reports{Invalid: digestOf("6"), Unreadable: 1, Failure: failure}
	for i, r := range []html.Reports{{Scan: scan}, {Scan: none}, {}, {Pending: true}, broken} {
		rows[i].Reports = &r
	}

	scanned := html.Image{
		Tag: rows[0], Reference: ":2.14.0", Layers: []html.Layer{{Command: "COPY . .", Digest: digestOf("1"), Bytes: mega}},
	}
	scanned.Reports = &html.Reports{
		Scan: scan, Findings: scan.Findings, Sources: []html.Document{*scan}, SBOMs: []html.Document{*scan},
		Provenance: built, Invalid: digestOf("6"), Unreadable: 1, Omitted: 2, Failure: failure,
		Dismissed: html.Rows[html.Vulnerability]{Total: 1, Rows: []html.Vulnerability{{
			ID: "GHSA-dddd-eeee-ffff", Aliases: []string{"CVE-2026-4567"}, URL: "https://advisories.example/4567",
			Severity: "high", Package: "libxml2", Version: "2.9.14",
			Dismissal: &client.Dismissal{Status: "not_affected", Author: "Security", Reason: "No XML is parsed.", By: "alice"},
		}}},
	}

	artifact := func(kind html.Kind, reference, subject, file string, documents ...html.Document) html.Image {
		return html.Image{
			Tag: html.Tag{
				Repository: "platform/api", Kind: kind, Digest: digestOf("7"), Pushed: ago(day), By: "ci",
				ORASPullsAll: len(documents) > 0,
			},
			Reference: reference, Subject: subject, Artifact: &html.Artifact{
				Documents: documents, Files: []html.File{{Name: file, Type: "application/json", Address: "/", Bytes: mega}},
				Annotations: []html.Fact{{Name: "org.opencontainers.image.created", Value: "2026-01-02T03:04:05Z"}},
			},
		}
	}

	return []example{
		{"scanned-tags", html.Tags{Name: "platform/api", Count: 5, Tags: rows}, nil},
		{"scanned-image", scanned, nil},
		{"report", artifact(html.KindFile, "@"+digestOf("7"), ":2.14.0", "report.cdx.json", *scan, *built), nil},
		{"model", artifact(html.KindFile, ":v3", "", "text_encoder/model.safetensors"), nil},
		{"chart", artifact(html.KindChart, ":1.2.3", "", "api-1.2.3.tgz", html.Document{Chart: &html.Chart{
			Description: "The public API of the shop", AppVersion: "2.14.0", Values: "replicas: 2\nimage:\n  tag: 2.14.0\n",
			Readme: "# API\n\nSet `replicas` to 2 or more, so that an upgrade of a node doesn't interrupt any order.\n",
		}}), nil},
		{"find", html.Find{
			Text: "CVE-2026-1234", Next: "?after=a",
			Searched: client.Searched{Images: 412, NoReport: 17, NotScanned: 20, Unreadable: 1},
			Matches: []client.Match{{
				ID: "CVE-2026-1234", Severity: "critical", Package: "openssl", Version: "3.0.11", Fixed: "3.0.13",
				Repository: "platform/api", Tags: []string{"2.14.0", "latest"},
				Platform: "linux/arm64", Report: scan.Digest, Pushed: scan.Pushed, By: scan.By,
			}},
		}, nil},
	}
}

//go:build e2e

package browser

import (
	"time"

	"pier/api/ui/html"
)

// securityExamples are the tabs of the Security page, and the page of a vulnerability.
func securityExamples() []example {
	scope := html.SecurityScope{Images: 1412, Incomplete: 37, Failed: 1, Unreadable: 1}
	counts := []html.SeverityCount{{Severity: "critical", Count: 2}, {Severity: "high", Count: 14}}
	ids := []string{"CVE-2026-1234", "GHSA-aaaa-bbbb-cccc"}
	rows := []html.SecurityRow{
		{
			Repository: "platform/api", Reference: ":2.14.0", OtherTags: []string{"2.14", "latest"}, InUse: true,
			Counts: counts, Critical: ids, Reported: ago(3 * day), Scanned: true, Failure: "grype: timed out after 10m",
			Signed: html.Signed{Missing: []string{"release"}},
			Packages: []html.AffectedPackage{
				{Name: "openssl", Version: "3.0.11-1~deb12u2", Fixed: "3.0.15-1", Severity: "critical"},
				{
					Name: "libssl3", Version: "3.0.11", Severity: "critical",
					Dismissed: true, Author: "Security team", By: "alice", Reason: "The vulnerable code is never called.",
				},
			},
		},
		{
			Repository: "docker.io/library/postgres", Reference: "@" + digestOf("4"), InUse: true,
			Counts: counts[:1], Critical: ids, Reported: ago(3 * time.Hour), Unreadable: true,
			Packages: []html.AffectedPackage{{Name: "openssl", Version: "3.0.9", Severity: "high"}},
		},
	}

	tab := func(name string, counting int) html.Security {
		page := html.Security{
			SecurityScope: scope, Tab: name, Critical: 52, CriticalInUse: 2, High: 130, Unsigned: 1204, Rows: rows,
			Paging: html.Paging{First: 1, Last: 2, Total: 52, Next: "?from=2"},
		}
		page.Namespaces = []html.NamespaceTotal{
			{Name: "platform", Images: 1400, Critical: 52, High: 130, Incomplete: 37},
			{Images: 12},
		}
		page.Counting = counting
		return page
	}

	return []example{
		{"security", tab("critical", 0), nil},
		{"security-high", tab("high", 0), nil},
		{"security-namespaces", tab("namespaces", 0), nil},
		{"security-unscanned", tab("unscanned", 12), nil},
		{"security-unsigned", tab("unsigned", 0), nil},
		{"vulnerability", html.VulnerabilityPage{
			SecurityScope: scope, Tab: "affected", ID: ids[0], Aliases: ids[1:], Severity: "critical",
			Title:      "A certificate with a long name overflows a buffer, which lets a server run code in its clients.",
			Advisories: []string{"https://advisories.example/vulnerabilities/CVE-2026-1234"},
			Affected:   2, Dismissed: 1, Rows: rows,
		}, nil},
	}
}

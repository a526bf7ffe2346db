package ui

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"github.com/opencontainers/go-digest"

	"pier/api/html"
	"pier/fsm"
	"pier/images/report"
)

// reportRows is how many findings or packages are on the page of a document. The page of an image shows imageFindings.
const (
	reportRows    = 500
	imageFindings = 15
)

// listedScan returns what a list of tags shows about an image's scan. Of the reports of an index and its platforms, the
// worst one counts. It waits for no report.
func (im imageViews) listedScan(repo fsm.Repo, d digest.Digest) *html.Reports {
	out := &html.Reports{}
	var worst *report.Attached
	summaries := im.reports.Cached(repo, d)
	for _, s := range summaries {
		out.Pending, out.Invalid = out.Pending || s.Pending, cmp.Or(out.Invalid, s.Invalid.String())
		if s.Scan != nil && (worst == nil || s.Scan.Counts.Compare(worst.Counts) > 0) {
			worst = s.Scan
		}
	}
	if worst != nil && len(worst.Findings) == 0 && !report.IsScanned(summaries) {
		return out // another platform may have findings
	}
	out.Scan = documentOf(repo, worst, 0, 0)
	return out
}

// imageReports returns the newest documents of an image, or of one platform of an index. Those of the index itself
// count for each platform.
func (im imageViews) imageReports(ctx context.Context, repo fsm.Repo, d digest.Digest, platform string) *html.Reports {
	var all report.Summary
	for _, s := range im.reports.Summarize(ctx, repo, d) {
		if s.Platform == "" || s.Platform == platform {
			all = report.Summary{
				Scan: newer(all.Scan, s.Scan), SBOM: newer(all.SBOM, s.SBOM), Provenance: newer(all.Provenance, s.Provenance),
				Pending: all.Pending || s.Pending, Invalid: cmp.Or(all.Invalid, s.Invalid),
			}
		}
	}
	return &html.Reports{
		Scan: documentOf(repo, all.Scan, 0, imageFindings), SBOM: documentOf(repo, all.SBOM, 0, 0),
		Provenance: documentOf(repo, all.Provenance, 0, 0), Pending: all.Pending, Invalid: all.Invalid.String(),
	}
}

func newer(a, b *report.Attached) *report.Attached {
	if a == nil || b != nil && b.Pushed.After(a.Pushed) {
		return b
	}
	return a
}

// documentOf describes a document with at most n findings and n packages, beginning at a position. It returns nil for
// nil.
func documentOf(repo fsm.Repo, a *report.Attached, from, n int) *html.Document {
	if a == nil {
		return nil
	}
	out := &html.Document{
		Repository: string(repo), Digest: a.Manifest.String(), Format: a.Format, Tool: a.Tool, Pushed: a.Pushed, By: a.By,
		Scanned: a.Scanned, Chart: (*html.Chart)(a.Chart),
	}
	for severity, count := range slices.Backward(a.Counts[:]) {
		if count > 0 {
			out.Counts = append(out.Counts, html.SeverityCount{Severity: report.Severity(severity).String(), Count: count})
		}
	}
	next := html.Path(out.Repository, "@"+out.Digest)
	if n == reportRows {
		next += "?from=" + strconv.Itoa(from+n)
	}
	out.Findings = rowsOf(a.Findings, from, n, next, func(f report.Finding) html.Vulnerability {
		return html.Vulnerability{
			ID: f.ID, Severity: f.Severity.String(), Package: f.Package, Version: f.Version, Fixed: f.Fixed, Title: f.Title,
		}
	})
	out.Packages = rowsOf(a.Packages, from, n, next, func(p report.Package) html.Package { return html.Package(p) })
	if p := a.Provenance; p != nil {
		out.Build = slices.DeleteFunc([]html.Fact{
			{Name: "Source", Value: p.Source}, {Name: "Commit", Value: p.Commit}, {Name: "Builder", Value: p.Builder},
		}, func(f html.Fact) bool { return f.Value == "" })
	}
	return out
}

// rowsOf converts at most n entries, beginning at a position. next is the address of the entries that follow.
func rowsOf[In, Out any](all []In, from, n int, next string, convert func(In) Out) html.Rows[Out] {
	out := html.Rows[Out]{Total: len(all)}
	rest := all[min(from, len(all)):]
	if len(rest) > n {
		rest, out.Next = rest[:n], next
	}
	for _, entry := range rest {
		out.Rows = append(out.Rows, convert(entry))
	}
	return out
}

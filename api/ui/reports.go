package ui

import (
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

// listedScan returns what a list of tags shows about the scan of an image. It uses only reports that are cached.
func (im imageViews) listedScan(repo fsm.Repo, d digest.Digest) *html.Reports {
	return reportsOf(repo, report.Worst(im.reports.Cached(repo, d)), 0)
}

// imageReports returns the newest documents of an image, or of one platform of an index.
func (im imageViews) imageReports(ctx context.Context, repo fsm.Repo, d digest.Digest, platform string) *html.Reports {
	summary := report.ForPlatform(im.reports.Summarize(ctx, repo, d), platform)
	return reportsOf(repo, summary, imageFindings)
}

// reportsOf converts a summary for a page that shows up to maxFindings findings of the scan.
func reportsOf(repo fsm.Repo, summary report.Summary, maxFindings int) *html.Reports {
	return &html.Reports{
		Scan:       documentOf(repo, summary.Scan, 0, maxFindings),
		SBOM:       documentOf(repo, summary.SBOM, 0, 0),
		Provenance: documentOf(repo, summary.Provenance, 0, 0),
		Pending:    summary.Pending,
		Invalid:    summary.Invalid.String(),
	}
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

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

const (
	// reportRows is the number of findings or packages per page when a visitor views a scan report or an SBOM.
	reportRows = 500
	// imageFindings is how many findings of a scan report are previewed on the image's page.
	imageFindings = 15
)

// listedScan returns the scan summary to show next to an image in a tag list. It uses only cached reports.
func (im imageViews) listedScan(repo fsm.Repo, d digest.Digest) *html.Reports {
	return reportsOf(repo, report.Worst(im.reports.Cached(repo, d)), 0)
}

// imageReports returns the newest scan report, SBOM and provenance of an image, or of one platform of an index.
func (im imageViews) imageReports(ctx context.Context, repo fsm.Repo, d digest.Digest, platform string) *html.Reports {
	summary := report.ForPlatform(im.reports.Summarize(ctx, repo, d), platform)
	return reportsOf(repo, summary, imageFindings)
}

// reportsOf converts a summary of an image's reports for display. The result includes up to maxFindings scan findings.
func reportsOf(repo fsm.Repo, summary report.Summary, maxFindings int) *html.Reports {
	return &html.Reports{
		Scan:       documentOf(repo, summary.Scan, 0, maxFindings),
		SBOM:       documentOf(repo, summary.SBOM, 0, 0),
		Provenance: documentOf(repo, summary.Provenance, 0, 0),
		Pending:    summary.Pending,
		Invalid:    summary.Invalid.String(),
	}
}

// documentOf converts a report for display, with up to limit findings and packages starting at the index from. It
// returns nil if attached is nil.
func documentOf(repo fsm.Repo, attached *report.Attached, from, limit int) *html.Document {
	if attached == nil {
		return nil
	}

	doc := &html.Document{
		Repository: string(repo),
		Digest:     attached.Manifest.String(),
		Format:     attached.Format,
		Tool:       attached.Tool,
		Pushed:     attached.Pushed,
		By:         attached.By,
		Scanned:    attached.Scanned,
		Chart:      (*html.Chart)(attached.Chart),
	}

	for severity, count := range slices.Backward(attached.Counts[:]) {
		if count > 0 {
			doc.Counts = append(doc.Counts, html.SeverityCount{Severity: report.Severity(severity).String(), Count: count})
		}
	}

	// A short preview links to the start of the report, while a full page links to the following page.
	next := html.Path(doc.Repository, "@"+doc.Digest)
	if limit == reportRows {
		next += "?from=" + strconv.Itoa(from+limit)
	}
	doc.Findings = rowsOf(attached.Findings, from, limit, next, vulnerabilityOf)
	doc.Packages = rowsOf(attached.Packages, from, limit, next, packageOf)

	if provenance := attached.Provenance; provenance != nil {
		facts := []html.Fact{
			{Name: "Source", Value: provenance.Source},
			{Name: "Commit", Value: provenance.Commit},
			{Name: "Builder", Value: provenance.Builder},
		}
		doc.Build = slices.DeleteFunc(facts, func(fact html.Fact) bool { return fact.Value == "" })
	}
	return doc
}

func vulnerabilityOf(finding report.Finding) html.Vulnerability {
	return html.Vulnerability{
		ID:       finding.ID,
		Severity: finding.Severity.String(),
		Package:  finding.Package,
		Version:  finding.Version,
		Fixed:    finding.Fixed,
		Title:    finding.Title,
	}
}

func packageOf(pkg report.Package) html.Package {
	return html.Package(pkg)
}

// rowsOf converts up to limit entries, starting at the index from. If more entries follow, the result links to nextURL.
func rowsOf[In, Out any](all []In, from, limit int, nextURL string, convert func(In) Out) html.Rows[Out] {
	page := html.Rows[Out]{Total: len(all)}

	entries := all[min(from, len(all)):]
	if len(entries) > limit {
		entries = entries[:limit]
		page.Next = nextURL
	}

	for _, entry := range entries {
		page.Rows = append(page.Rows, convert(entry))
	}
	return page
}

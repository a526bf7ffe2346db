package ui

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strconv"

	"github.com/opencontainers/go-digest"

	"pier/api/admin"
	"pier/api/ui/html"
	"pier/images"
	"pier/images/inspect"
	"pier/images/report"
	"pier/internal/oci"
)

const (
	// reportRows is the number of findings or packages per page when a visitor views a scan report or an SBOM.
	reportRows = 500
	// imageFindings is how many findings are previewed on the image's page.
	imageFindings = 15
	// imageAttachments is how many attachments the image's page lists.
	imageAttachments = 30
)

// listedScan returns the scan summary to show next to an image in a tag list. It uses only cached reports.
func (im imageViews) listedScan(ctx context.Context, repo oci.Repo, d digest.Digest) *html.Reports {
	summary, done := im.Reports.Cached(ctx, report.Selection{Repo: repo, Image: d})
	defer done()

	return reportsOf(repo, summary)
}

// attachmentRows lists the attachments of an image, without those of other platforms than the selected one, if any.
func attachmentRows(described images.Description) (rows []html.Attachment, more bool) {
	platform := described.Platform.Digest
	for _, a := range described.Attachments {
		if platform != "" && a.Platform != "" && !a.AppliesTo(platform) {
			continue
		}
		if len(rows) == imageAttachments {
			return rows, true
		}

		rows = append(rows, html.Attachment{Kind: a.Kind, Type: a.Type, Digest: a.ShownDigest().String()})
	}
	return rows, described.MoreAttachments
}

// imageReports returns the findings and the documents of an image, or of one platform of an index. It previews the
// findings, unless the query's parameter "from" asks for a full page of them.
func (im imageViews) imageReports(
	ctx context.Context, query url.Values, repo oci.Repo, d digest.Digest, platform inspect.PlatformImage,
) *html.Reports {
	summary, done := im.Reports.Summarize(ctx,
		report.Selection{Repo: repo, Image: d, Platform: platform.Digest, Packages: true})
	defer done()

	view := reportsOf(repo, summary)

	from, limit := 0, imageFindings
	next := url.Values{"from": {"0"}, "platform": {platform.Name}}
	if position, err := strconv.ParseUint(query.Get("from"), 10, 24); err == nil {
		from, limit = int(position), reportRows
		next.Set("from", strconv.Itoa(from+limit))
	}

	view.Findings = rowsOf(summary.Findings, from, limit, "?"+next.Encode(), vulnerabilityOf)
	view.Dismissed = rowsOf(summary.Dismissed, from, limit, "?"+next.Encode(), vulnerabilityOf)
	view.Provenance = documentOf(repo, summary.Newest(report.KindProvenance), 0, 0)

	hasSBOM := summary.Newest(report.KindSBOM) != nil
	for _, attached := range summary.Documents {
		document := *documentOf(repo, attached, 0, 0)
		isScan := attached.Kind == report.KindScan
		standsInForSBOM := isScan && !hasSBOM && len(attached.Packages) > 0

		if isScan || attached.Kind == report.KindVEX {
			view.Sources = append(view.Sources, document)
		}
		if attached.Kind == report.KindSBOM || standsInForSBOM {
			view.SBOMs = append(view.SBOMs, document)
		}
		if attached.Kind == report.KindAnalysis {
			view.Checks = append(view.Checks, document)
		}
	}
	return view
}

// reportsOf converts the counts of a summary for display, together with what they don't cover.
func reportsOf(repo oci.Repo, summary report.Summary) *html.Reports {
	view := &html.Reports{
		Repository: string(repo),
		Weaknesses: textsOf(summary.Weaknesses),
		Ignored:    summary.Ignored,
		Pending:    summary.IsPending(),
		Unreadable: len(summary.Unreadable),
		Omitted:    summary.OmittedCount(),
		Dismissed:  html.Rows[html.Vulnerability]{Total: len(summary.Dismissed)},

		UnreadableSBOMs: len(summary.UnreadableSBOMs),
	}
	if len(summary.Unreadable) > 0 {
		view.Invalid = summary.Unreadable[0].String()
	}
	if failure := summary.Failure; failure != nil {
		view.Failure = &html.FailedScan{Tool: failure.Tool, Reason: failure.Reason, Pushed: failure.Created, By: failure.By}
	}

	newest := summary.Newest(report.KindScan)
	view.Partial = newest != nil && !summary.Scanned
	if len(summary.Findings) > 0 || summary.IsClean() {
		view.Scan = originOf(repo, cmp.Or(newest, summary.Newest(report.KindVEX)))
		view.Scan.Counts = severityCountsOf(summary.Counts)
	}
	return view
}

func textsOf(caveats []report.Caveat) []string {
	var texts []string
	for _, caveat := range caveats {
		texts = append(texts, string(caveat))
	}
	return texts
}

// severityCountsOf lists the severities that have findings, the most severe first.
func severityCountsOf(counts report.Counts) []html.SeverityCount {
	var list []html.SeverityCount
	for severity, count := range slices.Backward(counts[:]) {
		if count > 0 {
			list = append(list, html.SeverityCount{Severity: report.Severity(severity).String(), Count: count})
		}
	}
	return list
}

// originOf returns a document that says only where it comes from.
func originOf(repo oci.Repo, attached *report.Attached) *html.Document {
	document := &html.Document{
		Repository: string(repo),
		Digest:     attached.ShownManifest().String(),
		Format:     attached.Format,
		Tool:       attached.Tool,
		Pushed:     attached.Created,
		By:         attached.By,
		Scanned:    attached.Scanned,
	}

	// An SBOM is often named after the digest of its subject.
	if !attached.Withheld {
		document.Name = attached.Name
	}
	return document
}

// documentOf converts a report for display, with up to limit findings and packages starting at the index from. It
// returns nil if attached is nil.
func documentOf(repo oci.Repo, attached *report.Attached, from, limit int) *html.Document {
	if attached == nil {
		return nil
	}

	doc := originOf(repo, attached)
	if chart := attached.Chart; chart != nil {
		doc.Chart = &html.Chart{
			Description: chart.Description,
			AppVersion:  chart.AppVersion,
			Readme:      chart.Readme,
			Values:      chart.Values,
		}
	}
	doc.Counts = severityCountsOf(attached.Counts)

	summary := attached.Summary()
	next := html.Path(doc.Repository, "@"+doc.Digest) + "?from=" + strconv.Itoa(from+limit)
	doc.Findings = rowsOf(summary.Findings, from, limit, next, vulnerabilityOf)
	doc.Dismissed = rowsOf(summary.Dismissed, from, limit, next, vulnerabilityOf)
	doc.Statements = rowsOf(attached.Statements, from, limit, next, statementOf)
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

func vulnerabilityOf(finding report.Result) html.Vulnerability {
	row := html.Vulnerability{
		ID:       finding.ID,
		Severity: finding.Severity.String(),
		Package:  finding.Package,
		Version:  finding.Version,
		Fixed:    finding.Fixed,
		Title:    finding.Title,
		Aliases:  finding.Names()[1:],
		URL:      finding.URL,
		Location: finding.Location,
	}

	if document := finding.DismissedIn; document != nil {
		row.Dismissal = admin.DescribeDismissal(finding.Dismissal, document.ShownManifest(), document.By)
	}
	return row
}

func statementOf(s report.Statement) html.Statement {
	return html.Statement{ID: s.ID, Status: string(s.Status), Author: s.Author, Reason: s.Reason}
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

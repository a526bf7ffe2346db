package html

import (
	"time"

	"pier/api/client"
)

// Document is the parsed content of a scan report, an SBOM, a provenance attestation or a Helm chart.
type Document struct {
	// Repository and Digest identify the manifest that contains the document.
	Repository, Digest string
	Format, Tool, Name string
	// Pushed is when the document was written, and By is the user who pushed it.
	Pushed time.Time
	By     string

	// Scanned reports whether the document holds the result of a vulnerability scan, even one without findings.
	Scanned bool
	// Counts gives the number of findings per severity, most severe first. It omits severities without findings.
	Counts              []SeverityCount
	Findings, Dismissed Rows[Vulnerability]
	Statements          Rows[Statement]
	Packages            Rows[Package]

	// Build lists the source, commit and builder that a provenance attestation names.
	Build []Fact
	Chart *Chart
}

// Rows is one page of a list that has Total entries. Next is the URL that shows more entries, or empty if none follow.
type Rows[T any] struct {
	Rows  []T
	Total int
	Next  string
}

// SeverityCount is the number of scan findings that have one severity: critical, high, medium, low or unknown.
type SeverityCount struct {
	Severity string
	Count    int
}

// Vulnerability is one finding in a scan report. Fixed names the package versions that fix it.
type Vulnerability struct {
	ID, Severity, Package, Version, Fixed, Title string
	Aliases                                      []string
	// URL is the address of the advisory, and Location is the file that contains the package. Both may be empty.
	URL, Location string
	Dismissal     *client.Dismissal
	// DismissIn is the repository in which the visitor may dismiss the finding, if any.
	DismissIn string
}

// Statement is the verdict of a VEX document on one vulnerability.
type Statement struct{ ID, Status, Author, Reason string }

// FailedScan describes a scan that didn't finish.
type FailedScan struct {
	Tool, Reason string
	Pushed       time.Time
	By           string
}

// Package is a software package that an image contains, as listed in its SBOM or scan report.
type Package struct{ Name, Version, License string }

// Chart describes a Helm chart.
type Chart struct{ Description, AppVersion, Readme, Values string }

// Reports is what the attached documents say about an image. The template "scan-gaps" shows what the counts omit.
type Reports struct {
	Repository string
	// Scan has the counts of all scans together, and the origin of the newest. It is nil unless the image has findings or
	// is known to have none.
	Scan *Document
	// Partial reports that the image has a scan report, but that not every platform was scanned successfully.
	Partial bool
	// Weaknesses says why the successful scans prove too little, for example because they are out of date.
	Weaknesses []string
	// Ignored counts the VEX statements that name a finding, but don't apply.
	Ignored int
	// Failure is set if the latest attempt of a scanner has failed.
	Failure *FailedScan

	// Pending reports that an attached document hasn't been read yet.
	Pending bool
	// Unreadable counts the reports that can't be read, and Invalid is the digest of one of them.
	Unreadable int
	Invalid    string
	// UnreadableSBOMs counts the further attachments that can't be read, but can hold only packages.
	UnreadableSBOMs int
	// Omitted counts the reports that were left out because of a limit.
	Omitted int

	// The remaining fields are for the image's page. In a list, only Dismissed.Total is set.
	Findings, Dismissed Rows[Vulnerability]
	// Sources lists the scans and VEX documents behind the findings, and Checks lists the output of linters.
	Sources, Checks, SBOMs []Document
	Provenance             *Document
}

// Artifact is the content of a manifest that isn't a container image.
type Artifact struct {
	Documents []Document
	// Pending reports that one of the artifact's documents hasn't been read yet.
	Pending bool
	// Failure is the error message if a document can't be read.
	Failure string

	Files []File
	// MoreFiles reports that the artifact may have more files than the page lists.
	MoreFiles   bool
	Annotations []Fact
}

// File is a layer of an artifact, presented as a downloadable file. Address is its download URL.
type File struct {
	Name, Type, Address string
	Bytes               int64
	// Platform is set if an index lists the file's manifest for a platform.
	Platform string
}

// Find is the page that searches scan reports and SBOMs, like `pier scan find`.
type Find struct {
	client.Found
	Text, Severity string
	Fixable, InUse bool
	// SeesInUse reports that the visitor may search the images in use.
	SeesInUse bool
	// Next is the URL at which the search continues, with the cursor from Found. It is empty on the last page.
	Next string
}

// HasQuery reports whether the visitor has said what to search for.
func (f Find) HasQuery() bool { return f.Text != "" || f.Severity != "" || f.Fixable }

// Severities returns the choices for the lowest severity.
func (Find) Severities() []string { return []string{"critical", "high", "medium", "low", "unknown"} }

func (Find) page() string { return "find" }

package html

import (
	"time"

	"pier/api/client"
)

// Document is the parsed content of a scan report, an SBOM, a provenance attestation or a Helm chart.
type Document struct {
	// Repository and Digest identify the manifest that contains the document.
	Repository, Digest string
	Format, Tool       string
	// Pushed is when the manifest was pushed, and By is the user who pushed it.
	Pushed time.Time
	By     string

	// Scanned reports whether the document holds the result of a vulnerability scan, even one without findings.
	Scanned bool
	// Counts gives the number of findings per severity, most severe first. It omits severities without findings.
	Counts   []SeverityCount
	Findings Rows[Vulnerability]
	Packages Rows[Package]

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
type Vulnerability struct{ ID, Severity, Package, Version, Fixed, Title string }

// Package is a software package that an image contains, as listed in its SBOM or scan report.
type Package struct{ Name, Version, License string }

// Chart describes a Helm chart.
type Chart struct{ Description, AppVersion, Readme, Values string }

// Reports holds the newest scan report, SBOM and provenance attestation attached to an image. Any of them may be nil.
type Reports struct {
	Scan, SBOM, Provenance *Document
	// Pending reports that an attached document hasn't been read yet.
	Pending bool
	// Invalid is the digest of an attachment that can't be read, if there is one.
	Invalid string
}

// Artifact is the content of a manifest that isn't a container image.
type Artifact struct {
	Documents []Document
	// Pending reports that one of the artifact's documents hasn't been read yet.
	Pending bool
	// Failure is the error message if a document can't be read.
	Failure string

	Files       []File
	Annotations []Fact
}

// File is a layer of an artifact, presented as a downloadable file. Address is its download URL.
type File struct {
	Name, Type, Address string
	Bytes               int64
}

// Find is the page that searches scan reports and SBOMs, like `pier find`.
type Find struct {
	client.Searched
	Text    string
	Matches []client.Match
	// Next is the URL at which the search continues. It is empty on the last page.
	Next string
}

func (Find) page() string { return "find" }

package html

import (
	"time"

	"pier/api/client"
)

// Document is a scan report, an SBOM, provenance or a Helm chart. Digest is the manifest that has it. Pushed and By say
// when that manifest was pushed, and by which user.
type Document struct {
	Repository, Digest string
	Format, Tool       string
	Pushed             time.Time
	By                 string

	Scanned  bool
	Counts   []SeverityCount // the worst first, without zeros
	Findings Rows[Vulnerability]
	Packages Rows[Package]
	// Build has the builder, the source and the commit of provenance.
	Build []Fact
	Chart *Chart
}

// Rows is a part of a list with Total entries. Next is the address of the part that follows, or empty.
type Rows[T any] struct {
	Rows  []T
	Total int
	Next  string
}

// SeverityCount is the number of findings of a severity: critical, high, medium, low or unknown.
type SeverityCount struct {
	Severity string
	Count    int
}

// Vulnerability is a finding of a scan.
type Vulnerability struct{ ID, Severity, Package, Version, Fixed, Title string }

// Package is a piece of software in an image.
type Package struct{ Name, Version, License string }

// Chart describes a Helm chart.
type Chart struct{ Description, AppVersion, Readme, Values string }

// Reports has the newest documents that are attached to an image. Each may be nil.
type Reports struct {
	Scan, SBOM, Provenance *Document
	// Pending says that a document isn't read yet. Invalid is the digest of an attachment that can't be read.
	Pending bool
	Invalid string
}

// Artifact is the content of a manifest that isn't an image.
type Artifact struct {
	Documents   []Document
	Pending     bool   // a document isn't read yet
	Failure     string // why a document can't be read
	Files       []File
	Annotations []Fact
}

// File is a layer of an artifact. Address is where it can be downloaded.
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

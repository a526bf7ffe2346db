package report

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// MaxSize is the maximum size of a document in bytes. For a Helm chart, it also limits the uncompressed size.
	MaxSize = 32 << 20
	// maxEntries limits the total number of packages, findings, statements and products in a Report.
	maxEntries = 100_000
	// maxOtherIDs limits the total number of aliases and CVEs of its findings and statements.
	maxOtherIDs = 400_000
	// maxText is the length in bytes at which names, versions and titles are truncated.
	maxText = 200
)

var (
	// ErrFormat is returned for a document in a format that this package doesn't support.
	ErrFormat = errors.New("unknown format")
	// ErrInvalid is returned for a document that is malformed or too large.
	ErrInvalid = errors.New("invalid document")

	errTooLarge  = fmt.Errorf("%w: larger than the limit of %d MiB", ErrInvalid, MaxSize>>20)
	errTooMany   = fmt.Errorf("%w: too many packages, findings or other entries", ErrInvalid)
	errElements  = fmt.Errorf("%w in its lists", errTooMany)
	errLongKeys  = fmt.Errorf("%w: the names of its fields are too long", ErrInvalid)
	errNoID      = fmt.Errorf("%w: a vulnerability has no ID", ErrInvalid)
	errFieldType = fmt.Errorf("%w: a field has the wrong type", ErrInvalid)
)

// Report holds the parts of a document that Pier displays. Its findings, packages and statements are its entries, and
// the rest is its header. Headers are cached and shared, so callers must not modify a Report.
type Report struct {
	Format string // CycloneDX, SPDX, SARIF, Grype JSON, Trivy JSON, OpenVEX, SLSA or Helm
	Kind   Kind
	Tool   string // the name and version of the tool that produced the document, if known
	// ToolName is the name of the tool in lower case and without a version. It is the same in all formats.
	ToolName string
	// Name tells apart documents of the same tool and kind: it is the name of an SBOM, the ID of a VEX document, or the
	// category of a SARIF run. It is empty for other scans, whose target is spelled differently from run to run.
	Name string
	// Scanned reports whether the document comes from a successful vulnerability scan. If not, an empty Findings
	// doesn't mean that the image is clean.
	Scanned bool
	// Failed reports that the document records a run that didn't finish, so that its findings may be incomplete.
	Failed bool
	// OfSource reports that the scanner has read a directory or a Git repository, which proves nothing about an image.
	OfSource bool
	// Limitation is EndOfLife or NoPackages if the scanner couldn't assess what it has read.
	Limitation Caveat
	// Timestamp is when the document says that it was written, or zero.
	Timestamp time.Time
	// Findings is sorted by severity, the most severe first. It includes dismissed findings, but Counts doesn't.
	Findings   []Finding
	Counts     Counts
	Packages   []Package   // sorted by name
	Statements []Statement // set for KindVEX, in the order of the document
	Provenance *Provenance
	Chart      *Chart

	claims []claim // what the document and its wrappers say about its image

	// These fields are set only in the reports of a Reader, which load their entries on demand.
	source   source
	contents contents
}

// Kind says what a document is for, whatever its format.
type Kind string

// These are the kinds of documents.
const (
	KindScan       Kind = "scan"     // a vulnerability scan, which may also list packages
	KindAnalysis   Kind = "analysis" // the output of another check, such as a linter; its findings aren't vulnerabilities
	KindSBOM       Kind = "sbom"
	KindVEX        Kind = "vex"
	KindProvenance Kind = "provenance"
	KindChart      Kind = "chart"
)

// Package is a piece of software in an image.
type Package struct{ Name, Version, License string }

// Finding is a vulnerability in one package. As in the scanners' own reports, a package that is installed in several
// places has a Finding for each place.
type Finding struct {
	ID       string
	Severity Severity
	Package  string
	Version  string
	Fixed    string // the versions that fix the vulnerability, or empty if no fix is known
	Title    string

	Aliases   []string   // other IDs of the same vulnerability, such as the CVE behind a GHSA
	CVEs      []string   // set if the finding is an advisory, which can cover several vulnerabilities
	Program   string     // the package URL of the Go program that contains the package, if known
	URL       string     // the http or https address of the advisory, if known
	PURL      string     // the package URL, if known
	Location  string     // the file in which the tool found it, if known
	Dismissal *Dismissal // nil unless the finding was dismissed
}

// Dismissal says who decided that a finding doesn't count, and why. All fields but Status may be empty.
type Dismissal struct {
	Status Status
	Author string // as claimed by the document
	Reason string
	Time   time.Time
}

// Status is a verdict on whether a vulnerability affects a product.
type Status string

// These are the statuses of OpenVEX, to which those of other formats are converted, and two of Pier's own.
const (
	StatusNotAffected        Status = "not_affected"
	StatusFixed              Status = "fixed"
	StatusAffected           Status = "affected"
	StatusUnderInvestigation Status = "under_investigation"
	StatusIgnored            Status = "ignored" // suppressed by a rule in the scanner's configuration
	StatusAllowlisted        Status = "allowlisted"
)

// Dismisses reports whether a finding with this status no longer counts.
func (s Status) Dismisses() bool {
	return s == StatusNotAffected || s == StatusFixed || s == StatusIgnored || s == StatusAllowlisted
}

// Statement is the verdict of a VEX document on one vulnerability.
type Statement struct {
	ID      string
	Aliases []string
	Status  Status
	Author  string // as claimed by the document
	Reason  string
	Time    time.Time // zero if the document has no valid time
	// Products is empty if the statement names none, and so applies to whatever the document is attached to.
	Products []Product
}

// Product is the image or package that a Statement is about.
type Product struct {
	Component
	// Subcomponents, if there are any, limits the statement to these packages of the product.
	Subcomponents []Component
}

// Component identifies an image or a package in a VEX document.
type Component struct {
	// ID is a package URL if the document gives one. Otherwise it is an image reference, a digest, or a bom-ref.
	ID string
	// Name and Version are set if a CycloneDX document gives them. Version limits the statement to that version.
	Name, Version string
}

// Severity says how bad a finding is. A higher value is worse.
type Severity int64

// These are the severities. Low includes what scanners call negligible or informational.
const (
	Unknown Severity = iota
	Low
	Medium
	High
	Critical
)

var severityNames = []string{"unknown", "low", "medium", "high", "critical"}

// String returns the name of the severity in lower case.
func (s Severity) String() string { return severityNames[s] }

// parseSeverity converts a scanner's name for a severity. It returns Unknown for names that it doesn't recognize.
func parseSeverity(name string) Severity {
	name = strings.ToLower(name)
	if name == "negligible" || name == "info" || name == "none" {
		return Low
	}

	if i := slices.Index(severityNames, name); i >= 0 {
		return Severity(i)
	}
	return Unknown
}

// Counts holds the number of findings, indexed by Severity.
type Counts [Critical + 1]int

// Compare returns a positive number if c is worse than other. The highest severity with different counts decides.
func (c Counts) Compare(other Counts) int {
	slices.Reverse(c[:])
	slices.Reverse(other[:])
	return slices.Compare(c[:], other[:])
}

// entries returns the number that maxEntries limits.
func (r *Report) entries() int {
	count := len(r.Packages) + len(r.Findings) + len(r.Statements)
	for _, s := range r.Statements {
		count += len(s.Products)
		for _, product := range s.Products {
			count += len(product.Subcomponents)
		}
	}
	return count
}

// otherIDs returns the number that maxOtherIDs limits.
func (r *Report) otherIDs() int {
	count := 0
	for _, f := range r.Findings {
		count += len(f.Aliases) + len(f.CVEs)
	}
	for _, s := range r.Statements {
		count += len(s.Aliases)
	}
	return count
}

// HasStatements reports whether the document has VEX statements, even if only its header has been read.
func (r *Report) HasStatements() bool { return r.contents.statements > 0 || len(r.Statements) > 0 }

// mayReopen reports whether the document has a VEX statement that keeps a finding open.
func (r *Report) mayReopen() bool {
	keepsOpen := func(s Statement) bool { return !s.Status.Dismisses() }
	return r.contents.reopens || slices.ContainsFunc(r.Statements, keepsOpen)
}

// finish sorts and counts the entries. It removes duplicate packages, which SBOMs list once for each location.
func (r *Report) finish() error {
	if r.entries() > maxEntries || r.otherIDs() > maxOtherIDs {
		return errTooMany
	}

	r.Scanned = r.Kind == KindScan && !r.Failed

	r.Packages = slices.DeleteFunc(r.Packages, func(p Package) bool { return p.Name == "" })
	slices.SortFunc(r.Packages, func(a, b Package) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Version, b.Version), cmp.Compare(a.License, b.License))
	})

	slices.SortStableFunc(r.Findings, func(a, b Finding) int {
		return cmp.Or(
			cmp.Compare(b.Severity, a.Severity),
			cmp.Compare(a.Package, b.Package),
			cmp.Compare(a.ID, b.ID),
			cmp.Compare(a.Version, b.Version),
		)
	})

	r.Packages = slices.Compact(r.Packages)
	if len(r.Packages) == 0 {
		r.Packages = nil // This frees the packages without a name.
	}

	for i, f := range r.Findings {
		r.Findings[i].separateCVEs()
		if f.Dismissal == nil {
			r.Counts[f.Severity]++
		}
	}
	return nil
}

// shortLine truncates text to about maxText bytes and collapses its white space. It returns a copy, so that a
// report doesn't keep the longer original in memory.
func shortLine(text string) string {
	if len(text) > maxText {
		text = strings.ToValidUTF8(text[:maxText], "") + "…"
	}
	return strings.Clone(strings.Join(strings.Fields(text), " "))
}

// HasSameFindings reports whether two scans have come to the same conclusions.
func (r *Report) HasSameFindings(other *Report) bool {
	return r.Limitation == other.Limitation && slices.EqualFunc(r.Findings, other.Findings, isSameFinding)
}

func isSameFinding(a, b Finding) bool {
	isSamePackage := a.Package == b.Package && a.Version == b.Version && a.Program == b.Program
	isSameVerdict := a.Severity == b.Severity && a.Fixed == b.Fixed && (a.Dismissal == nil) == (b.Dismissal == nil)
	return a.ID == b.ID && isSamePackage && isSameVerdict
}

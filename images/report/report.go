package report

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

const (
	// MaxSize is the maximum size of a document in bytes. For a Helm chart, it also limits the uncompressed size.
	MaxSize = 32 << 20
	// maxEntries limits the total number of packages and findings in a Report.
	maxEntries = 100_000
	// maxText is the length in bytes at which names, versions and titles are truncated.
	maxText = 200
)

var (
	// ErrFormat is returned for a document in a format that this package doesn't support.
	ErrFormat = errors.New("unknown format")
	// ErrInvalid is returned for a document that is malformed or too large.
	ErrInvalid = errors.New("invalid document")

	errTooLarge = fmt.Errorf("%w: larger than the limit of %d MiB", ErrInvalid, MaxSize>>20)
	errTooMany  = fmt.Errorf("%w: too many packages, findings or other entries", ErrInvalid)
)

// Report holds the parts of a document that Pier displays. Reports are cached and shared, so callers must not modify
// them.
type Report struct {
	Format string // CycloneDX, SPDX, SARIF, SLSA or Helm
	Tool   string // the tool that produced the document, if known
	// Scanned reports whether the document comes from a vulnerability scan. If not, an empty Findings doesn't mean that
	// the image is clean.
	Scanned    bool
	Findings   []Finding // sorted by severity, the most severe first
	Counts     Counts
	Packages   []Package // sorted by name
	Provenance *Provenance
	Chart      *Chart
}

// Package is a piece of software in an image.
type Package struct{ Name, Version, License string }

// Finding is a vulnerability in one package.
type Finding struct {
	ID       string
	Severity Severity
	Package  string
	Version  string
	Fixed    string // the versions that fix the vulnerability, or empty if no fix is known
	Title    string
}

// Severity says how bad a finding is. A higher value is worse.
type Severity int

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

// finish sorts and counts the entries. It removes duplicates: scanners list a package once for each of its locations.
func (r *Report) finish() error {
	if len(r.Packages)+len(r.Findings) > maxEntries {
		return errTooMany
	}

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

	// Copy the slices to drop their spare capacity, which the cache would hold on to without accounting for it.
	r.Packages = append([]Package(nil), slices.Compact(r.Packages)...)
	r.Findings = append([]Finding(nil), slices.Compact(r.Findings)...)

	for _, f := range r.Findings {
		r.Counts[f.Severity]++
	}
	return nil
}

// Search returns the findings whose ID equals text, and the packages whose name contains text, ignoring case. A package
// is returned as a Finding without an ID. If the report has no package list, the packages of its findings are searched.
func (r *Report) Search(text string) []Finding {
	text = strings.ToLower(text)
	matches := func(name string) bool { return strings.Contains(strings.ToLower(name), text) }

	var found []Finding
	for _, finding := range r.Findings {
		switch {
		case strings.EqualFold(finding.ID, text):
			found = append(found, finding)
		case len(r.Packages) == 0 && matches(finding.Package):
			found = append(found, Finding{Package: finding.Package, Version: finding.Version})
		}
	}

	for _, pkg := range r.Packages {
		if matches(pkg.Name) {
			found = append(found, Finding{Package: pkg.Name, Version: pkg.Version})
		}
	}
	return found
}

// shortLine truncates text to about maxText bytes and collapses its white space. It returns a copy, so that a cached
// report doesn't keep the longer original in memory.
func shortLine(text string) string {
	if len(text) > maxText {
		text = strings.ToValidUTF8(text[:maxText], "") + "…"
	}
	return strings.Clone(strings.Join(strings.Fields(text), " "))
}

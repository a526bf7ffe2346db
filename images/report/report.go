package report

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
)

const (
	// MaxSize is the size of the largest document that is read, in bytes. A chart may have this size after unpacking.
	MaxSize = 32 << 20
	// maxEntries is how many packages and findings a Report may have together.
	maxEntries = 100_000
	// maxText is the length of the longest name, version or title, in bytes. Longer ones are cut.
	maxText = 200
)

var (
	// ErrFormat says that a document has none of the formats that this package reads.
	ErrFormat = errors.New("unknown format")
	// ErrInvalid says that a document is malformed or too large.
	ErrInvalid = errors.New("invalid document")

	errTooLarge = fmt.Errorf("%w: it has more than %d MiB", ErrInvalid, MaxSize>>20)
	errTooMany  = fmt.Errorf("%w: it has too many entries", ErrInvalid)
)

// Report is what Pier shows of a document. Reports are shared, so callers must not change them.
type Report struct {
	Format string // CycloneDX, SPDX, SARIF, SLSA or Helm
	Tool   string // the program that wrote the document, if it says so
	// Scanned says that the document is the result of a scan. Otherwise the lack of findings means nothing.
	Scanned    bool
	Findings   []Finding // the worst first
	Counts     Counts
	Packages   []Package // by name
	Provenance *Provenance
	Chart      *Chart
}

// Package is a piece of software in an image.
type Package struct{ Name, Version, License string }

// Finding is a vulnerability of one package. Fixed has the versions that fix it, or is empty.
type Finding struct {
	ID                      string
	Severity                Severity
	Package, Version, Fixed string
	Title                   string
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

func (s Severity) String() string { return severityNames[s] }

func parseSeverity(name string) Severity {
	switch name = strings.ToLower(name); name {
	case "negligible", "info", "none":
		return Low
	}
	return Severity(max(slices.Index(severityNames, name), 0))
}

// Counts has the number of findings of each Severity.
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
			cmp.Compare(b.Severity, a.Severity), cmp.Compare(a.Package, b.Package), cmp.Compare(a.ID, b.ID),
			cmp.Compare(a.Version, b.Version),
		)
	})
	// The copies have no spare capacity, which the cache would keep without counting it.
	r.Packages = append([]Package(nil), slices.Compact(r.Packages)...)
	r.Findings = append([]Finding(nil), slices.Compact(r.Findings)...)
	for _, f := range r.Findings {
		r.Counts[f.Severity]++
	}
	return nil
}

// Search returns the findings with text as their ID, and the packages with text in their name. Case doesn't matter. A
// package is returned as a Finding without an ID. If the report lists no packages, those of its findings are searched.
func (r *Report) Search(text string) (found []Finding) {
	text = strings.ToLower(text)
	matches := func(name string) bool { return strings.Contains(strings.ToLower(name), text) }
	for _, f := range r.Findings {
		if strings.EqualFold(f.ID, text) {
			found = append(found, f)
		} else if len(r.Packages) == 0 && matches(f.Package) {
			found = append(found, Finding{Package: f.Package, Version: f.Version})
		}
	}
	for _, p := range r.Packages {
		if matches(p.Name) {
			found = append(found, Finding{Package: p.Name, Version: p.Version})
		}
	}
	return found
}

// shortLine returns a copy of a text from a document as one line of about maxText bytes at most.
func shortLine(text string) string {
	if len(text) > maxText {
		text = strings.ToValidUTF8(text[:maxText], "") + "…"
	}
	return strings.Clone(strings.Join(strings.Fields(text), " "))
}

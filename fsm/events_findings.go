package fsm

import (
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/internal/oci"
	"pier/internal/pattern"
)

// NewFindings describes what a scan report adds to the earlier reports of an image. The state can't read reports, so
// the node that receives one works this out, and the command that stores the report also records the event.
type NewFindings struct {
	// Image and Tag name an image that is or contains the scanned manifest. If there are several, it is one that has
	// a tag, or else one that is in use. Tag may be empty.
	Image digest.Digest
	Tag   oci.Tag
	// Tags lists tags of all those images, and Places the in-use lists that report them. MoreTags and MorePlaces are set
	// if a list is incomplete.
	Tags                 []oci.Tag
	Places               []string
	MoreTags, MorePlaces bool
	// Platform is empty unless an index names the platform of the scanned manifest.
	Platform string

	// Report is the manifest of the report, and Tool is the name of the scanner, if it is known.
	Report digest.Digest
	Tool   string
	// IsFirstScan reports that the image had no successful scan before. ImagePushed is in Unix milliseconds.
	IsFirstScan bool
	ImagePushed uint64

	// New counts the findings that are new, have become more severe or have got their first fix, and Total all findings
	// of the report. Fixable is the part of Total that has a fixed version. Dismissed findings never count.
	New, Total SeverityCounts
	Fixable    int
	// Worst holds a few of the findings in New, the most severe first.
	Worst []Finding
}

// TeamFindings replaces the findings of an event for a namespace whose own dismissals make a difference. Either of the
// two can be the zero NewFindings, which stands for no news.
type TeamFindings struct {
	Namespace pattern.Namespace
	Findings  NewFindings
}

// For returns the event as the owners of a namespace hear it, or as the administrators do if the namespace is empty. It
// reports false if the event is about findings, of which none is new to them.
func (e Event) For(namespace pattern.Namespace) (Event, bool) {
	// The innermost namespace comes last.
	for _, team := range e.teamFindings {
		if team.Namespace.Includes(namespace) {
			e.setFindings(&team.Findings)
		}
	}
	return e, e.Findings == nil || e.Findings.New.Sum() > 0
}

func (e *Event) setFindings(findings *NewFindings) {
	e.Findings = findings
	e.Tag = findings.Tag
	e.Digest = findings.Image
}

// SeverityCounts holds a number for each entry of Severities, in the same order.
type SeverityCounts [5]int

// Finding is a vulnerability in a package.
type Finding struct {
	ID       string
	Severity string
	// Previous is the severity that earlier reports gave to the finding. It is empty if the finding is new.
	Previous         string
	Package, Version string
	Fixed            string // empty if no fix is known
}

// IsNewlyFixable reports whether the only news about a finding is that it has got a fix.
func (f Finding) IsNewlyFixable() bool {
	isWorse := f.Previous == "" || slices.Index(Severities, f.Severity) < slices.Index(Severities, f.Previous)
	return !isWorse && f.Fixed != ""
}

// AtLeast returns a copy in which New and Worst have only the findings of the given severity or worse. It reports
// whether any are left. An empty severity keeps all findings.
func (f NewFindings) AtLeast(severity string) (NewFindings, bool) {
	if lowest := slices.Index(Severities, severity); lowest >= 0 {
		isLower := func(finding Finding) bool { return slices.Index(Severities, finding.Severity) > lowest }
		f.Worst = slices.DeleteFunc(slices.Clone(f.Worst), isLower)
		clear(f.New[lowest+1:])
	}
	return f, f.New != SeverityCounts{}
}

// ByName returns the counts that aren't zero, by the name of their severity.
func (c SeverityCounts) ByName() map[string]int {
	named := make(map[string]int)
	for i, count := range c {
		if count > 0 {
			named[Severities[i]] = count
		}
	}
	return named
}

// Sum adds up the counts of all severities.
func (c SeverityCounts) Sum() int {
	sum := 0
	for _, count := range c {
		sum += count
	}
	return sum
}

// Worst returns the name of the highest severity that has a count, or of the lowest severity if there is none.
func (c SeverityCounts) Worst() string {
	for i, count := range c {
		if count > 0 {
			return Severities[i]
		}
	}
	return Severities[len(Severities)-1]
}

// String lists the counts that aren't zero, as in "1 critical, 2 high".
func (c SeverityCounts) String() string {
	var parts []string
	for i, count := range c {
		if count > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", count, Severities[i]))
		}
	}
	return strings.Join(parts, ", ")
}

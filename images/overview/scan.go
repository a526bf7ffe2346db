package overview

import (
	"cmp"
	"context"
	"hash/maphash"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
	"pier/images/report"
	"pier/internal/model"
	"pier/internal/oci"
)

const (
	// maxIndexed limits the vulnerability IDs in the overview, which take four bytes each.
	maxIndexed = 8 << 20
	// maxNamed limits ScanState.Critical.
	maxNamed = 3
)

// ScanState condenses the reports of an image and all its platforms.
type ScanState struct {
	Counts report.Counts
	// Critical holds the IDs of up to three critical vulnerabilities. Callers must not modify it.
	Critical []string
	// Scanned reports whether a successful vulnerability scan covers every platform.
	Scanned bool
	// Reported is when the newest scan report was pushed, or zero if there is none.
	Reported time.Time
	// Unreadable reports that a document is invalid, exceeds a limit, or can't be read now.
	Unreadable bool
	// Failure says why the last scan failed. It is empty if that scan succeeded.
	Failure string
}

// countedScan is what the overview keeps of an image's reports. It is immutable, and its methods accept nil.
type countedScan struct {
	ScanState
	pending   bool      // A document was unavailable.
	byScanner time.Time // when `pier scan` last attached a report

	// open and dismissed hold the sorted keys of the IDs and aliases of the findings, unless notIndexed is set.
	open, dismissed []vulnerabilityKey
	notIndexed      bool
}

// vulnerabilityKey is a checksum of an ID. A collision is harmless, because lists show what the reports say.
type vulnerabilityKey uint32

func (o *Overview) keyOf(id string) vulnerabilityKey {
	return vulnerabilityKey(maphash.String(o.seed, strings.ToUpper(id)))
}

func (s *countedScan) isPending() bool { return s != nil && s.pending }

// indexed returns how many vulnerability IDs the scan holds.
func (s *countedScan) indexed() int {
	if s == nil {
		return 0
	}
	return len(s.open) + len(s.dismissed)
}

// within returns the scan, or a copy without vulnerability IDs if it has more than limit.
func (s *countedScan) within(limit int) *countedScan {
	if s.indexed() <= max(limit, 0) {
		return s
	}
	return &countedScan{ScanState: s.ScanState, pending: s.pending, byScanner: s.byScanner, notIndexed: true}
}

// readScan reads the reports of an image. It returns nil if nobody has tried to scan the image.
func (o *Overview) readScan(ctx context.Context, repo oci.Repo, d digest.Digest) *countedScan {
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()

	summary := report.Combine(o.reports.Summarize(ctx, repo, d))
	if !summary.MayHaveScan() {
		return nil
	}

	scans := summary.OfKind(report.KindScan)
	scan := &countedScan{
		ScanState: ScanState{Counts: summary.Counts, Scanned: summary.Scanned, Unreadable: !summary.IsComplete()},
		pending:   summary.IsPending(),
		byScanner: o.lastByScanner(repo, scans),
	}
	if len(scans) > 0 {
		scan.Reported = scans[0].Pushed
	}
	if failure := summary.Failure; failure != nil {
		scan.Failure = cmp.Or(failure.Reason, failure.Tool, "no reason given")
	}

	o.index(scan, slices.Concat(summary.Findings, summary.Dismissed))
	return scan
}

// lastByScanner returns when `pier scan` last pushed one of the scans, which are sorted newest first, or the zero time.
func (o *Overview) lastByScanner(repo oci.Repo, scans []*report.Attached) time.Time {
	for _, scan := range scans {
		annotations := o.inspector.Manifest(repo, scan.Manifest, inspect.MaxListed).Annotations
		if annotations[model.AnnotationScanRole] == model.ScanReport {
			return scan.Pushed
		}
	}
	return time.Time{}
}

// index adds the IDs and aliases of findings to a new scan.
func (o *Overview) index(scan *countedScan, findings []report.Result) {
	for _, finding := range findings {
		keys := &scan.open
		if finding.Dismissal != nil {
			keys = &scan.dismissed
		}

		*keys = append(*keys, o.keyOf(finding.ID))
		for _, alias := range finding.Aliases {
			*keys = append(*keys, o.keyOf(alias))
		}

		isCritical := finding.Severity == report.Critical && finding.Dismissal == nil && finding.ID != ""
		if isCritical && len(scan.Critical) < maxNamed && !slices.Contains(scan.Critical, finding.ID) {
			scan.Critical = append(scan.Critical, finding.ID)
		}
	}

	scan.open = compactKeys(scan.open)
	scan.dismissed = compactKeys(scan.dismissed)
}

// compactKeys returns the keys sorted, and without duplicates or spare capacity.
func compactKeys(keys []vulnerabilityKey) []vulnerabilityKey {
	slices.Sort(keys)
	return slices.Clone(slices.Compact(keys))
}

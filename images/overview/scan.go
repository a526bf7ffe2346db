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
	"pier/internal/oci"
)

const (
	// maxIndexed limits the vulnerability IDs in the overview, which take four bytes each.
	maxIndexed = 8 << 20
	// maxNamed limits ScanState.Critical.
	maxNamed = 3
	// maxAliases limits the result of SecurityView.Aliases, and maxAliasSources the images whose reports it reads.
	maxAliases      = 20
	maxAliasSources = 20
)

// ScanState condenses the reports of an image and all its platforms.
type ScanState struct {
	Counts report.Counts
	// Critical holds the IDs of up to three critical vulnerabilities. Callers must not modify it.
	Critical []string
	// Scanned reports whether a successful vulnerability scan covers every platform.
	Scanned bool
	// Reported is when the newest scan report was written, or zero if there is none.
	Reported time.Time
	// Unreadable reports that a document is invalid, exceeds a limit, or can't be read now.
	Unreadable bool
	// Failure says why the last scan failed. It is empty if that scan succeeded.
	Failure string
	// Weaknesses lists the caveats of the successful scans, and Incomplete reports whether the verdict has any caveat.
	Weaknesses []report.Caveat
	Incomplete bool
	// HasDismissed reports whether any finding has been dismissed.
	HasDismissed bool
}

// countedScan is what the overview keeps of an image's reports. It is immutable, and its methods accept nil.
type countedScan struct {
	ScanState
	pending   bool      // A document was unavailable.
	expires   time.Time // see report.Summary.Expires
	byScanner time.Time // when `pier scan run` last attached a report

	// open and dismissed hold the sorted keys of the IDs and aliases of the findings, unless notIndexed is set.
	open, dismissed []vulnerabilityKey
	notIndexed      bool
}

// vulnerabilityKey is a checksum of an ID. A collision is harmless, because lists show what the reports say.
type vulnerabilityKey uint32

// linkedBit is set in a stored key if its finding has other IDs too; see report.Finding.LinksIDs.
const linkedBit vulnerabilityKey = 1

func (o *Overview) keyOf(id string) vulnerabilityKey {
	return vulnerabilityKey(maphash.String(o.seed, strings.ToUpper(id))) &^ linkedBit
}

func (s *countedScan) isPending() bool { return s != nil && s.pending }

func (s *countedScan) hasExpired() bool { return s != nil && hasPassed(s.expires) }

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

	reduced := *s
	reduced.open = nil
	reduced.dismissed = nil
	reduced.notIndexed = true
	return &reduced
}

// readScan reads the reports of an image. It returns nil if nobody has tried to scan the image.
func (o *Overview) readScan(ctx context.Context, repo oci.Repo, d digest.Digest) *countedScan {
	ctx, cancel := context.WithTimeout(inspect.WithBudget(ctx), countTimeout)
	defer cancel()

	summary, done := o.reports.Summarize(ctx, report.Selection{Repo: repo, Image: d})
	defer done()

	if !summary.MayHaveScan() {
		return nil
	}

	scans := summary.OfKind(report.KindScan)
	_, caveats := summary.Verdict()
	scan := &countedScan{
		Counts:       summary.Counts,
		Scanned:      summary.Scanned,
		Unreadable:   !summary.IsComplete(),
		Weaknesses:   summary.Weaknesses,
		Incomplete:   len(caveats) > 0,
		HasDismissed: len(summary.Dismissed) > 0,
		pending:      summary.IsPending(),
		expires:      summary.Expires,
	}
	if i := slices.IndexFunc(scans, func(s *report.Attached) bool { return s.FromPierScan }); i >= 0 {
		scan.byScanner = scans[i].Created
	}
	if len(scans) > 0 {
		scan.Reported = scans[0].Created
	}
	if failure := summary.Failure; failure != nil {
		scan.Failure = cmp.Or(failure.Reason, failure.Tool, "no reason given")
	}

	o.index(scan, slices.Concat(summary.Findings, summary.Dismissed))
	return scan
}

// index adds the IDs and aliases of findings to a new scan.
func (o *Overview) index(scan *countedScan, findings []report.Result) {
	for _, finding := range findings {
		keys := &scan.open
		if finding.Dismissal != nil {
			keys = &scan.dismissed
		}

		for _, id := range finding.Names() {
			key := o.keyOf(id)
			if finding.LinksIDs() {
				key |= linkedBit
			}
			*keys = append(*keys, key)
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

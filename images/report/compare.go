package report

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
)

// compareTimeout limits each wait for the documents that an image already has. A push must not depend on them, so
// whatever they would have excused counts as new afterwards.
const compareTimeout = 10 * time.Second

// Arrival is a manifest that is about to become an attachment.
type Arrival struct {
	inspect.Attachment
	manifest inspect.Manifest
	by       string
}

// NewArrival describes a manifest that the named account is pushing.
func NewArrival(as inspect.Attachment, manifest inspect.Manifest, by string) Arrival {
	return Arrival{Attachment: as, manifest: essentialsOf(manifest), by: by}
}

// scanLayers returns the attachment with only those layers that could be vulnerability scans.
func (a Arrival) scanLayers() attachment {
	info := fsm.ManifestInfo{Digest: a.Digest, By: a.by, Created: time.Now()}
	scans := attachment{Attachment: a.Attachment, info: info, manifest: a.manifest}

	isSBOM := func(layer oci.Descriptor) bool { return a.Kind != "Report" && scans.declares(layer, "spdx", "syft") }
	isOther := func(layer oci.Descriptor) bool { return !scans.mayBeReport(layer) || isSBOM(layer) }
	scans.manifest.Layers = slices.DeleteFunc(slices.Clone(a.manifest.Layers), isOther)
	return scans
}

// MayHoldScan reports whether the types of the manifest allow it to hold a vulnerability scan. It reads nothing.
func (a Arrival) MayHoldScan() bool {
	return mayHoldDocuments(a.Attachment) && len(a.scanLayers().manifest.Layers) > 0
}

// Change is a finding that is new, or that has become more severe.
type Change struct {
	*Finding
	// WasKnown reports that an earlier scan had the finding, with the lower severity Previous.
	WasKnown bool
	Previous Severity
}

// Comparison holds what the scans in an Arrival add to the earlier scans of its subject. Several images can contain
// that subject, and each can dismiss other findings. Call Affects for each of them, and then Results. Each of those
// calls takes a turn of its own, and a Comparison holds no findings in between. It is not safe for concurrent use.
type Comparison struct {
	// Tool is the name of the scanner, if it is known.
	Tool string
	// IsFirst reports that the subject had no successful scan.
	IsFirst bool

	reader  *Reader
	repo    oci.Repo
	subject digest.Digest

	scans []*Attached // the headers of the arriving scans
	notes []note      // one for each of their merged findings, which are in the same order in each turn
}

// note is what a Comparison has found out about one finding.
type note struct {
	isChange, wasKnown bool
	previous           uint8 // the Severity that the finding had
	isOpen             bool  // whether any of the affected images leaves the finding open
}

// Compare compares the scans in an arriving manifest with those that its subject has. It returns nil if they add
// nothing. It returns ErrPending if one of the arriving documents can't be read now.
func (r *Reader) Compare(ctx context.Context, repo oci.Repo, arrival Arrival) (*Comparison, error) {
	scans, err := r.readArrival(ctx, repo, arrival)
	if err != nil || len(scans) == 0 {
		return nil, err
	}
	c := &Comparison{Tool: scans[0].ToolName, reader: r, repo: repo, subject: arrival.Subject}

	ctx, cancel := context.WithTimeout(inspect.WithBudget(ctx), compareTimeout)
	defer cancel()

	w := r.newWalk(ctx, Selection{Repo: repo, Image: arrival.Subject})
	before := combineDocuments(w.outline())
	earlier := before.OfKind(KindScan)

	wasScanned := slices.ContainsFunc(earlier, func(scan *Attached) bool { return scan.Scanned })
	mayHaveBeenScanned := wasScanned || before.IsPending() || before.OmittedCount() > 0
	c.IsFirst = !mayHaveBeenScanned

	scans = slices.DeleteFunc(scans, func(scan *Attached) bool {
		return slices.ContainsFunc(earlier, func(other *Attached) bool { return other.replaces(scan) })
	})

	loaded := w.load(slices.Concat(scans, earlier), false)
	defer loaded.done()

	// Scans that don't fit into one turn are left out after the push too, so repeating it wouldn't help.
	c.scans = slices.DeleteFunc(scans, func(scan *Attached) bool { return errors.Is(loaded.failed[scan], errNoMemory) })
	if err := loaded.firstFailure(c.scans); err != nil {
		return nil, err
	}

	c.notes = compareWith(earlier, mergeResults(resultsOf(c.scans)), c.Tool)
	if !slices.ContainsFunc(c.notes, func(n note) bool { return n.isChange }) {
		return nil, nil
	}
	return c, nil
}

// readArrival returns the headers of the scans with findings that will count once the manifest is stored.
func (r *Reader) readArrival(ctx context.Context, repo oci.Repo, arrival Arrival) ([]*Attached, error) {
	s := &subject{walk: r.newWalk(ctx, Selection{Repo: repo, Image: arrival.Subject})}

	s.addCandidates(arrival.scanLayers())
	s.readCurrent(s.candidates)

	// Documents beyond the budget stay unread after the push too, so repeating it wouldn't help.
	if s.found.IsPending() && !s.inspection.IsExceeded() {
		return nil, ErrPending
	}

	isClean := func(scan *Attached) bool { return scan.contents.findings == 0 }
	return slices.DeleteFunc(s.found.OfKind(KindScan), isClean), nil
}

// knownSeverities returns the highest severity that earlier scans give to each finding that they haven't dismissed.
//
// Nobody has been told of the findings in a copy, such as an imported or a mirrored report. Copies therefore count only
// until the tool has a report of its own to compare with. Ignoring them from the start would make the first scan after
// a restore repeat everything.
func knownSeverities(earlier []*Attached, tool string, hasher *keyHasher) map[keyHash]Severity {
	isOwn := func(scan *Attached) bool { return scan.ToolName == tool && !fsm.IsCopy(scan.By) }
	hasOwn := slices.ContainsFunc(earlier, isOwn)

	known := make(map[keyHash]Severity)
	for _, scan := range earlier {
		if hasOwn && fsm.IsCopy(scan.By) {
			continue
		}

		for i := range scan.Findings {
			finding := &scan.Findings[i]
			if finding.Dismissal != nil {
				continue
			}
			for _, key := range hasher.keysOf(finding) {
				known[key] = max(known[key], finding.Severity)
			}
		}
	}
	return known
}

// compareWith notes which of the results the earlier scans lack, or rate lower.
func compareWith(earlier []*Attached, results []Result, tool string) []note {
	hasher := newKeyHasher()
	known := knownSeverities(earlier, tool, hasher)
	notes := make([]note, len(results))

	for i, result := range results {
		n := &notes[i]
		for _, key := range hasher.keysOf(result.Finding) {
			if severity, isKnown := known[key]; isKnown {
				n.wasKnown = true
				n.previous = max(n.previous, uint8(severity))
			}
		}

		isWorse := !n.wasKnown || result.Severity > Severity(n.previous)
		n.isChange = isWorse && result.Dismissal == nil
	}
	return notes
}

// Affects reports whether an image leaves any of the changes open, given its VEX statements and the allowlist. The
// image is the subject itself, or an index that contains it. Affects returns ErrPending if the arriving scans can't be
// read now.
func (c *Comparison) Affects(ctx context.Context, image digest.Digest) (bool, error) {
	ctx, cancel := context.WithTimeout(inspect.WithBudget(ctx), compareTimeout)
	defer cancel()

	w := c.reader.newWalk(ctx, Selection{Repo: c.repo, Image: image})
	platforms := w.outline()
	summary := forPlatform(platforms, c.subject)
	if summary.Digest != c.subject {
		summary = combineDocuments(platforms) // The subject is an index itself.
	}

	loaded := w.load(slices.Concat(c.scans, summary.OfKind(KindVEX)), false)
	defer loaded.done()

	if err := loaded.firstFailure(c.scans); err != nil {
		return false, err
	}
	summary.dropFailed(loaded)
	decided := w.applyStatements(&summary, mergeResults(resultsOf(c.scans)))

	isAffected := false
	for i, n := range c.notes {
		isAffected = isAffected || (n.isChange && decided[i].Dismissal == nil)
	}

	for i := range c.notes {
		if isAffected && decided[i].Dismissal == nil {
			c.notes[i].isOpen = true
		}
	}
	return isAffected, nil
}

// Results returns the findings of the arriving scans that count for any of the affected images, and those among them
// that are new or more severe. The most severe changes come first, and among equals those with a fix. Results returns
// ErrPending if the scans can't be read now, and done is nil then.
func (c *Comparison) Results(ctx context.Context) (open []*Finding, changes []Change, done func(), _ error) {
	loaded := c.reader.newReading(ctx, c.repo).load(c.scans, false)
	if err := loaded.firstFailure(c.scans); err != nil {
		loaded.done()
		return nil, nil, nil, err
	}

	for i, result := range mergeResults(resultsOf(c.scans)) {
		n := c.notes[i]
		if n.isOpen {
			open = append(open, result.Finding)
		}
		if n.isOpen && n.isChange {
			changes = append(changes, Change{Finding: result.Finding, WasKnown: n.wasKnown, Previous: Severity(n.previous)})
		}
	}

	hasFix := func(change Change) int { return min(len(change.Fixed), 1) }
	slices.SortStableFunc(changes, func(a, b Change) int {
		return cmp.Or(cmp.Compare(b.Severity, a.Severity), cmp.Compare(hasFix(b), hasFix(a)))
	})
	return open, changes, loaded.done, nil
}

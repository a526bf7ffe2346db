package report

import (
	"cmp"
	"context"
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
	Manifest inspect.Manifest
	By       string
}

// scanLayers returns the attachment with only those layers that could be vulnerability scans.
func (a Arrival) scanLayers() attachment {
	info := fsm.ManifestInfo{Digest: a.Digest, By: a.By, Created: time.Now()}
	scans := attachment{Attachment: a.Attachment, info: info, manifest: a.Manifest}

	isSBOM := func(layer oci.Descriptor) bool { return a.Kind != "Report" && scans.declares(layer, "spdx", "syft") }
	isOther := func(layer oci.Descriptor) bool { return !scans.mayBeReport(layer) || isSBOM(layer) }
	scans.manifest.Layers = slices.DeleteFunc(slices.Clone(a.Manifest.Layers), isOther)
	return scans
}

// MayHoldScan reports whether the types of the manifest allow it to hold a vulnerability scan. It reads nothing.
func (a Arrival) MayHoldScan() bool {
	return mayHoldDocuments(a.Attachment) && len(a.scanLayers().manifest.Layers) > 0
}

// Change is a finding that is new, or that has become more severe.
type Change struct {
	Finding
	// WasKnown reports that an earlier scan had the finding, with the lower severity Previous.
	WasKnown bool
	Previous Severity
}

// Comparison holds what the scans in an Arrival add to the earlier scans of its subject. Several images can contain
// that subject, and each can dismiss other findings. Call Affects for each of them, and then Open and Changes. A
// Comparison is not safe for concurrent use.
type Comparison struct {
	// Tool is the name of the scanner, if it is known.
	Tool string
	// IsFirst reports that the subject had no successful scan.
	IsFirst bool

	reader  *Reader
	repo    oci.Repo
	subject digest.Digest

	results []Result
	changes map[int]Change // by the index in results
	isOpen  []bool         // whether any of the affected images leaves the result with that index open
}

// Compare compares the scans in an arriving manifest with those that its subject has. It returns nil if they add
// nothing. It returns ErrPending if one of the arriving documents can't be read now.
func (r *Reader) Compare(ctx context.Context, repo oci.Repo, arrival Arrival) (*Comparison, error) {
	scans, err := r.readArrival(ctx, repo, arrival)
	if err != nil || len(scans) == 0 {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(inspect.WithBudget(ctx), compareTimeout)
	defer cancel()

	before := combineDocuments(r.Summarize(ctx, repo, arrival.Subject))
	earlier := before.OfKind(KindScan)

	var lists [][]Result
	for _, scan := range scans {
		isOutdated := slices.ContainsFunc(earlier, func(other *Attached) bool { return other.replaces(scan) })
		if !isOutdated {
			lists = append(lists, scan.results())
		}
	}

	wasScanned := slices.ContainsFunc(earlier, func(scan *Attached) bool { return scan.Scanned })
	mayHaveBeenScanned := wasScanned || before.IsPending() || before.OmittedCount() > 0

	c := &Comparison{Tool: scans[0].ToolName, IsFirst: !mayHaveBeenScanned, reader: r, repo: repo}
	c.subject = arrival.Subject
	c.results = mergeResults(lists)
	c.changes = changesIn(c.results, knownSeverities(earlier, c.Tool))
	c.isOpen = make([]bool, len(c.results))

	if len(c.changes) == 0 {
		return nil, nil
	}
	return c, nil
}

// readArrival returns the scans with findings that will count once the manifest is stored.
func (r *Reader) readArrival(ctx context.Context, repo oci.Repo, arrival Arrival) ([]*Attached, error) {
	ctx = inspect.WithBudget(ctx)
	s := &subject{walk: r.newWalk(ctx, repo, arrival.Subject, nil)}

	s.addCandidates(ctx, arrival.scanLayers())
	s.readCurrent(ctx, s.candidates)

	// Documents beyond the budget stay unread after the push too, so repeating it wouldn't help.
	if s.found.IsPending() && !s.inspection.IsExceeded() {
		return nil, ErrPending
	}

	isClean := func(scan *Attached) bool { return len(scan.Findings) == 0 }
	return slices.DeleteFunc(s.found.OfKind(KindScan), isClean), nil
}

// knownSeverities returns the highest severity that earlier scans give to each finding that they haven't dismissed.
//
// Nobody has been told of the findings in a copy, such as an imported or a mirrored report. Copies therefore count only
// until the tool has a report of its own to compare with. Ignoring them from the start would make the first scan after
// a restore repeat everything.
func knownSeverities(earlier []*Attached, tool string) map[findingKey]Severity {
	isOwn := func(scan *Attached) bool { return scan.ToolName == tool && !fsm.IsCopy(scan.By) }
	hasOwn := slices.ContainsFunc(earlier, isOwn)

	known := make(map[findingKey]Severity)
	for _, scan := range earlier {
		if hasOwn && fsm.IsCopy(scan.By) {
			continue
		}

		for _, finding := range scan.Findings {
			if finding.Dismissal != nil {
				continue
			}
			for _, key := range (Result{Finding: finding}).keys() {
				known[key] = max(known[key], finding.Severity)
			}
		}
	}
	return known
}

// changesIn returns the results that are unknown, or worse than known, by their indexes.
func changesIn(results []Result, known map[findingKey]Severity) map[int]Change {
	changes := make(map[int]Change)

	for i, result := range results {
		change := Change{Finding: result.Finding}
		for _, key := range result.keys() {
			if severity, isKnown := known[key]; isKnown {
				change.WasKnown = true
				change.Previous = max(change.Previous, severity)
			}
		}

		isWorse := !change.WasKnown || result.Severity > change.Previous
		if isWorse && result.Dismissal == nil {
			changes[i] = change
		}
	}
	return changes
}

// Affects reports whether an image leaves any of the changes open, given its VEX statements and the allowlist. The
// image is the subject itself, or an index that contains it.
func (c *Comparison) Affects(ctx context.Context, image digest.Digest) bool {
	ctx, cancel := context.WithTimeout(inspect.WithBudget(ctx), compareTimeout)
	defer cancel()

	platforms := c.reader.Summarize(ctx, c.repo, image)
	summary := ForPlatform(platforms, c.subject)
	if summary.Digest != c.subject {
		summary = combineDocuments(platforms) // The subject is an index itself.
	}

	w := c.reader.newWalk(ctx, c.repo, image, nil)
	decided := w.applyStatements(&summary, slices.Clone(c.results))

	isAffected := false
	for i := range c.changes {
		isAffected = isAffected || decided[i].Dismissal == nil
	}

	for i := range c.isOpen {
		if isAffected && decided[i].Dismissal == nil {
			c.isOpen[i] = true
		}
	}
	return isAffected
}

// Open returns the findings of the arriving scans that count for any of the affected images.
func (c *Comparison) Open() []Finding {
	var open []Finding
	for i, result := range c.results {
		if c.isOpen[i] {
			open = append(open, result.Finding)
		}
	}
	return open
}

// Changes returns the part of Open that is new or more severe, the most severe first. Among equals, those with a fix
// come first.
func (c *Comparison) Changes() []Change {
	var changes []Change
	for i := range c.results {
		if change, isChanged := c.changes[i]; isChanged && c.isOpen[i] {
			changes = append(changes, change)
		}
	}

	hasFix := func(change Change) int { return min(len(change.Fixed), 1) }
	slices.SortStableFunc(changes, func(a, b Change) int {
		return cmp.Or(cmp.Compare(b.Severity, a.Severity), cmp.Compare(hasFix(b), hasFix(a)))
	})
	return changes
}

package report

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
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

// Change is a finding that is new, has become more severe, has got its first fix, or is no longer on an allowlist.
type Change struct {
	*Finding
	// WasKnown reports that an earlier scan had the finding open, with the severity Previous.
	WasKnown bool
	Previous Severity
}

// Comparison holds what the scans in an Arrival add to the earlier scans of its subject. Several images can contain
// that subject, and each can dismiss other findings. Call For to choose whose dismissals count, Affects for each
// image, and then Results. The last two take a turn for each call, and a Comparison holds no findings in between. It is
// not safe for concurrent use.
type Comparison struct {
	// Tool is the name of the scanner, if it is known.
	Tool string
	// IsFirst reports that the subject had no successful scan.
	IsFirst bool

	reader  *Reader
	repo    oci.Repo
	subject digest.Digest
	trust   *Trust

	scans []*Attached // the headers of the arriving scans
	notes []note      // one for each of their merged findings, which are in the same order in each turn
}

// note is what a Comparison has found out about one finding.
type note struct {
	history
	isChange bool
	isOpen   bool // whether any of the affected images leaves the finding open
}

// history is what the earlier scans say about a finding. It is kept small, because there is one for each key.
type history struct {
	wasKnown, hadFix bool
	severity         uint8  // the highest Severity
	lastSeen         uint32 // when the latest of those scans was pushed, in Unix seconds
}

func (h history) merge(other history) history {
	return history{
		wasKnown: h.wasKnown || other.wasKnown,
		hadFix:   h.hadFix || other.hadFix,
		severity: max(h.severity, other.severity),
		lastSeen: max(h.lastSeen, other.lastSeen),
	}
}

// expiries holds when the expired entries of allowlists have ended, by the ID of their vulnerability in upper case.
type expiries map[string]time.Time

func (w *walk) expiries() expiries {
	ended := make(expiries)
	for _, entry := range w.rules.Allowlist {
		id := strings.ToUpper(entry.ID)
		if !time.Now().Before(entry.Expires) && entry.Expires.After(ended[id]) && w.trust.countsEntry(entry) {
			ended[id] = entry.Expires
		}
	}
	return ended
}

// reopen reports whether an entry has covered a finding when it was last seen, and has expired since.
func (e expiries) reopen(result Result, h history) bool {
	hasEndedSince := func(id string) bool { return e[strings.ToUpper(id)].Unix() >= int64(h.lastSeen) }
	return len(e) > 0 && result.Dismissal == nil && slices.ContainsFunc(result.Names(), hasEndedSince)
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

	results := mergeResults(resultsOf(c.scans))
	c.notes = compareWith(earlier, results, c.Tool)

	ended := w.expiries()
	for i, n := range c.notes {
		if n.isChange || ended.reopen(results[i], n.history) {
			return c, nil
		}
	}
	return nil, nil
}

// For returns a copy of a new Comparison in which only the trusted dismissals count.
func (c *Comparison) For(trust *Trust) *Comparison {
	copied := *c
	copied.trust = trust
	copied.notes = slices.Clone(c.notes)
	return &copied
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

// historiesOf returns what earlier scans say about each finding that they haven't dismissed.
//
// Nobody has been told of the findings in a copy, such as an imported or a mirrored report. Copies therefore count only
// until the tool has a report of its own to compare with. Ignoring them from the start would make the first scan after
// a restore repeat everything.
func historiesOf(earlier []*Attached, tool string, hasher *keyHasher) map[keyHash]history {
	isOwn := func(scan *Attached) bool { return scan.ToolName == tool && !fsm.IsCopy(scan.By) }
	hasOwn := slices.ContainsFunc(earlier, isOwn)

	known := make(map[keyHash]history)
	for _, scan := range earlier {
		if hasOwn && fsm.IsCopy(scan.By) {
			continue
		}

		for i := range scan.Findings {
			finding := &scan.Findings[i]
			if finding.Dismissal != nil {
				continue
			}

			seen := history{
				wasKnown: true,
				hadFix:   finding.Fixed != "",
				severity: uint8(finding.Severity),
				lastSeen: uint32(scan.Pushed.Unix()),
			}
			for _, key := range hasher.keysOf(finding) {
				known[key] = known[key].merge(seen)
			}
		}
	}
	return known
}

// compareWith notes which of the results the earlier scans lack, rate lower, or know no fix for.
func compareWith(earlier []*Attached, results []Result, tool string) []note {
	hasher := newKeyHasher()
	known := historiesOf(earlier, tool, hasher)
	notes := make([]note, len(results))

	for i, result := range results {
		n := &notes[i]
		for _, key := range hasher.keysOf(result.Finding) {
			n.history = n.merge(known[key])
		}

		isWorse := !n.wasKnown || result.Severity > Severity(n.severity)
		hasFirstFix := result.Fixed != "" && !n.hadFix
		n.isChange = (isWorse || hasFirstFix) && result.Dismissal == nil
	}
	return notes
}

// Affects reports whether an image leaves any of the changes open, given its VEX statements and the allowlist. The
// image is the subject itself, or an index that contains it. Affects returns ErrPending if the arriving scans can't be
// read now.
func (c *Comparison) Affects(ctx context.Context, image digest.Digest) (bool, error) {
	ctx, cancel := context.WithTimeout(inspect.WithBudget(ctx), compareTimeout)
	defer cancel()

	w := c.reader.newWalk(ctx, Selection{Repo: c.repo, Image: image, Trust: c.trust})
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

	ended := w.expiries()

	isAffected := false
	for i := range c.notes {
		n := &c.notes[i]
		if ended.reopen(decided[i], n.history) {
			n.isChange = true
			n.wasKnown = false
		}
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
// that are changes. The most severe changes come first, and among equals those with a fix. Results returns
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
			changes = append(changes, Change{Finding: result.Finding, WasKnown: n.wasKnown, Previous: Severity(n.severity)})
		}
	}

	hasFix := func(change Change) int { return min(len(change.Fixed), 1) }
	slices.SortStableFunc(changes, func(a, b Change) int {
		return cmp.Or(cmp.Compare(b.Severity, a.Severity), cmp.Compare(hasFix(b), hasFix(a)))
	})
	return open, changes, loaded.done, nil
}

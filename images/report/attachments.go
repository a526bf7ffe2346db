package report

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
)

// maxImageEntries limits the packages, findings and statements that are read for one image, and also the findings and
// statements that are combined. A borrowed document is read once, but combined once for each platform.
const maxImageEntries = 400_000

// Selection says which documents of an image a summary covers.
type Selection struct {
	Repo  oci.Repo
	Image digest.Digest
	// Platform, unless it is empty, selects one platform by the digest of its manifest.
	Platform digest.Digest
	// Trust is set by a gate.
	Trust *Trust
	// Packages asks for the packages of the documents too.
	Packages bool
}

// walk reads the documents of one image, and tracks how much more work it may do.
type walk struct {
	*reading
	image digest.Digest
	trust *Trust
	rules fsm.ScanRules

	// isSingle caches whether an index has exactly one platform.
	isSingle map[digest.Digest]bool

	entriesLeft, resultsLeft, comparisonsLeft int
}

// Summarize returns the result of Platforms, combined into one Summary.
func (r *Reader) Summarize(ctx context.Context, selected Selection) (_ Summary, done func()) {
	platforms, done := r.Platforms(ctx, selected)
	return Combine(platforms), done
}

// Cached is like Summarize, but never waits for a blob, which suits pages that list many images. Documents that aren't
// cached are reported as pending, and queued for Run. A large image is pending too, unless it gets its turn before ctx
// ends.
func (r *Reader) Cached(ctx context.Context, selected Selection) (_ Summary, done func()) {
	w := r.newWalk(ctx, selected)
	w.patience = 0
	w.largeWait = ctx

	platforms, done := w.summarizeAll(selected)
	return Combine(platforms), done
}

// Platforms returns a Summary for each selected platform of an index, or else a single one. Each includes the documents
// that the platform borrows.
//
// The deadline of ctx limits the wait for blobs, but not the wait for a turn. A call that begins after the deadline is
// like Cached. The summaries are incomplete if ctx is canceled, or if the image exceeds its inspection's budget.
func (r *Reader) Platforms(ctx context.Context, selected Selection) (_ []Summary, done func()) {
	return r.newWalk(ctx, selected).summarizeAll(selected)
}

func (r *Reader) newWalk(ctx context.Context, selected Selection) *walk {
	trust := cmp.Or(selected.Trust, new(Trust))

	// Without rules, no finding is on an allowlist, and no scan is recent.
	rules, err := r.state.ScanRules(cmp.Or(trust.RulesOf, selected.Repo))
	if err == nil {
		rules.MaxAge = cmp.Or(trust.MaxAge, rules.MaxAge)
	}

	return &walk{
		reading:         r.newReading(ctx, selected.Repo),
		image:           selected.Image,
		trust:           selected.Trust,
		rules:           rules,
		isSingle:        make(map[digest.Digest]bool),
		entriesLeft:     maxImageEntries,
		resultsLeft:     maxImageEntries,
		comparisonsLeft: maxComparisons,
	}
}

func (w *walk) summarizeAll(selected Selection) (_ []Summary, done func()) {
	summaries := w.outline()
	if selected.Platform != "" {
		summaries = []Summary{forPlatform(summaries, selected.Platform)}
	}

	var documents []*Attached
	for _, summary := range summaries {
		documents = append(documents, summary.Documents...)
	}

	loaded := w.load(documents, selected.Packages)
	for i := range summaries {
		summaries[i].dropFailed(loaded)
		w.evaluate(&summaries[i])
	}
	return summaries, loaded.done
}

// outline returns a Summary for each platform that has only the headers of its documents, and no findings.
func (w *walk) outline() []Summary {
	members, membersErr := w.inspection.Members(w.image)
	attachments, listErr := w.inspection.Attachments(w.image)
	subjects, groupErr := w.groupBySubject(attachments)

	for _, s := range subjects {
		s.read()

		// Nobody could find and delete an attachment whose digest is withheld.
		if s.attachments[0].Withheld {
			s.found.Unreadable = nil
			s.found.Omitted = nil
		}
	}

	if len(members) == 0 {
		members = []inspect.Entry{{Digest: w.image}}
	}

	var summaries []Summary
	for _, member := range members {
		summary := w.outlinePlatform(member, subjects)
		summary.Truncated = listErr != nil || groupErr != nil || w.inspection.Err() != nil
		summaries = append(summaries, summary)
	}

	if membersErr != nil {
		// This summary stands for the remaining platforms, so that the image doesn't count as scanned.
		summaries = append(summaries, Summary{Truncated: true})
	}
	return summaries
}

// outlinePlatform selects the documents that apply to one platform.
func (w *walk) outlinePlatform(member inspect.Entry, subjects []*subject) Summary {
	summary := Summary{Platform: member.PlatformName(), Digest: member.Digest}
	for _, s := range subjects {
		if s.attachments[0].AppliesTo(member.Digest) {
			summary.addDocumentsOf(s.found)
		}
	}

	candidates := summary.Documents
	summary.Documents = nil

	for _, document := range candidates {
		// A platform's own document replaces a borrowed one, but not the reverse: a scanner that is given an index looks
		// at only one of its platforms.
		replacesIt := func(own *Attached) bool { return own.Subject == member.Digest && own.replaces(document) }
		if document.Subject != member.Digest && slices.ContainsFunc(candidates, replacesIt) {
			continue
		}

		cost := document.contents.findings + document.contents.statements
		if cost > w.resultsLeft {
			summary.Omitted = union(summary.Omitted, []digest.Digest{document.Manifest})
			continue
		}
		w.resultsLeft -= cost

		summary.Documents = append(summary.Documents, document)
	}
	return summary
}

// dropFailed lists the documents that have got no entries as omitted or pending.
func (s *Summary) dropFailed(loaded *loading) {
	var kept []*Attached
	for _, document := range s.Documents {
		switch err := loaded.failed[document]; {
		case err == nil:
			kept = append(kept, document)
		case errors.Is(err, errNoMemory):
			s.Omitted = union(s.Omitted, []digest.Digest{document.Manifest})
		default:
			s.Pending = union(s.Pending, []digest.Digest{document.Manifest})
		}
	}
	s.Documents = kept
}

// evaluate completes the outline of one platform, once its documents have their entries.
func (w *walk) evaluate(summary *Summary) {
	lists := resultsOf(summary.OfKind(KindScan))

	// Merging would let a stranger's report give a finding an alias that is on an allowlist.
	if w.trust != nil && len(lists) > 1 {
		lists = [][]Result{slices.Concat(lists...)}
	}

	w.weighScans(summary)
	summary.Truncated = summary.Truncated || w.inspection.Err() != nil
	summary.setResults(w.applyStatements(summary, mergeResults(lists)))
}

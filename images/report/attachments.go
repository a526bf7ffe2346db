package report

import (
	"cmp"
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/oci"
)

// maxImageEntries limits the packages, findings and statements that are read for one image, and also the findings and
// statements that are combined. A borrowed document is read once, but combined once for each platform.
const maxImageEntries = 400_000

// walk reads the documents of one image, and tracks how much more work it may do.
type walk struct {
	*Reader
	inspection *inspect.Inspection
	repo       oci.Repo
	image      digest.Digest
	trust      *Trust
	rules      fsm.ScanRules

	// isSingle caches whether an index has exactly one platform.
	isSingle map[digest.Digest]bool

	entriesLeft, resultsLeft, comparisonsLeft int
}

// Cached is like Summarize, but never waits for a document, which suits pages that list many images. Documents that
// aren't cached are reported as pending, and queued for Run.
func (r *Reader) Cached(ctx context.Context, repo oci.Repo, d digest.Digest) []Summary {
	ended, cancel := context.WithCancel(inspect.WithBudget(ctx))
	cancel()
	return r.Summarize(ended, repo, d)
}

// Summarize returns a Summary for each platform of an index, or else a single one. Each includes the documents
// that the platform borrows. Pass the result to Combine or ForPlatform. After the deadline of ctx, Summarize uses only
// cached documents. The summaries are incomplete if ctx is canceled, or if the image exceeds its inspection's budget.
func (r *Reader) Summarize(ctx context.Context, repo oci.Repo, d digest.Digest) []Summary {
	return r.SummarizeFor(ctx, repo, d, nil)
}

// SummarizeFor is like Summarize, but for a gate.
func (r *Reader) SummarizeFor(ctx context.Context, repo oci.Repo, d digest.Digest, trust *Trust) []Summary {
	ctx = inspect.WithBudget(ctx)
	return r.newWalk(ctx, repo, d, trust).summarizeAll(ctx)
}

func (r *Reader) newWalk(ctx context.Context, repo oci.Repo, d digest.Digest, trust *Trust) *walk {
	name := repo
	if trust != nil {
		name = cmp.Or(trust.RulesOf, repo)
	}
	rules, _ := r.state.ScanRules(name) // Without rules, no scan is recent, and no finding is on an allowlist.

	return &walk{
		trust:           trust,
		rules:           rules,
		isSingle:        make(map[digest.Digest]bool),
		Reader:          r,
		repo:            repo,
		image:           d,
		inspection:      r.inspector.Inspect(ctx, repo),
		entriesLeft:     maxImageEntries,
		resultsLeft:     maxImageEntries,
		comparisonsLeft: maxComparisons,
	}
}

func (w *walk) summarizeAll(ctx context.Context) []Summary {
	members, membersErr := w.inspection.Members(w.image)
	attachments, listErr := w.inspection.Attachments(w.image)
	subjects, groupErr := w.groupBySubject(attachments)
	truncated := listErr != nil || groupErr != nil

	for _, s := range subjects {
		s.read(ctx)

		// Nobody could find and delete an attachment whose digest is withheld.
		if s.attachments[0].Withheld {
			s.found.Unreadable = nil
			s.found.Omitted = nil
		}
	}

	if len(members) == 0 {
		members = []inspect.Entry{{Descriptor: oci.Descriptor{Digest: w.image}}}
	}

	var summaries []Summary
	for _, member := range members {
		summaries = append(summaries, w.summarize(member, subjects, truncated))
	}

	if membersErr != nil {
		// This summary stands for the remaining platforms, so that the image doesn't count as scanned.
		summaries = append(summaries, Summary{Truncated: true})
	}
	return summaries
}

// summarize combines the documents that apply to one platform.
func (w *walk) summarize(member inspect.Entry, subjects []*subject, truncated bool) Summary {
	summary := Summary{Platform: member.PlatformName(), Digest: member.Digest}
	for _, s := range subjects {
		if s.attachments[0].AppliesTo(member.Digest) {
			summary.addDocumentsOf(s.found)
		}
	}

	candidates := summary.Documents
	summary.Documents = nil

	var lists [][]Result
	for _, document := range candidates {
		// A platform's own document replaces a borrowed one, but not the reverse: a scanner that is given an index looks
		// at only one of its platforms.
		replacesIt := func(own *Attached) bool { return own.Subject == member.Digest && own.replaces(document) }
		if document.Subject != member.Digest && slices.ContainsFunc(candidates, replacesIt) {
			continue
		}

		cost := len(document.Findings) + len(document.Statements)
		if cost > w.resultsLeft {
			summary.Omitted = union(summary.Omitted, []digest.Digest{document.Manifest})
			continue
		}
		w.resultsLeft -= cost

		summary.Documents = append(summary.Documents, document)
		if document.Kind == KindScan {
			lists = append(lists, document.results())
		}
	}

	// Merging would let a stranger's report give a finding an alias that is on an allowlist.
	if w.trust != nil {
		lists = [][]Result{slices.Concat(lists...)}
	}

	w.weighScans(&summary)
	summary.Truncated = truncated || w.inspection.Err() != nil
	summary.setResults(w.applyStatements(&summary, mergeResults(lists)))
	return summary
}

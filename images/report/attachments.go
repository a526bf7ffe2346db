package report

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"pier/images/inspect"
	"pier/internal/oci"
)

// These limits bound the work for one image, including all its platforms, because a single page can list many images.
const (
	maxManifestBytes = 512 << 10
	// maxImageEntries limits the packages, findings and statements that are read, and also the findings and statements
	// that are combined. An inherited document is read once, but combined once for each platform.
	maxImageEntries = 400_000
)

// walk reads the documents of one image, and tracks how much more work it may do.
type walk struct {
	*Reader
	repo  oci.Repo
	image digest.Digest

	bytesLeft                                 int64
	entriesLeft, resultsLeft, comparisonsLeft int
}

// Cached is like Summarize, but never waits for a document, which suits pages that list many images. Documents that
// aren't cached are reported as pending, and queued for Run.
func (r *Reader) Cached(repo oci.Repo, d digest.Digest) []Summary {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	return r.Summarize(ended, repo, d)
}

// Summarize returns a Summary for each stored platform of an index, or else a single one. Each includes the documents
// that the platform inherits. Pass the result to Combine or ForPlatform. Once ctx has ended, Summarize uses only cached
// documents.
func (r *Reader) Summarize(ctx context.Context, repo oci.Repo, d digest.Digest) []Summary {
	w := &walk{
		Reader:          r,
		repo:            repo,
		image:           d,
		bytesLeft:       maxManifestBytes,
		entriesLeft:     maxImageEntries,
		resultsLeft:     maxImageEntries,
		comparisonsLeft: maxComparisons,
	}

	attachments, truncated := r.inspector.Attachments(repo, d)
	subjects := w.groupBySubject(attachments)
	for _, s := range subjects {
		s.read(ctx)
	}

	members, hasMoreMembers := r.inspector.Members(repo, d)
	if len(members) == 0 {
		members = []inspect.Entry{{Descriptor: oci.Descriptor{Digest: d}}}
	}

	var summaries []Summary
	for _, member := range members {
		summary := w.summarize(member, subjects)
		summary.Truncated = truncated
		summaries = append(summaries, summary)
	}

	if slices.ContainsFunc(summaries, func(s Summary) bool { return s.Scanned }) {
		summaries = slices.DeleteFunc(summaries, w.isOnlyManifest)
	}
	if hasMoreMembers {
		// This summary stands for the remaining platforms, so that the image doesn't count as scanned.
		summaries = append(summaries, Summary{Truncated: true})
	}
	return summaries
}

// summarize combines the documents that apply to one platform.
func (w *walk) summarize(member inspect.Entry, subjects []*subject) Summary {
	summary := Summary{Platform: member.PlatformName(), Digest: member.Digest}
	for _, s := range subjects {
		if s.attachments[0].AppliesTo(member.Digest) {
			summary.addDocumentsOf(s.found)
		}
	}

	// A platform's own document replaces an inherited one, but not the reverse: a scanner that is given an index looks
	// at only one of its platforms.
	own := make(map[identity]bool)
	candidates := summary.Documents
	summary.Documents = nil

	var lists [][]Result
	for _, document := range candidates {
		id := identityOf(document)
		if document.Subject == member.Digest {
			own[id] = own[id] || !document.Failed
		} else if own[id] {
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
			summary.Scanned = summary.Scanned || document.Scanned
			lists = append(lists, document.results())
		}
	}

	results := mergeResults(lists)
	w.applyVEX(&summary, results)
	summary.setResults(results)
	return summary
}

// isOnlyManifest reports whether the repository has neither scans nor layers for a platform. A pull-through cache
// has such a platform if a client only inspected it. It can't be scanned, and doesn't count as stored.
func (w *walk) isOnlyManifest(summary Summary) bool {
	if summary.Newest(KindScan) != nil || summary.IsPending() {
		return false
	}

	layers := w.inspector.Manifest(w.repo, summary.Digest, inspect.MaxListed).Layers
	return len(layers) > 0 && !slices.ContainsFunc(layers, func(layer oci.Descriptor) bool {
		_, err := w.state.Blob(w.repo, layer.Digest)
		return err == nil
	})
}

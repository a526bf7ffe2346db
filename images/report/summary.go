package report

import (
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
)

// Attached is a parsed document, such as a scan report or an SBOM, that is attached to an image.
type Attached struct {
	*Report
	// Manifest is the manifest that contains the document. Pushed and By say when it was pushed, and by which user.
	Manifest digest.Digest
	Pushed   time.Time
	By       string
	// Created is when the document was written, which a copy doesn't change. It is never later than Pushed.
	Created time.Time
	// Subject is the image or the index that the document is attached to.
	Subject digest.Digest
	// Platform is set if the document is attached to one platform of the summarized index.
	Platform string
	// FromPierScan reports that `pier scan run` has attached the document.
	FromPierScan bool
	// OfOtherImage reports that the document names another image than Subject. Its findings count, but it proves nothing.
	OfOtherImage bool
	// Withheld means that Manifest and Subject must not be shown; see inspect.Attachment.
	Withheld bool

	attached     time.Time // when the manifest was written, but no later than Pushed
	isDated      bool      // whether Created comes from the document or its manifest
	isPostdated  bool      // whether the document claims to have been written well after its arrival
	namesSubject bool      // whether the manifest itself names Subject
}

// Result is a finding together with the documents that it comes from.
type Result struct {
	// Several platforms can share the Finding, so it must not be modified.
	*Finding
	// Dismissal is nil unless the scan itself, a VEX statement or an allowlist dismisses the finding.
	Dismissal *Dismissal
	// Source is the scan that reports the finding. If several do, it is the newest of those that rate it highest.
	Source *Attached
	// DismissedIn is the VEX document or the scan that dismisses the finding. It is nil if Dismissal is nil. For an
	// entry of an allowlist, only its field By is set.
	DismissedIn *Attached
}

// Failure describes a scan that didn't finish, and that hasn't succeeded since.
type Failure struct {
	Manifest digest.Digest
	Created  time.Time
	Pushed   time.Time
	By       string
	Tool     string
	Reason   string // may be empty
}

// Summary is what the attached documents say about one platform of an image or, as a result of Combine, about all its
// platforms. It keeps the documents in memory, so callers must copy what they need after their turn; see Reader.
type Summary struct {
	// Platform is set for a manifest in an index, for example to "linux/arm64". Digest identifies that manifest.
	Platform string
	Digest   digest.Digest

	// Documents holds the documents that no later one has replaced, newest first.
	Documents []*Attached
	// Findings holds the vulnerabilities that the scans report, the most severe first. A finding that several scans
	// report is listed once. Dismissed findings are in Dismissed instead, and aren't part of Counts.
	Findings, Dismissed []Result
	Counts              Counts

	// Scanned reports whether every platform had a successful vulnerability scan. If not, there may still be findings.
	Scanned bool
	// Weaknesses lists the caveats of those scans. Verdict returns them together with the others.
	Weaknesses []Caveat
	// Expires is when a scan goes out of date or an entry of an allowlist ends, or zero if neither will happen.
	Expires time.Time
	// Ignored counts the VEX statements that would dismiss a finding, but are about another product or aren't trusted.
	Ignored int
	// Failure is the latest failed scan, or nil. Earlier reports of the same scanner still count.
	Failure *Failure

	// Pending lists the attachments that haven't been read yet, so that a later summary may differ. Unreadable lists
	// those with a document that is malformed, too large, not stored, or in an unknown format. Omitted lists those that
	// were left out, wholly or in part, because of a limit.
	Pending, Unreadable, Omitted []digest.Digest
	// UnreadableSBOMs lists further attachments that can't be read, but can hold only packages. They leave a gap in a
	// search for a package, and don't affect the verdict.
	UnreadableSBOMs []digest.Digest
	// Truncated reports that the image has too many attachments or platforms even to list them.
	Truncated bool
}

// IsPending reports whether a document hasn't been read yet.
func (s Summary) IsPending() bool { return len(s.Pending) > 0 }

// IsClean reports whether the image may be described as having no findings.
func (s Summary) IsClean() bool {
	verdict, _ := s.Verdict()
	return verdict == VerdictClean
}

// IsComplete reports whether all documents were read. Any that weren't may have further findings.
func (s Summary) IsComplete() bool {
	return !s.IsPending() && len(s.Unreadable) == 0 && s.OmittedCount() == 0
}

// MayHaveScan reports whether there is a scan report, a failed scan, or an unread document that could be a report.
// Without any of these, a chart or another artifact doesn't count as unscanned.
func (s Summary) MayHaveScan() bool {
	return s.Newest(KindScan) != nil || len(s.Findings) > 0 || s.Failure != nil || !s.IsComplete()
}

// OmittedCount returns the number of reports that limits have left out. It is a lower bound if Truncated is set.
func (s Summary) OmittedCount() int {
	if s.Truncated {
		return len(s.Omitted) + 1
	}
	return len(s.Omitted)
}

// OfKind returns the documents of one kind, newest first.
func (s Summary) OfKind(kind Kind) []*Attached {
	return slices.DeleteFunc(slices.Clone(s.Documents), func(document *Attached) bool { return document.Kind != kind })
}

// Newest returns the newest document of one kind, or nil if there is none.
func (s Summary) Newest(kind Kind) *Attached {
	if documents := s.OfKind(kind); len(documents) > 0 {
		return documents[0]
	}
	return nil
}

// Combine merges the summaries of an image's platforms. A finding that several platforms share counts once, and is
// dismissed only if it is dismissed for all of them.
func Combine(summaries []Summary) Summary {
	if len(summaries) == 1 {
		return summaries[0]
	}

	var lists [][]Result
	for _, summary := range summaries {
		list := summary.Findings
		if len(summary.Dismissed) > 0 {
			list = slices.Concat(summary.Findings, summary.Dismissed)
		}
		lists = append(lists, list)
	}

	combined := combineDocuments(summaries)
	combined.setResults(mergeResults(lists))
	return combined
}

// combineDocuments is like Combine, but leaves out the findings.
func combineDocuments(summaries []Summary) Summary {
	combined := Summary{Scanned: len(summaries) > 0}
	for _, summary := range summaries {
		combined.Scanned = combined.Scanned && summary.Scanned
		combined.Weaknesses = union(combined.Weaknesses, summary.Weaknesses)
		combined.Ignored = max(combined.Ignored, summary.Ignored)
		combined.Expires = Earliest(combined.Expires, summary.Expires)
		combined.addDocumentsOf(summary)
	}
	return combined
}

// forPlatform returns the summary of one platform of an image, given the digest of the platform's manifest.
func forPlatform(summaries []Summary, platform digest.Digest) Summary {
	var missing Summary
	for _, summary := range summaries {
		if summary.Digest == platform {
			return summary
		}
		missing.Truncated = summary.Truncated
	}
	return missing
}

// addDocumentsOf adds the documents of another summary, and what that summary says about missing documents.
func (s *Summary) addDocumentsOf(other Summary) {
	s.Documents = union(s.Documents, other.Documents)
	slices.SortStableFunc(s.Documents, func(a, b *Attached) int { return b.Created.Compare(a.Created) })

	s.Pending = union(s.Pending, other.Pending)
	s.Unreadable = union(s.Unreadable, other.Unreadable)
	s.UnreadableSBOMs = union(s.UnreadableSBOMs, other.UnreadableSBOMs)
	s.Omitted = union(s.Omitted, other.Omitted)
	s.Truncated = s.Truncated || other.Truncated
	s.addFailure(other.Failure)
}

// addFailure records a failed scan, unless it is nil or a later one is known.
func (s *Summary) addFailure(failure *Failure) {
	if failure != nil && (s.Failure == nil || failure.Created.After(s.Failure.Created)) {
		s.Failure = failure
	}
}

// setResults counts the findings, and sets the dismissed ones apart. It reuses the memory of its argument.
func (s *Summary) setResults(results []Result) {
	s.Findings = results[:0]

	for _, result := range results {
		if result.Dismissal != nil {
			s.Dismissed = append(s.Dismissed, result)
			continue
		}

		s.Findings = append(s.Findings, result)
		s.Counts[result.Severity]++
	}
}

// union returns the elements of a, followed by those that only b has. It doesn't modify its arguments.
func union[T comparable](a, b []T) []T {
	seen := make(map[T]bool)
	return slices.DeleteFunc(slices.Concat(a, b), func(element T) bool {
		isDuplicate := seen[element]
		seen[element] = true
		return isDuplicate
	})
}

// ShownManifest returns the digest of the document's manifest, or "" if it is withheld.
func (a *Attached) ShownManifest() digest.Digest {
	if a.Withheld {
		return ""
	}
	return a.Manifest
}

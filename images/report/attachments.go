package report

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
	"pier/images/inspect"
)

const (
	// maxPlatforms limits how many platforms of an index are summarized.
	maxPlatforms = 32
	// maxDocuments limits how many documents are read for one manifest.
	maxDocuments = 20

	// maxManifestBytes and maxReferrers limit the work for one image, including all its platforms, because a single
	// page can list many images.
	maxManifestBytes = 512 << 10
	maxReferrers     = 4000
)

// Attached is a parsed document, such as a scan report or an SBOM, that is attached to an image.
type Attached struct {
	*Report
	// Manifest is the manifest that contains the document. Pushed and By say when it was pushed, and by which user.
	Manifest digest.Digest
	Pushed   time.Time
	By       string
}

// Summary holds the newest document of each kind that is attached to one manifest.
type Summary struct {
	// Platform is set for a manifest in an index, for example to "linux/arm64".
	Platform string
	// Scan, SBOM and Provenance are nil if there is no such document. One document may serve as both Scan and SBOM.
	Scan, SBOM, Provenance *Attached
	// Pending reports that the summary may be outdated, because a document hasn't been read yet.
	Pending bool
	// Invalid is the digest of a malformed or oversized attachment that may hold a newer document, or else empty.
	Invalid digest.Digest
}

// attachment is a manifest that may hold documents. Its format is a result of formatOf.
type attachment struct {
	fsm.ManifestInfo
	format string
}

// formats lists the keywords by which documents are recognized in media types. Specific formats come first, so that
// they take precedence over wrappers such as in-toto.
var formats = []string{"cyclonedx", "spdx", "sarif", "slsa", "sbom", "in-toto", "dsse", "sigstore.bundle"}

// formatOf returns the first keyword in formats that occurs in a media type, artifact type or predicate type. It
// returns "" if no keyword occurs.
func formatOf(types string) string {
	types = strings.ToLower(types[:min(len(types), 1024)])
	if i := slices.IndexFunc(formats, func(word string) bool { return strings.Contains(types, word) }); i >= 0 {
		return formats[i]
	}
	return ""
}

// isDocument reports whether the types of an artifact and its layer suggest a document. The actual format is detected
// later, from the content.
func isDocument(artifactType string, layer fsm.Descriptor) bool {
	return layer.MediaType == ChartType || formatOf(artifactType) != "" || formatOf(layer.MediaType) != ""
}

// walk reads the attachments of one image, and tracks how many more manifest bytes and referrers it may read.
type walk struct {
	*Reader
	repo                     fsm.Repo
	bytesLeft, referrersLeft int64
}

// Cached is like Summarize, but never waits for a document, which suits pages that list many images. Documents that
// aren't cached are reported as pending, and queued for Run.
func (r *Reader) Cached(repo fsm.Repo, d digest.Digest) []Summary {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	return r.Summarize(ended, repo, d)
}

// Summarize returns the Summary of an image. For an index, that summary is followed by one for each platform that the
// repository contains. Summarize looks for documents among the referrers, under cosign's tags, and in BuildKit's
// attestation manifests. Once ctx has ended, it uses only cached documents.
func (r *Reader) Summarize(ctx context.Context, repo fsm.Repo, d digest.Digest) []Summary {
	w := &walk{Reader: r, repo: repo, bytesLeft: maxManifestBytes, referrersLeft: maxReferrers}
	summaries := []Summary{w.summarize(ctx, w.attachments(d, nil))}

	info, err := r.state.StatManifest(repo, d)
	if err != nil || !inspect.IsIndex(info.MediaType) {
		return summaries
	}

	var platforms []inspect.Entry
	attestations := map[digest.Digest][]digest.Digest{}
	for entry := range r.inspector.Entries(repo, w.manifest(info), inspect.MaxListed) {
		if image := entry.Attests(); image != "" && len(attestations[image]) < maxDocuments {
			attestations[image] = append(attestations[image], entry.Digest)
		}
		if entry.IsPlatform() && len(platforms) < maxPlatforms && r.inspector.Has(repo, entry.Digest) {
			platforms = append(platforms, entry)
		}
	}

	for _, entry := range platforms {
		summary := w.summarize(ctx, w.attachments(entry.Digest, attestations[entry.Digest]))
		summary.Platform = entry.Platform.String()
		summaries = append(summaries, summary)
	}
	return summaries
}

// attachments returns the attachments of the manifest d that may hold documents, newest first. They include the given
// attestations from the image's index.
func (w *walk) attachments(d digest.Digest, attestations []digest.Digest) []attachment {
	var found []attachment
	add := func(manifest digest.Digest, format string) {
		if info, err := w.state.StatManifest(w.repo, manifest); err == nil {
			found = append(found, attachment{ManifestInfo: info, format: format})
		}
	}

	for _, attestation := range attestations {
		add(attestation, "")
	}

	canListReferrers := true
	for _, tagged := range w.inspector.TaggedAttachments(w.repo, d) {
		switch tagged.Role {
		case inspect.RoleAttestation, inspect.RoleSBOM:
			add(tagged.Digest, "")
		case inspect.RoleReferrers:
			// Listing the referrers decodes this whole index, so it counts against the byte limit.
			info, err := w.state.StatManifest(w.repo, tagged.Digest)
			canListReferrers = err == nil && w.spend(info)
		}
	}

	if canListReferrers && w.referrersLeft > 0 {
		for _, referrer := range w.documentReferrers(d) {
			add(referrer.Digest, referrer.format)
		}
	}

	slices.SortStableFunc(found, func(a, b attachment) int { return b.Created.Compare(a.Created) })
	return found
}

// documentReferrers returns the digests and formats of the referrers whose types suggest a document.
func (w *walk) documentReferrers(d digest.Digest) []attachment {
	var found []attachment

	// An error only leaves the image with fewer reports, so that it counts as not scanned.
	_ = w.state.Referrers(w.repo, d, fsm.ReferrerQuery{Brief: true}, func(referrer fsm.Descriptor) bool {
		format := formatOf(inspect.PredicateType(referrer) + " " + referrer.ArtifactType)
		if format != "" && !inspect.IsCosignSignature(referrer) {
			found = append(found, attachment{ManifestInfo: fsm.ManifestInfo{Digest: referrer.Digest}, format: format})
		}

		w.referrersLeft--
		return w.referrersLeft > 0
	})
	return found
}

// spend deducts the size of a manifest from the remaining byte limit. It reports false if the manifest doesn't fit.
func (w *walk) spend(info fsm.ManifestInfo) bool {
	if info.Size > w.bytesLeft {
		return false
	}
	w.bytesLeft -= info.Size
	return true
}

// manifest decodes a manifest. The result is empty if the manifest exceeds the remaining byte limit or can't be read.
func (w *walk) manifest(info fsm.ManifestInfo) inspect.Manifest {
	if !w.spend(info) {
		return inspect.Manifest{}
	}
	return w.inspector.Manifest(w.repo, info.Digest, info.Size)
}

// summarize builds a Summary from attachments that are sorted newest first. If it reaches maxDocuments, it marks the
// unread attachment as invalid, so that the summary doesn't look complete.
func (w *walk) summarize(ctx context.Context, attachments []attachment) Summary {
	var summary Summary
	documentsLeft := maxDocuments

	for _, a := range attachments {
		if !summary.lacks(a.format) {
			continue
		}
		if documentsLeft == 0 {
			summary.addFailure(a, ErrInvalid)
			break
		}

		layers := w.manifest(a.ManifestInfo).Layers
		if len(layers) == 0 {
			documentsLeft--
			summary.addFailure(a, ErrInvalid)
		}

		// Start with the last layer, because cosign appends new attestations.
		for _, layer := range slices.Backward(layers) {
			if documentsLeft == 0 {
				summary.addFailure(a, ErrInvalid)
				break
			}
			documentsLeft--

			report, err := w.Read(ctx, w.repo, layer)
			if err != nil {
				summary.addFailure(a, err)
				continue
			}
			summary.add(a, report)
		}
	}
	return summary
}

// IsScanned reports whether the summaries of an image include a scan of the whole image, or a scan of every platform.
func IsScanned(summaries []Summary) bool {
	var platforms, scanned int

	for _, summary := range summaries {
		switch {
		case summary.Platform == "" && summary.Scan != nil:
			return true
		case summary.Scan != nil:
			platforms++
			scanned++
		case summary.Platform != "":
			platforms++
		}
	}
	return scanned > 0 && scanned == platforms
}

// lacks reports whether a document of the given format could fill a gap in the summary. Skipping all other documents
// keeps daily scan reports from using up maxDocuments and hiding an older SBOM.
func (s *Summary) lacks(format string) bool {
	switch format {
	case "sarif":
		return s.Scan == nil
	case "spdx":
		return s.SBOM == nil
	case "cyclonedx":
		return s.Scan == nil || s.SBOM == nil
	case "slsa":
		return s.Provenance == nil
	}
	return true
}

// add uses a document for each part of the summary that it covers, unless a newer document has already filled that
// part.
func (s *Summary) add(a attachment, report *Report) {
	document := &Attached{Report: report, Manifest: a.Digest, Pushed: a.Created, By: a.By}

	if s.Scan == nil && report.Scanned {
		s.Scan = document
	}
	if s.SBOM == nil && len(report.Packages) > 0 {
		s.SBOM = document
	}
	if s.Provenance == nil && report.Provenance != nil {
		s.Provenance = document
	}
}

// addFailure records that a document couldn't be read, unless the summary already has a newer scan and a newer SBOM.
func (s *Summary) addFailure(a attachment, err error) {
	if s.Scan != nil && s.SBOM != nil {
		return
	}

	if errors.Is(err, ErrPending) {
		s.Pending = true
	}
	if s.Invalid == "" && errors.Is(err, ErrInvalid) {
		s.Invalid = a.Digest
	}
}

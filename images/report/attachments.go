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
	maxPlatforms = 32 // manifests of an index
	maxDocuments = 20 // attachments and documents that are read for one manifest
	// These bound the work for one image with all its platforms, since a list has many images.
	maxManifestBytes = 512 << 10
	maxReferrers     = 4000
)

// Attached is a document that is attached to an image.
type Attached struct {
	*Report
	// Manifest is the manifest that has the document. Pushed and By say when it was pushed, and by which user.
	Manifest digest.Digest
	Pushed   time.Time
	By       string
}

// Summary has the newest documents of one manifest. Each may be nil, and one document may be both Scan and SBOM.
type Summary struct {
	// Platform is set for a manifest in an index, such as linux/arm64.
	Platform               string
	Scan, SBOM, Provenance *Attached
	// Pending says that a document which may be newer isn't read yet.
	Pending bool
	// Invalid is an attachment which may be newer, and is malformed or too large. It is empty if there is none.
	Invalid digest.Digest
}

// attachment is a manifest that may hold documents. Its format is a result of formatOf.
type attachment struct {
	fsm.ManifestInfo
	format string
}

// formats are the words that mark the types of documents. The specific ones come before those of wrappers.
var formats = []string{"cyclonedx", "spdx", "sarif", "slsa", "sbom", "in-toto", "dsse", "sigstore.bundle"}

// formatOf returns the first of formats that a media type, artifact type or predicate type contains, or "".
func formatOf(types string) string {
	types = strings.ToLower(types[:min(len(types), 1024)])
	if i := slices.IndexFunc(formats, func(word string) bool { return strings.Contains(types, word) }); i >= 0 {
		return formats[i]
	}
	return ""
}

// isDocument reports whether a layer of an artifact is worth reading. The content decides what it is.
func isDocument(artifactType string, layer fsm.Descriptor) bool {
	return layer.MediaType == ChartType || formatOf(artifactType) != "" || formatOf(layer.MediaType) != ""
}

// walk reads the attachments of one image. bytes and referrers are how much it may still read.
type walk struct {
	*Reader
	repo                     fsm.Repo
	bytesLeft, referrersLeft int64
}

// Cached is Summarize for lists: it waits for no document, and leaves those that aren't cached to Run.
func (r *Reader) Cached(repo fsm.Repo, d digest.Digest) []Summary {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	return r.Summarize(ended, repo, d)
}

// Summarize returns the Summary of an image. For an index, the summaries of its present platforms follow. It looks for
// documents among the referrers, under cosign's tags, and in BuildKit's attestation manifests. Once ctx has ended, it
// uses only cached documents.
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

// spend reports whether a manifest may still be read, and counts it if so.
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

func (w *walk) summarize(ctx context.Context, attachments []attachment) (s Summary) {
	left := maxDocuments
	for _, a := range attachments {
		if !s.lacks(a.format) {
			continue
		}
		if left == 0 { // the summary must not look complete
			s.add(a, nil, ErrInvalid)
			break
		}
		layers := w.manifest(a.ManifestInfo).Layers
		if len(layers) == 0 {
			left--
			s.add(a, nil, ErrInvalid)
		}
		for _, layer := range slices.Backward(layers) { // cosign appends new attestations
			if left == 0 {
				s.add(a, nil, ErrInvalid)
				break
			}
			left--
			report, err := w.Read(ctx, w.repo, layer)
			s.add(a, report, err)
		}
	}
	return s
}

// IsScanned reports whether the summaries of an image have a scan of the whole image, or one of each platform.
func IsScanned(all []Summary) bool {
	platforms, scanned := 0, 0
	for _, s := range all {
		switch {
		case s.Platform == "" && s.Scan != nil:
			return true
		case s.Scan != nil:
			platforms, scanned = platforms+1, scanned+1
		case s.Platform != "":
			platforms++
		}
	}
	return scanned > 0 && scanned == platforms
}

// lacks reports whether an older document of a format could add to the summary. Thus the reports of a daily scan are
// not all read, and don't hide an older SBOM.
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

// add takes from a document what no newer one had.
func (s *Summary) add(a attachment, r *Report, err error) {
	if err != nil {
		matters := s.Scan == nil || s.SBOM == nil
		s.Pending = s.Pending || matters && errors.Is(err, ErrPending)
		if matters && s.Invalid == "" && errors.Is(err, ErrInvalid) {
			s.Invalid = a.Digest
		}
		return
	}
	found := &Attached{Report: r, Manifest: a.Digest, Pushed: a.Created, By: a.By}
	if s.Scan == nil && r.Scanned {
		s.Scan = found
	}
	if s.SBOM == nil && len(r.Packages) > 0 {
		s.SBOM = found
	}
	if s.Provenance == nil && r.Provenance != nil {
		s.Provenance = found
	}
}

package report

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
)

const (
	maxParts     = 32 // manifests of an index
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

// Layer is a layer of a manifest that may hold a document.
type Layer struct {
	MediaType string        `json:"mediaType"`
	Digest    digest.Digest `json:"digest"`
}

// manifest has the parts of a manifest or an index that lead to documents.
type manifest struct {
	Layers    []Layer `json:"layers"`
	Manifests []struct {
		Digest      digest.Digest                               `json:"digest"`
		Platform    *struct{ OS, Architecture, Variant string } `json:"platform"`
		Annotations struct {
			Attests digest.Digest `json:"vnd.docker.reference.digest"` // set in BuildKit's attestation manifests
		} `json:"annotations"`
	} `json:"manifests"`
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

// IsDocument reports whether a layer of an artifact is worth reading. The content decides what it is.
func IsDocument(artifactType string, layer Layer) bool {
	return layer.MediaType == ChartType || formatOf(artifactType) != "" || formatOf(layer.MediaType) != ""
}

// walk reads the attachments of one image. bytes and referrers are how much it may still read.
type walk struct {
	*Reader
	repo             fsm.Repo
	bytes, referrers int64
}

// Cached is Summarize for lists: it waits for no document, and leaves those that aren't cached to Run.
func (r *Reader) Cached(repo fsm.Repo, d digest.Digest) []Summary {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	return r.Summarize(ended, repo, d)
}

// Summarize returns the Summary of an image. For an index, those of its platforms follow. Documents are found among
// referrers, under cosign's tags, and in BuildKit's attestation manifests. When ctx has ended, only the cache is used.
func (r *Reader) Summarize(ctx context.Context, repo fsm.Repo, d digest.Digest) []Summary {
	w := &walk{Reader: r, repo: repo, bytes: maxManifestBytes, referrers: maxReferrers}
	out := []Summary{w.summarize(ctx, w.attachments(d, nil))}
	info, err := w.state.StatManifest(w.repo, d)
	if err != nil || info.MediaType != fsm.TypeOCIIndex && info.MediaType != fsm.TypeDockerList {
		return out
	}
	parts := w.manifest(info).Manifests
	attestations := map[digest.Digest][]digest.Digest{}
	for _, part := range parts {
		if of := part.Annotations.Attests; of != "" && len(attestations[of]) < maxDocuments {
			attestations[of] = append(attestations[of], part.Digest)
		}
	}
	for _, part := range parts {
		if p := part.Platform; p != nil && part.Annotations.Attests == "" && len(out) <= maxParts {
			s := w.summarize(ctx, w.attachments(part.Digest, attestations[part.Digest]))
			s.Platform = line(strings.TrimSuffix(p.OS+"/"+p.Architecture+"/"+p.Variant, "/"))
			out = append(out, s)
		}
	}
	return out
}

// attachments returns the attachments of a manifest that may hold documents, and the listed ones. The newest is first.
func (w *walk) attachments(d digest.Digest, listed []digest.Digest) (out []attachment) {
	for _, listed := range listed {
		out = append(out, attachment{ManifestInfo: fsm.ManifestInfo{Digest: listed}})
	}
	referrers := true
	for _, tag := range fsm.AttachedTags(d) {
		found, err := w.state.ResolveTag(w.repo, tag)
		switch _, ending, _ := strings.Cut(string(tag), "."); {
		case err != nil:
		case ending == "": // State.Referrers reads the whole index under this tag
			info, err := w.state.StatManifest(w.repo, found)
			referrers = err == nil && w.spend(info)
		case ending != "sig":
			out = append(out, attachment{ManifestInfo: fsm.ManifestInfo{Digest: found}})
		}
	}
	if referrers && w.referrers > 0 {
		// After an error the image has fewer reports, which counts as not scanned.
		_ = w.state.Referrers(w.repo, d, fsm.ReferrerQuery{Brief: true}, func(found fsm.Descriptor) bool {
			predicate := found.Annotations["dev.sigstore.bundle.predicateType"]
			format := formatOf(predicate + " " + found.ArtifactType)
			if format != "" && predicate != "https://sigstore.dev/cosign/sign/v1" {
				out = append(out, attachment{fsm.ManifestInfo{Digest: found.Digest}, format})
			}
			w.referrers--
			return w.referrers > 0
		})
	}
	for i, a := range out {
		out[i].ManifestInfo, _ = w.state.StatManifest(w.repo, a.Digest) // a missing one is removed below
	}
	out = slices.DeleteFunc(out, func(a attachment) bool { return a.Digest == "" })
	slices.SortStableFunc(out, func(a, b attachment) int { return b.Created.Compare(a.Created) })
	return out
}

// spend reports whether a manifest may still be read, and counts it if so.
func (w *walk) spend(info fsm.ManifestInfo) bool {
	if info.Size > w.bytes {
		return false
	}
	w.bytes -= info.Size
	return true
}

// manifest returns a parsed manifest. It is empty if the manifest is too large or can't be read.
func (w *walk) manifest(info fsm.ManifestInfo) (out manifest) {
	if w.spend(info) {
		if body, err := w.state.ManifestBody(w.repo, info.Digest); err == nil {
			_ = json.Unmarshal(body, &out) // fields that don't fit stay empty
		}
	}
	return out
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

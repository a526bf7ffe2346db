package report

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"pier/fsm"
	"pier/images/inspect"
)

const (
	// maxArtifactLayers limits the layers that ReadArtifact looks at, and maxArtifactDocuments limits the documents
	// that it returns.
	maxArtifactLayers    = 20
	maxArtifactDocuments = 4
)

// Worst merges the summaries of an index and its platforms into one that has the scan with the most severe findings.
// A clean scan is left out unless every platform was scanned, because another platform may have findings.
func Worst(summaries []Summary) Summary {
	var merged Summary
	for _, summary := range summaries {
		merged.mergeStatus(summary)
		if summary.Scan == nil {
			continue
		}

		if merged.Scan == nil || summary.Scan.Counts.Compare(merged.Scan.Counts) > 0 {
			merged.Scan = summary.Scan
		}
	}

	isClean := merged.Scan != nil && len(merged.Scan.Findings) == 0
	if isClean && !IsScanned(summaries) {
		merged.Scan = nil
	}
	return merged
}

// ForPlatform returns the newest documents that apply to one platform of an image. Documents that are attached to the
// index itself apply to every platform.
func ForPlatform(summaries []Summary, platform string) Summary {
	var merged Summary
	for _, summary := range summaries {
		if summary.Platform != "" && summary.Platform != platform {
			continue
		}

		merged.mergeStatus(summary)
		merged.Scan = newer(merged.Scan, summary.Scan)
		merged.SBOM = newer(merged.SBOM, summary.SBOM)
		merged.Provenance = newer(merged.Provenance, summary.Provenance)
	}
	return merged
}

// mergeStatus records in s that other has pending or invalid documents.
func (s *Summary) mergeStatus(other Summary) {
	s.Pending = s.Pending || other.Pending
	s.Invalid = cmp.Or(s.Invalid, other.Invalid)
}

// newer returns the document that was pushed later. Either may be nil.
func newer(a, b *Attached) *Attached {
	if a == nil || (b != nil && b.Pushed.After(a.Pushed)) {
		return b
	}
	return a
}

// Artifact holds the documents in the layers of one manifest.
type Artifact struct {
	Documents []*Attached
	// Pending reports that a layer could not be read yet.
	Pending bool
	// Invalid explains why a layer is malformed or too large. It is nil if there is no such layer.
	Invalid error
}

// ReadArtifact reads up to four documents from the layers of a manifest. It starts with the last layer, because cosign
// appends new attestations.
func (r *Reader) ReadArtifact(
	ctx context.Context, repo fsm.Repo, info fsm.ManifestInfo, manifest inspect.Manifest,
) Artifact {
	artifactType := cmp.Or(manifest.ArtifactType, manifest.Config.MediaType)
	lastLayers := manifest.Layers[max(len(manifest.Layers)-maxArtifactLayers, 0):]

	var artifact Artifact
	for _, layer := range slices.Backward(lastLayers) {
		if len(artifact.Documents) == maxArtifactDocuments {
			break
		}
		if !isDocument(artifactType, layer) {
			continue
		}

		report, err := r.Read(ctx, repo, layer)
		switch {
		case err == nil:
			document := &Attached{Report: report, Manifest: info.Digest, Pushed: info.Created, By: info.By}
			artifact.Documents = append(artifact.Documents, document)
		case errors.Is(err, ErrPending):
			artifact.Pending = true
		case errors.Is(err, ErrInvalid):
			artifact.Invalid = err
		}
	}
	return artifact
}

package report

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"pier/fsm"
	"pier/images/inspect"
	"pier/internal/model"
	"pier/internal/oci"
)

const (
	// maxArtifactLayers limits the layers that ReadArtifact looks at, and maxArtifactDocuments limits the documents
	// that it returns.
	maxArtifactLayers    = 20
	maxArtifactDocuments = 4
)

// Artifact holds the documents in the layers of one manifest.
type Artifact struct {
	Documents []*Attached
	// Pending reports that a layer could not be read yet.
	Pending bool
	// Invalid explains why a layer is malformed or too large. It is nil if there is no such layer.
	Invalid error
}

// ReadArtifact reads up to four documents from the layers of a manifest. It starts with the last layer, because cosign
// appends new attestations. Reader explains done.
func (r *Reader) ReadArtifact(
	ctx context.Context, repo oci.Repo, info fsm.ManifestInfo, manifest inspect.Manifest,
) (_ Artifact, done func()) {
	call := r.newReading(ctx, repo)
	artifactType := cmp.Or(manifest.ArtifactType, manifest.Config.MediaType)
	lastLayers := manifest.Layers[max(len(manifest.Layers)-maxArtifactLayers, 0):]

	role := manifest.Annotations[model.AnnotationScanRole]
	isScanResult := role == model.ScanReport || role == model.ScanSBOM

	var artifact Artifact
	for _, layer := range slices.Backward(lastLayers) {
		if len(artifact.Documents) == maxArtifactDocuments {
			break
		}
		if !isScanResult && !isDocument(artifactType, layer) {
			continue
		}

		report, err := call.readHeader(layer)
		switch {
		case err == nil:
			document := attachment{info: info, manifest: manifest}.document(report)
			artifact.Documents = append(artifact.Documents, document)
		case errors.Is(err, ErrPending):
			artifact.Pending = true
		case errors.Is(err, ErrInvalid):
			artifact.Invalid = err
		}
	}

	loaded := call.load(artifact.Documents, true)
	for _, err := range loaded.failed {
		if errors.Is(err, errNoMemory) {
			artifact.Invalid = err
		} else {
			artifact.Pending = true
		}
	}

	hasFailed := func(document *Attached) bool { return loaded.failed[document] != nil }
	artifact.Documents = slices.DeleteFunc(artifact.Documents, hasFailed)
	return artifact, loaded.done
}

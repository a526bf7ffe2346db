package harness

import (
	"fmt"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/test/kit/image"
)

// NewReport returns a unique Grype report without findings, as `oras attach` would attach it to an image. All reports
// for an image have the same size.
func NewReport(subject Image) Image {
	document := fmt.Appendf(nil, `{"matches":[],"descriptor":{"name":"grype"},"nonce":"%x"}`, image.RandomBytes(16))
	return NewAttachment(subject, "application/vnd.grype.report+json", document)
}

// NewAttachment returns an artifact that attaches one document to an image. Its Tag is its digest, so Client.Push
// sets no tag.
func NewAttachment(subject Image, artifactType string, document []byte) Image {
	config := image.NewBlob(v1.MediaTypeEmptyJSON, []byte("{}"))
	layer := image.NewBlob(artifactType, document)

	subjectType := v1.MediaTypeImageManifest
	if len(subject.Platforms) > 0 {
		subjectType = v1.MediaTypeImageIndex
	}

	manifest := image.Manifest{
		ArtifactType: artifactType,
		Config:       config.Descriptor,
		Layers:       image.Descriptors(layer),
		Subject:      new(image.Describe(subjectType, subject.Manifest)),
		Annotations:  map[string]string{v1.AnnotationCreated: time.Now().Format("2006-01-02T15:04:05.000000000Z07:00")},
	}.Build()

	return Image{
		Repo:     subject.Repo,
		Tag:      manifest.Digest.String(),
		Blobs:    image.ByDigest(config, layer),
		Manifest: manifest.Body,
		Digest:   manifest.Digest,
	}
}

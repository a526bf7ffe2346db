package apitest

import (
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/oci"
	"pier/test/kit/cosign"
)

// File describes an artifact that contains a single file, like those that `oras push` and `oras attach` create.
type File struct {
	// Type is both the artifact type and the media type of the file.
	Type    string
	Name    string
	Content []byte

	// Subject is the manifest that the artifact is attached to, if any.
	Subject digest.Digest
	// If Tag is empty, the artifact is pushed by its digest.
	Tag string
	// If User is empty, the artifact is pushed anonymously.
	User string
}

// PushFile pushes a file as an artifact through the first node, and returns the digest of its manifest.
func (f *Fixture) PushFile(repo string, file File) digest.Digest {
	f.Helper()

	configType := v1.MediaTypeEmptyJSON
	if strings.Contains(file.Type, "helm") {
		configType = "application/vnd.cncf.helm.config.v1+json"
	}

	artifact := cosign.New(configType, []byte("{}"), file.Type, file.Content)
	artifact.Tag = file.Tag
	artifact.Manifest.ArtifactType = file.Type
	artifact.Manifest.Layers[0].Annotations = map[string]string{v1.AnnotationTitle: file.Name}
	if file.Subject != "" {
		artifact.Manifest.Subject = new(f.Describe(repo, file.Subject))
		artifact.Manifest.Annotations = map[string]string{v1.AnnotationCreated: time.Now().Format(time.RFC3339)}
	}

	if file.User != "" {
		return f.PushArtifact(repo, artifact, f.As(file.User))
	}
	return f.PushArtifact(repo, artifact)
}

// Describe returns the descriptor of a manifest that has been pushed, for use as a subject or as an entry of an index.
func (f *Fixture) Describe(repo string, manifest digest.Digest) v1.Descriptor {
	f.Helper()

	info, err := f.Nodes[0].State.StatManifest(oci.Repo(repo), manifest)
	f.Must(info, err)
	return v1.Descriptor{MediaType: info.MediaType, Digest: manifest, Size: info.Size}
}

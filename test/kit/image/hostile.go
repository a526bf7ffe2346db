package image

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// Hostile describes an image that is much cheaper to store than to inspect.
type Hostile struct {
	// Width is the number of platforms, and Depth is the number of indexes above them, which must be at least 1.
	Width, Depth int
	// Repeats is how often each manifest lists each of its references.
	Repeats int
	// Padding is the number of bytes by which each manifest is enlarged, except for the root.
	Padding int
	// Parents is the number of further indexes that list the root.
	Parents int
	// Attachments is the number of signatures, and also of reports, on the root and on each of its parents.
	Attachments int
}

// Build returns the image's blobs, all manifests in an order in which they can be pushed, and the topmost index. That
// root has a subject, so that a signature policy has to find out whether it is an attachment.
func (h Hostile) Build() (blobs, manifests []Blob, root Blob) {
	config := NewBlob(v1.MediaTypeImageConfig, []byte("{}"))
	text := NewBlob("application/json", fmt.Appendf(nil, "{%x%s}", RandomBytes(8), bytes.Repeat([]byte(" "), 1<<20-18)))
	layers := slices.Repeat(Descriptors(text), h.Repeats)

	padding := func() map[string]string { return Note(fmt.Sprint(len(manifests), strings.Repeat(" ", h.Padding))) }
	add := func(manifest Blob) v1.Descriptor {
		manifests = append(manifests, manifest)
		return manifest.Descriptor
	}

	var entries []v1.Descriptor
	for n := range h.Width {
		entry := add(Manifest{Config: config.Descriptor, Layers: layers, Annotations: padding()}.Build())
		entry.Platform = &v1.Platform{OS: "linux", Architecture: fmt.Sprint("a", n)}
		entries = append(entries, entry)
	}

	// One real image keeps the index from passing as a collection of files.
	archive := RandomLayer(10)
	entries = append(entries, add(Manifest{Config: config.Descriptor, Layers: Descriptors(archive)}.Build()))

	for range h.Depth - 1 {
		entries = []v1.Descriptor{add(Index{Manifests: slices.Repeat(entries, h.Repeats), Annotations: padding()}.Build())}
	}

	root = Index{Manifests: entries, Subject: new(Describe(v1.MediaTypeImageManifest, []byte("absent")))}.Build()
	subjects := []v1.Descriptor{add(root)}
	for range h.Parents {
		parent := Index{Manifests: slices.Repeat(Descriptors(root), h.Repeats), Annotations: padding()}
		subjects = append(subjects, add(parent.Build()))
	}

	types := []string{"application/vnd.dev.sigstore.bundle.v0.3+json", "application/sarif+json"}
	for _, subject := range subjects {
		for _, artifactType := range slices.Repeat(types, h.Attachments) {
			add(Manifest{
				ArtifactType: artifactType, Subject: &subject, Config: config.Descriptor, Layers: layers, Annotations: padding(),
			}.Build())
		}
	}

	return []Blob{config, text, archive}, manifests, root
}

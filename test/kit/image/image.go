package image

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// Blob is a layer, a configuration, a manifest or an index, together with the descriptor that refers to it.
type Blob struct {
	v1.Descriptor
	Body []byte
}

// NewBlob returns a Blob that holds body and its descriptor. It doesn't copy body.
func NewBlob(mediaType string, body []byte) Blob {
	return Blob{Descriptor: Describe(mediaType, body), Body: body}
}

// RandomLayer returns a layer with the given number of random bytes. The layer has the media type of a tar archive, but
// can't be unpacked.
func RandomLayer(size int) Blob {
	return NewBlob(v1.MediaTypeImageLayer, RandomBytes(size))
}

// RandomConfig returns a small image configuration with a unique digest.
func RandomConfig() Blob {
	return NewBlob(v1.MediaTypeImageConfig, fmt.Appendf(nil, `{"nonce":"%x"}`, RandomBytes(16)))
}

// RandomBytes returns n random bytes.
func RandomBytes(n int) []byte {
	data := make([]byte, n)
	_, _ = rand.Read(data) // crypto/rand.Read never fails.
	return data
}

// Describe returns a descriptor with the SHA-256 digest and the size of body.
func Describe(mediaType string, body []byte) v1.Descriptor {
	return v1.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(body), Size: int64(len(body))}
}

// Descriptors returns the descriptors of the blobs, in the same order.
func Descriptors(blobs ...Blob) []v1.Descriptor {
	descriptors := make([]v1.Descriptor, len(blobs))
	for i, blob := range blobs {
		descriptors[i] = blob.Descriptor
	}
	return descriptors
}

// ByDigest maps the digest of each blob to its bytes.
func ByDigest(blobs ...Blob) map[digest.Digest][]byte {
	bodies := make(map[digest.Digest][]byte, len(blobs))
	for _, blob := range blobs {
		bodies[blob.Digest] = blob.Body
	}
	return bodies
}

// Manifest is an image manifest in which a test sets only the fields that it cares about.
type Manifest v1.Manifest

// Build encodes the manifest as compact JSON with schema version 2. The media type defaults to that of an OCI manifest.
// Equal manifests get the same digest.
func (m Manifest) Build() Blob {
	m.SchemaVersion = 2
	m.MediaType = cmp.Or(m.MediaType, v1.MediaTypeImageManifest)
	if m.Layers == nil {
		m.Layers = []v1.Descriptor{} // The specification requires an array, and nil would be encoded as null.
	}

	return encode(m.MediaType, m)
}

// Index is an image index in which a test sets only the fields that it cares about. An index without entries is the
// cheapest manifest to push, because it needs no blobs. Add an annotation to make its digest unique.
type Index v1.Index

// Build encodes the index as compact JSON with schema version 2. The media type defaults to that of an OCI index.
// Equal indexes get the same digest.
func (i Index) Build() Blob {
	i.SchemaVersion = 2
	i.MediaType = cmp.Or(i.MediaType, v1.MediaTypeImageIndex)
	if i.Manifests == nil {
		i.Manifests = []v1.Descriptor{} // The specification requires an array, and nil would be encoded as null.
	}

	return encode(i.MediaType, i)
}

// Note returns a single annotation with the given text. Tests use it to make a manifest unique, large or recognizable.
func Note(text string) map[string]string {
	return map[string]string{"note": text}
}

func encode(mediaType string, manifest any) Blob {
	body, _ := json.Marshal(manifest) // Encoding strings, numbers and bytes can't fail.
	return NewBlob(mediaType, body)
}

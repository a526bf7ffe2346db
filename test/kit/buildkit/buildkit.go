package buildkit

import (
	"bytes"
	"embed"
	"encoding/hex"
	"encoding/json"
	"maps"
	"regexp"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/test/kit/image"
)

//go:embed testdata
var recordings embed.FS

var invocationID = regexp.MustCompile(`"invocationId":"(\w+)"`)

// Form selects one of the two ways in which BuildKit stores attestations and caches.
type Form string

const (
	// Current makes an attestation a referrer of its platform, and a cache an image manifest.
	Current Form = "current"
	// Older makes an attestation only an entry of its index, and a cache an index of blobs.
	Older Form = "older"
)

// Export is an image or a cache, with its parts in the order in which BuildKit pushes them.
type Export struct {
	Blobs []image.Blob
	// Children holds the manifests that are pushed by digest: the platform and its attestation. A cache has none.
	Children []image.Blob
	// Root is the manifest that gets the tag.
	Root image.Blob
}

// Source is one revision of a service. All its builds have the same platform manifest, as cached builds do.
type Source struct {
	Platform, Config image.Blob
	Layers           []image.Blob

	changes changes
}

// NewSource returns a revision with unique layers.
func NewSource() Source {
	s := Source{changes: changes{}}
	for _, old := range decode[v1.Manifest](read("platform")).Layers {
		layer := image.NewBlob(old.MediaType, image.RandomBytes(int(old.Size)))
		s.changes[old.Digest.Encoded()] = layer.Digest.Encoded()
		s.Layers = append(s.Layers, layer)
	}

	for _, diffID := range decode[v1.Image](read("config")).RootFS.DiffIDs {
		s.changes.randomize(diffID.Encoded())
	}

	s.Config = s.changes.derive("config")
	s.Platform = s.changes.derive("platform")
	return s
}

// Build returns a new build, which has its own provenance and therefore its own index.
func (s Source) Build(form Form) Export {
	folder := string(form) + "/"

	c := maps.Clone(s.changes)
	c.randomize(string(invocationID.FindSubmatch(read(folder + "provenance"))[1]))

	provenance := c.derive(folder + "provenance")
	config := c.derive(folder + "attestation-config")
	attestation := c.derive(folder + "attestation")

	return Export{
		Blobs:    append(slices.Clone(s.Layers), s.Config, provenance, config),
		Children: []image.Blob{s.Platform, attestation},
		Root:     c.derive(folder + "index"),
	}
}

// Cache returns the cache that each build of the revision exports.
func (s Source) Cache(form Form) Export {
	c := maps.Clone(s.changes)
	config := c.derive("cache-config")

	return Export{Blobs: append(slices.Clone(s.Layers), config), Root: c.derive(string(form) + "/cache")}
}

// changes maps texts in the recordings to replacements of the same length, so that the recorded sizes stay right.
type changes map[string]string

func (c changes) randomize(text string) {
	c[text] = hex.EncodeToString(image.RandomBytes(len(text)))[:len(text)]
}

// derive applies the changes to a recording, and adds its new digest to them. Only a manifest gets a media type.
func (c changes) derive(name string) image.Blob {
	recorded := read(name)

	body := recorded
	for old, replacement := range c {
		body = bytes.ReplaceAll(body, []byte(old), []byte(replacement))
	}

	blob := image.NewBlob(decode[struct{ MediaType string }](body).MediaType, body)
	c[digest.FromBytes(recorded).Encoded()] = blob.Digest.Encoded()
	return blob
}

func read(name string) []byte {
	data, err := recordings.ReadFile("testdata/" + name + ".json")
	if err != nil {
		panic(err)
	}
	return data
}

func decode[T any](data []byte) T {
	var value T
	if err := json.Unmarshal(data, &value); err != nil {
		panic(err)
	}
	return value
}

package inspect

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/internal/oci"
)

// Category identifies a kind of artifact, such as charts or SPDX documents. It is finer than Kind, because retention
// counts each category separately. The zero value stands for container images in any format, including their indexes.
type Category struct {
	// Type is the media type that identifies the artifact, or "" for an image. It is untrusted text.
	Type string
	// IsAttached is true for a referrer, which must not compete with its subject even if both have the same type.
	IsAttached bool
}

// IsImage reports whether the category is that of ordinary container images.
func (c Category) IsImage() bool { return c == Category{} }

// Name returns what users call an artifact of a well-known type, or "" for any other type.
func (c Category) Name() string {
	switch c.Type {
	case "":
		return "image"
	case helmConfigType:
		return "chart"
	case oci.TypeBuildCacheConfig:
		return "build cache"
	}
	return ""
}

// categorized is a result of Reader.Category.
type categorized struct {
	category Category
	err      error
}

// Category classifies a stored manifest by the media types that it declares. An index without a type of its own is an
// image if it lists one, and otherwise has the type of its first entry.
//
// Category returns ErrUnreadable or ErrBudget if the manifest or a decisive entry can't be interpreted. It also returns
// context.Canceled, and the errors of fsm.State.Manifest. The result for an index is remembered even if some entries
// are missing, so don't use one Reader for several repositories.
func (r *Reader) Category(ctx context.Context, repo oci.Repo, d digest.Digest) (Category, error) {
	if known, ok := r.categories.Get(d); ok {
		return known.category, known.err
	}

	category, err := r.categorize(ctx, repo, d)
	if err == nil || errors.Is(err, ErrUnreadable) || errors.Is(err, ErrBudget) {
		r.categories.Add(d, categorized{category, err})
	}
	return category, err
}

func (r *Reader) categorize(ctx context.Context, repo oci.Repo, d digest.Digest) (Category, error) {
	manifest, err := r.decodeAnySize(repo, d)
	if err != nil {
		return Category{}, err
	}

	artifactType := manifest.declaredType()
	if artifactType == "" && len(manifest.Manifests) > 0 {
		artifactType, err = r.Inspect(ctx, repo).typeOfEntries(manifest)
	}

	return Category{Type: shortType(artifactType), IsAttached: manifest.Subject.Digest != ""}, err
}

// decodeAnySize is like Inspection.Manifest, but has no budget, which the largest manifests would exceed.
func (r *Reader) decodeAnySize(repo oci.Repo, d digest.Digest) (Manifest, error) {
	body, err := r.state.ManifestBody(repo, d)
	if err != nil {
		return Manifest{}, err
	}

	if len(body) > MaxListed {
		r.decodingLarge.Lock()
		defer r.decodingLarge.Unlock()
	}

	manifest, err := DecodeManifest(body)
	if err != nil {
		return Manifest{}, unreadableManifest(d, err)
	}
	return manifest, nil
}

// typeOfEntries returns "" if an index lists an image, and otherwise the type of its first entry.
func (in *Inspection) typeOfEntries(index Manifest) (string, error) {
	var first string

	for entry := range in.Entries(index, MaxDecoded) {
		if entry.IsAttestation() {
			continue
		}

		entryType, err := in.typeOfEntry(entry)
		if err != nil || entryType == "" {
			return "", err
		}
		first = cmp.Or(first, entryType)
	}

	return cmp.Or(first, oci.TypeBuildAttestation), nil
}

// typeOfEntry returns the declaredType of a listed manifest.
func (in *Inspection) typeOfEntry(entry Entry) (string, error) {
	listed, err := in.Manifest(entry.Digest, oci.MaxManifest)

	switch {
	case errors.Is(err, fsm.ErrManifestUnknown) && entry.IsPlatform():
		return entry.ArtifactType, nil // Sparse and mirrored indexes lack some of their platforms.
	case errors.Is(err, fsm.ErrManifestUnknown):
		return cmp.Or(entry.ArtifactType, entry.MediaType), nil
	case err == nil && len(listed.Manifests) > 0:
		return "", ErrBudget // Entries has left this nested index closed.
	}
	return listed.declaredType(), err
}

// imageLayerTypes matches the media types of an image's layers, including encrypted and lazily loaded ones.
var imageLayerTypes = regexp.MustCompile(`^$|[./-]tar|\.image\.`)

// declaredType returns the media type that says what sort of artifact a manifest is. It returns "" for an image, and
// for an index that leaves the question to its entries.
func (m Manifest) declaredType() string {
	if _, isCache := m.asBuildCache(); isCache {
		return oci.TypeBuildCacheConfig
	}

	// Some tools repeat the type of an image's configuration as its artifact type.
	if m.ArtifactType != "" && m.ArtifactType != v1.MediaTypeImageConfig && m.ArtifactType != dockerConfigType {
		return m.ArtifactType
	}

	isImageLayer := func(layer oci.Descriptor) bool { return imageLayerTypes.MatchString(layer.MediaType) }
	hasImageLayers := len(m.Layers) == 0 || slices.ContainsFunc(m.Layers, isImageLayer)
	if hasImageLayers && !m.declaresNoFileSystem() {
		return ""
	}

	// Cosign gives all its files the configuration type of an image.
	hasGenericConfig := MayBeImageConfig(m.Config.MediaType) || m.Config.MediaType == v1.MediaTypeEmptyJSON
	if hasGenericConfig && len(m.Layers) > 0 && !m.isModel() {
		return cmp.Or(m.Layers[0].MediaType, m.Config.MediaType)
	}
	return m.Config.MediaType
}

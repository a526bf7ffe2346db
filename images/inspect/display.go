package inspect

import (
	"cmp"
	"context"
	"path"
	"slices"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/fsm"
	"pier/internal/jsonlimit"
	"pier/internal/oci"
)

// MaxShownManifest and MaxShownConfig are the byte limits for displaying a single image. They are higher than the
// limits for a row in a list, because only one image has to be decoded.
const (
	MaxShownManifest = 256 << 10
	MaxShownConfig   = 1 << 20
)

// Display reads an image for a page or a list, which must not fail because of one odd image. Whatever it can't read or
// understand comes back empty, so its results prove nothing. Code that permits, deletes, or calls a copy complete uses
// Inspection instead. A Display shares the budget of its Inspection, and isn't safe for concurrent use.
type Display struct{ in *Inspection }

// ForDisplay returns the lenient view of an inspection.
func (in *Inspection) ForDisplay() Display { return Display{in} }

// ForDisplay begins an inspection like Inspect, and returns its lenient view.
func (r *Reader) ForDisplay(ctx context.Context, repo oci.Repo) Display {
	return r.Inspect(ctx, repo).ForDisplay()
}

// decodeForDisplay decodes as much of a JSON document as fits T. Fields whose values have the wrong type stay empty,
// and all do if their lists would take more than budget bytes.
func decodeForDisplay[T any](data []byte, budget int64) T {
	var value T
	_ = jsonlimit.Unmarshal(data, &value, budget)
	return value
}

// Manifest decodes as much of a stored manifest as possible. The result is empty if the manifest is missing, damaged,
// larger than limit bytes, or beyond the budget.
func (v Display) Manifest(d digest.Digest, limit int64) Manifest {
	body, _ := v.in.body(d, limit)

	manifest := decodeForDisplay[Manifest](body, oci.MaxDecodedManifest)
	v.in.chargeDescriptors(manifest)
	return manifest
}

// Config decodes the configuration of an image. The result is empty if the configuration is missing, is not JSON, is
// larger than limit bytes, or can't be read before ctx ends.
func (v Display) Config(ctx context.Context, image Manifest, limit int64) Config {
	return decodeForDisplay[Config](v.blob(ctx, image.Config.Digest, limit), maxDecodedConfig)
}

func (v Display) blob(ctx context.Context, d digest.Digest, limit int64) []byte {
	data, err := v.in.readBlob(ctx, d, limit)
	if err != nil {
		return nil
	}
	return data
}

// Attachments returns as much of Inspection.Attachments as can be read.
func (v Display) Attachments(d digest.Digest) []Attachment {
	attachments, _ := v.in.Attachments(d)
	return attachments
}

// Description returns the standard OCI description of an image, from its annotations or else from its labels. It
// returns "" if the image has no description or can't be read.
func (v Display) Description(ctx context.Context, d digest.Digest) string {
	manifest := v.Manifest(d, MaxListed)
	if text := manifest.Annotations[v1.AnnotationDescription]; text != "" {
		return text
	}

	image := v.Select(manifest, "").Manifest
	if text := image.Annotations[v1.AnnotationDescription]; text != "" {
		return text
	}
	return v.Config(ctx, image, MaxShownConfig).Runtime.Labels[v1.AnnotationDescription]
}

// LayerSet returns the layers of a stored image. For an index, it uses the platform that Select chooses.
func (v Display) LayerSet(d digest.Digest, platform string) map[digest.Digest]bool {
	selected := v.Select(v.Manifest(d, MaxShownManifest), platform)

	layers := make(map[digest.Digest]bool)
	for _, layer := range selected.Manifest.Layers {
		layers[layer.Digest] = true
	}

	return layers
}

// IsBuildCacheForDisplay reports whether a stored manifest is a BuildKit cache, in either form. It is false for a
// manifest that is unreadable, or too large for a list.
func (r *Reader) IsBuildCacheForDisplay(repo oci.Repo, d digest.Digest) bool {
	size, _ := r.buildCacheSize(repo, d)
	return size > 0
}

// SizeForDisplay returns the size in bytes to show for an image, given the ImageSize that the state has recorded. The
// state leaves out the layers of a build cache in index form, and can't count them without a new command level.
func (r *Reader) SizeForDisplay(repo oci.Repo, d digest.Digest, recorded int64) int64 {
	if d == "" || recorded > MaxDecoded {
		return recorded
	}

	size, _ := r.buildCacheSize(repo, d) // Only the recorded size is known for a deleted manifest.
	return max(size, recorded)
}

// AttachedTo returns the image to which the manifest d was attached by a push under tag, and the Attachment.Kind. The
// tag is empty for a push by digest. The subject is empty for an ordinary tag, and for an untagged manifest that has no
// subject or no longer exists.
func (v Display) AttachedTo(tag oci.Tag, d digest.Digest) (subject digest.Digest, kind string) {
	image, isAttachmentTag := fsm.SubjectOfTag(tag)
	if tag != "" && !isAttachmentTag {
		return "", ""
	}

	// An ordinary image remains one, even with a subject or under the tag of a signature.
	manifest := v.Manifest(d, MaxListed)
	if len(manifest.Layers) > 0 && manifest.Kind() == KindImage {
		return "", ""
	}
	if isAttachmentTag {
		return image, cmp.Or(kindsByRole[rolesBySuffix[path.Ext(string(tag))]], "Other")
	}

	referrer := oci.Descriptor{ArtifactType: manifest.Type(""), Annotations: manifest.Annotations}
	return manifest.Subject.Digest, DescribeReferrer(referrer).Kind
}

// LooksAttached recognizes an attachment that names no subject, and that has lost the tag or the index that tied it to
// its image. That happens whenever cosign 2 adds a signature, or a client rewrites its index of referrers.
func (v Display) LooksAttached(d digest.Digest) bool {
	manifest := v.Manifest(d, MaxListed)

	if len(manifest.Manifests) > 0 {
		lacksSubject := func(entry Entry) bool { return v.Manifest(entry.Digest, MaxListed).Subject.Digest == "" }
		return !slices.ContainsFunc(manifest.Manifests, lacksSubject)
	}

	isOtherContent := func(layer oci.Descriptor) bool { return !oci.IsStatementType(layer.MediaType) }
	return len(manifest.Layers) > 0 && !slices.ContainsFunc(manifest.Layers, isOtherContent)
}

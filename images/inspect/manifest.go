package inspect

import (
	"bytes"
	"cmp"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/jsonlimit"
	"pier/internal/oci"
)

// MaxDepth is how many levels of nested indexes Pier follows when it inspects or copies an image.
const MaxDepth = 8

const (
	dockerConfigType = "application/vnd.docker.container.image.v1+json"
	helmConfigType   = "application/vnd.cncf.helm.config.v1+json"
)

// Manifest is a decoded image manifest or index, in the OCI or the Docker format. An image manifest has Config and
// Layers, and an index has Manifests.
type Manifest struct {
	ArtifactType string            `json:"artifactType"`
	Config       oci.Descriptor    `json:"config"`
	Layers       []oci.Descriptor  `json:"layers"`
	Manifests    []Entry           `json:"manifests"`
	Subject      oci.Descriptor    `json:"subject"`
	Annotations  map[string]string `json:"annotations"`
}

// DecodeManifest decodes an image manifest or an index. It returns an empty Manifest if body is not JSON. The caller
// must limit the size of body.
func DecodeManifest(body []byte) Manifest {
	return decode[Manifest](body, oci.MaxDecodedManifest)
}

// decode decodes as much of a JSON document as fits T. Fields whose values have the wrong type stay empty, and
// all do if their lists would take more than budget bytes.
func decode[T any](data []byte, budget int64) T {
	var value T
	_ = jsonlimit.Unmarshal(data, &value, budget)
	return value
}

// Subject returns the digest in a manifest's subject field, or "" if the manifest has no valid subject. It is much
// cheaper than DecodeManifest, for callers that scan many manifests.
func Subject(body []byte) digest.Digest {
	if !bytes.Contains(body, []byte(`"subject"`)) {
		return ""
	}

	manifest := decode[struct{ Subject struct{ Digest string } }](body, oci.MaxDecodedManifest)
	subject, err := oci.ParseDigest(manifest.Subject.Digest)
	if err != nil {
		return ""
	}
	return subject
}

// IsIndex reports whether mediaType is that of an OCI index or a Docker manifest list.
func IsIndex(mediaType string) bool {
	return mediaType == oci.TypeOCIIndex || mediaType == oci.TypeDockerList
}

// Kind says what sort of content a manifest describes.
type Kind string

// These are the kinds of content that Pier tells apart.
const (
	KindImage Kind = "image" // a container image, or an index
	KindChart Kind = "chart" // a Helm chart
	KindFile  Kind = "file"  // any other artifact
)

// Kind classifies the manifest by its media types. Clients choose those freely, so the result is suitable for display
// but not for security decisions.
func (m Manifest) Kind() Kind {
	if _, isCache := m.asBuildCache(); isCache {
		return KindFile
	}

	switch m.Config.MediaType {
	case "", v1.MediaTypeImageConfig, dockerConfigType:
		// Cosign 2 and BuildKit give their attachments the configuration type of an image, but only JSON layers.
		isArchive := func(layer oci.Descriptor) bool { return !strings.HasSuffix(layer.MediaType, "json") }
		if len(m.Layers) > 0 && !slices.ContainsFunc(m.Layers, isArchive) {
			return KindFile
		}
		return KindImage
	case helmConfigType:
		return KindChart
	default:
		return KindFile
	}
}

// imageConfigTypes are the media types that Docker accepts for the configuration of an image, in addition to Docker's
// own media types.
var imageConfigTypes = []string{
	v1.MediaTypeImageConfig, "application/octet-stream", "application/json", "text/html", "",
}

// MayBeImageConfig reports whether a container runtime might accept a configuration with the given media type.
func MayBeImageConfig(mediaType string) bool {
	return slices.Contains(imageConfigTypes, mediaType) || strings.Contains(mediaType, "vnd.docker.")
}

// textTypes matches the media types of signatures, attestations and SBOMs.
var textTypes = regexp.MustCompile(`^text/|(json|xml)$`)

// declaresNoFileSystem reports whether the media types in a manifest leave a scanner nothing to look at. Cosign 2 and
// BuildKit give their attachments the configuration type of an image, but only layers of text.
func (m Manifest) declaresNoFileSystem() bool {
	mayBeArchive := func(layer oci.Descriptor) bool { return !textTypes.MatchString(layer.MediaType) }
	hasOnlyText := len(m.Layers) > 0 && !slices.ContainsFunc(m.Layers, mayBeArchive)

	return hasOnlyText || !MayBeImageConfig(m.Config.MediaType)
}

// Entry is an index's reference to one manifest.
type Entry struct {
	oci.Descriptor
	Platform Platform `json:"platform"`

	// within lists the nested indexes through which Inspection.Entries has reached the entry.
	within []digest.Digest
}

// Attests returns the digest of the image that a BuildKit attestation describes, or "" for any other entry.
func (e Entry) Attests() digest.Digest {
	return digest.Digest(e.Annotations["vnd.docker.reference.digest"])
}

// IsAttestation reports whether the entry is one of the attestation manifests that BuildKit adds to an index.
func (e Entry) IsAttestation() bool {
	return e.Attests() != "" || e.Annotations["vnd.docker.reference.type"] == "attestation-manifest"
}

// IsPlatform reports whether the entry is the image for a platform, rather than an attestation or another artifact.
func (e Entry) IsPlatform() bool {
	return e.Platform.IsKnown() && !e.IsAttestation()
}

// Type returns the most specific media type that describes an artifact: its artifactType, the type of its
// configuration, or else mediaType, which is that of the manifest itself.
func (m Manifest) Type(mediaType string) string {
	return cmp.Or(m.ArtifactType, m.Config.MediaType, mediaType)
}

// FileName returns the name that the author of an artifact has given to a layer, without any directories. It returns ""
// if the layer has no usable title.
func FileName(layer oci.Descriptor) string {
	title := strings.ReplaceAll(layer.Annotations[v1.AnnotationTitle], `\`, "/")
	return strings.Trim(path.Base(title), "./")
}

package inspect

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/internal/jsonlimit"
	"pier/internal/oci"
)

const (
	dockerConfigType = "application/vnd.docker.container.image.v1+json"
	helmConfigType   = "application/vnd.cncf.helm.config.v1+json"
	// dockerModelPrefix begins the media types of the AI models that Docker Model Runner pushes.
	dockerModelPrefix = "application/vnd.docker.ai."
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

// ErrUnreadable means that a manifest is too large or too dense to decode, or has a field of the wrong type. Unlike
// with other errors, a later attempt can't succeed.
var ErrUnreadable = errors.New("Pier can't interpret it") //nolint:staticcheck // Pier is a name.

// DecodeManifest decodes an image manifest or an index. It returns ErrUnreadable unless it has understood the whole
// body. That can happen to a manifest that oci.ParseManifest accepts. The caller must limit the size of body.
func DecodeManifest(body []byte) (Manifest, error) {
	var manifest Manifest
	if err := jsonlimit.Unmarshal(body, &manifest, oci.MaxDecodedManifest); err != nil {
		return Manifest{}, unreadable(err)
	}
	return manifest, nil
}

// unreadable wraps an error of the JSON decoder in ErrUnreadable. It leaves out the text of most, because they quote
// the manifest, at any length.
func unreadable(err error) error {
	if errors.Is(err, jsonlimit.ErrTooDense) {
		return fmt.Errorf("%w, because %w", ErrUnreadable, err)
	}
	return fmt.Errorf("%w, because its JSON doesn't have the form of a manifest", ErrUnreadable)
}

// Subject returns the digest in a manifest's subject field, or "" if the manifest has no valid subject. It is much
// cheaper than DecodeManifest, for callers that scan many manifests. It returns ErrUnreadable if the body mentions a
// subject, but isn't JSON.
func Subject(body []byte) (digest.Digest, error) {
	if !bytes.Contains(body, []byte(`"subject"`)) {
		return "", nil
	}

	var manifest struct {
		Subject struct{ Digest digest.Digest }
	}
	if err := json.Unmarshal(body, &manifest); err != nil {
		return "", unreadable(err)
	}

	if _, err := oci.ParseDigest(string(manifest.Subject.Digest)); err != nil {
		return "", nil
	}
	return manifest.Subject.Digest, nil
}

// IsImageManifest reports whether mediaType is that of an OCI or a Docker manifest with a configuration and layers.
func IsImageManifest(mediaType string) bool {
	return mediaType == oci.TypeOCIManifest || mediaType == oci.TypeDockerManifest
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

	return hasOnlyText || m.isModel() || !MayBeImageConfig(m.Config.MediaType)
}

func (m Manifest) isModel() bool { return strings.HasPrefix(m.Config.MediaType, dockerModelPrefix) }

// Entry is an index's reference to one manifest.
type Entry struct {
	oci.Descriptor
	Platform Platform `json:"platform"`

	// within lists the nested indexes through which Inspection.Entries has reached the entry.
	within []digest.Digest
}

// Depth returns through how many levels of indexes Inspection.Entries has reached the entry. It is 1 for an entry that
// the index lists directly.
func (e Entry) Depth() int { return len(e.within) + 1 }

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

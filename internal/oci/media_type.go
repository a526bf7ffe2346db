package oci

import (
	"encoding/json"
	"slices"
	"strings"
)

// These are the manifest media types whose structure the registry understands.
const (
	TypeOCIManifest    = "application/vnd.oci.image.manifest.v1+json"
	TypeOCIIndex       = "application/vnd.oci.image.index.v1+json"
	TypeDockerManifest = "application/vnd.docker.distribution.manifest.v2+json"
	TypeDockerList     = "application/vnd.docker.distribution.manifest.list.v2+json"
)

// TypeBuildAttestation is the artifact type of the attestations that BuildKit lists in an index and also makes
// referrers of a platform. Each describes one build, so it belongs to that index, even if builds share the platform.
const TypeBuildAttestation = "application/vnd.docker.attestation.manifest.v1+json"

// TypeBuildCacheConfig is the media type of the configuration of a cache that BuildKit has exported.
const TypeBuildCacheConfig = "application/vnd.buildkit.cacheconfig.v0"

// IsStatementType reports whether a layer of this type holds a signature or an attestation of cosign 2 or BuildKit.
// The replicated state depends on the result, so it must never change.
func IsStatementType(mediaType string) bool {
	switch mediaType {
	case "application/vnd.dev.cosign.simplesigning.v1+json",
		"application/vnd.dsse.envelope.v1+json",
		"application/vnd.in-toto+json":
		return true
	}
	return false
}

// ReferrerFilter selects the referrers of one manifest that are worth copying. BuildKit's attestations are copied with
// their indexes, and a platform may have thousands. The filter passes only the first, so that a platform which is
// copied without its index keeps a record of how it was built. The zero value is ready for use.
type ReferrerFilter struct{ hasAttestation bool }

// Passes reports whether the next referrer, which has the given artifact type, should be copied.
func (f *ReferrerFilter) Passes(artifactType string) bool {
	if artifactType != TypeBuildAttestation {
		return true
	}

	isFirst := !f.hasAttestation
	f.hasAttestation = true
	return isFirst
}

var knownTypes = []string{TypeOCIManifest, TypeOCIIndex, TypeDockerManifest, TypeDockerList}

func isKnownType(t string) bool { return slices.Contains(knownTypes, t) }

// GenericTypes are the content types that HTTP libraries send by default. They say nothing about a manifest's format.
var GenericTypes = []string{
	"", "*/*", "application/json", "application/octet-stream", "application/x-www-form-urlencoded",
	"binary/octet-stream", "text/json", "text/plain",
}

func isGenericType(t string) bool { return slices.Contains(GenericTypes, strings.ToLower(t)) }

var errSchema1 = InvalidManifest("schema 1 is not supported, since current clients can't pull it; " +
	"convert the image with `skopeo copy --format v2s2`, or push it with a newer client")

// firstByte decodes only the first byte of a JSON value, which is enough to tell an array from an object. It is 0 if
// the value is missing.
type firstByte byte

func (f *firstByte) UnmarshalJSON(value []byte) error {
	*f = firstByte(value[0])
	return nil
}

// typeHints are the fields from which the media type of a manifest can be detected.
type typeHints struct {
	SchemaVersion                       int
	MediaType                           string
	Config, Layers, Manifests, FSLayers firstByte
}

// guess returns the OCI media type that a manifest's structure suggests, or "". It never guesses a Docker media type,
// because a Docker manifest must state its type in the body.
func (h typeHints) guess() string {
	switch {
	case h.Config == '{' && (h.Layers == '[' || h.SchemaVersion == 2):
		return TypeOCIManifest
	case h.Manifests == '[':
		return TypeOCIIndex
	default:
		return ""
	}
}

// mediaTypeOf determines the media type of a manifest from the Content-Type of its push. If the Content-Type is
// generic, the type is detected from the body.
func mediaTypeOf(contentType string, body []byte) (string, error) {
	if lower := strings.ToLower(contentType); isKnownType(lower) {
		return lower, nil
	}

	// Invalid JSON is ignored here, because the caller reports it.
	var hints typeHints
	_ = json.Unmarshal(body, &hints)

	looksLikeSchema1 := hints.SchemaVersion == 1 && hints.FSLayers == '['
	claimsSchema1 := strings.HasPrefix(contentType+hints.MediaType, "application/vnd.docker.distribution.manifest.v1+")
	if looksLikeSchema1 || claimsSchema1 {
		return "", errSchema1
	}

	guessed := ""
	if hints.MediaType == "" {
		guessed = hints.guess()
	}

	generic := isGenericType(contentType)
	switch {
	case generic && !isGenericType(hints.MediaType):
		return hints.MediaType, nil
	case generic && guessed != "":
		return guessed, nil
	case generic && json.Valid(body):
		return "", InvalidManifest("the manifest's body doesn't show its type; send the media type as the Content-Type")
	case guessed != "":
		return "", InvalidManifest("the manifest was sent as %.80q, so no client could pull it; send the Content-Type %s",
			contentType, guessed)
	default:
		return contentType, nil
	}
}

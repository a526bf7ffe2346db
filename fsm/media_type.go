package fsm

import (
	"encoding/json"
	"slices"
	"strings"
)

// The media types whose references the registry understands.
const (
	TypeOCIManifest    = "application/vnd.oci.image.manifest.v1+json"
	TypeOCIIndex       = "application/vnd.oci.image.index.v1+json"
	TypeDockerManifest = "application/vnd.docker.distribution.manifest.v2+json"
	TypeDockerList     = "application/vnd.docker.distribution.manifest.list.v2+json"
)

var knownTypes = []string{TypeOCIManifest, TypeOCIIndex, TypeDockerManifest, TypeDockerList}

func isKnownType(t string) bool { return slices.Contains(knownTypes, t) }

// genericTypes are the defaults of HTTP libraries. They say nothing about a manifest.
var genericTypes = []string{
	"", "*/*", "application/json", "application/octet-stream", "application/x-www-form-urlencoded",
	"binary/octet-stream", "text/json", "text/plain",
}

func isGenericType(t string) bool { return slices.Contains(genericTypes, strings.ToLower(t)) }

var errSchema1 = invalid("schema 1 is not supported, since current clients can't pull it; convert the image with " +
	"`skopeo copy --format v2s2`, or push it with a newer client")

// firstByte is the first byte of a JSON value, such as [ for a list. It is 0 if the value is missing.
type firstByte byte

func (f *firstByte) UnmarshalJSON(value []byte) error {
	*f = firstByte(value[0])
	return nil
}

// mediaTypeOf returns the type of a manifest that came with a Content-Type. If that is generic, the content decides.
func mediaTypeOf(contentType string, body []byte) (string, error) {
	if lower := strings.ToLower(contentType); isKnownType(lower) {
		return lower, nil
	}
	var m struct {
		SchemaVersion                       int
		MediaType                           string
		Config, Layers, Manifests, FSLayers firstByte
	}
	_ = json.Unmarshal(body, &m) // the caller reports invalid JSON
	looksLike := ""
	switch {
	case m.SchemaVersion == 1 && m.FSLayers == '[',
		strings.HasPrefix(contentType+m.MediaType, "application/vnd.docker.distribution.manifest.v1+"):
		return "", errSchema1
	case m.Config == '{' && (m.Layers == '[' || m.SchemaVersion == 2):
		looksLike = TypeOCIManifest // Docker's own types must be named in the body
	case m.Manifests == '[':
		looksLike = TypeOCIIndex
	}
	switch generic := isGenericType(contentType); {
	case generic && !isGenericType(m.MediaType):
		return m.MediaType, nil
	case generic && looksLike != "" && m.MediaType == "":
		return looksLike, nil
	case generic && json.Valid(body):
		return "", invalid("its content doesn't show its type; send the manifest's media type as the Content-Type")
	case looksLike != "" && m.MediaType == "":
		return "", invalid("no client could pull it as %.80q; send the Content-Type %s", contentType, looksLike)
	}
	return contentType, nil
}

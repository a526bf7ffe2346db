package oci

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/opencontainers/go-digest"
)

// MaxManifest is the maximum size of a manifest, in bytes.
const MaxManifest = 4 << 20

// These limits bound the cost of a manifest, because all other commands wait while one is parsed, stored or removed.
const (
	// MaxDepth limits the nesting of JSON objects and arrays.
	MaxDepth = 64
	// MaxReferences limits the number of blobs and manifests that one manifest references.
	MaxReferences = 12_000
	// MaxObjects limits the number of JSON objects. A descriptor takes at least 84 bytes, so fewer than this fit in 4 MiB.
	MaxObjects = 50_000
	// MaxValues limits the number of JSON values.
	MaxValues = 3 * MaxObjects
	// MaxDecodedManifest is how much memory, in bytes, the lists and maps of a decoded manifest may take. That is enough
	// for any real manifest, but not for every one within the limits above: nested lists count as a single value there.
	MaxDecodedManifest = 32 << 20
	// MaxKeys limits the number of JSON keys, each of which takes more than a microsecond to process.
	MaxKeys = 10 * MaxReferences
	// MaxMediaType limits the length of a media type, in bytes.
	MaxMediaType = 255
	// maxReason limits the length of the reason in a ManifestError, in bytes.
	maxReason = 300
)

// Descriptor is a reference to a blob or a manifest, as defined by the OCI image spec.
type Descriptor struct {
	MediaType    string            `json:"mediaType"`
	Digest       digest.Digest     `json:"digest"`
	Size         int64             `json:"size"`
	URLs         []string          `json:"urls,omitempty"`
	Annotations  map[string]string `json:"annotations,omitempty"`
	ArtifactType string            `json:"artifactType,omitempty"`
	// Data is the content in base64, if the descriptor embeds it.
	Data string `json:"data,omitempty"`
}

// Parsed holds the parts of a manifest that the registry uses. Its descriptors have only a media type, a digest and a
// size.
type Parsed struct {
	MediaType string
	// Blobs and Manifests list the content that must be in the repository. Foreign layers, which clients download from
	// elsewhere, aren't included.
	Blobs, Manifests []Descriptor
	// Others lists the entries of an index whose media type isn't a known manifest type, such as the layers in a BuildKit
	// cache. They must be in the repository too, either as blobs or as manifests.
	Others []Descriptor
	// Optional lists the references that may be missing from the repository: foreign layers and the subject. For a
	// manifest of an unknown type, it lists the digests that occur in the text, each with a size of -1.
	Optional []Descriptor
	// Needs lists all digests that the manifest references, except for its subject. They are protected from garbage
	// collection as long as the manifest exists.
	Needs []digest.Digest

	Subject      digest.Digest
	ArtifactType string
	Annotations  map[string]string
	Size         int64
}

// manifestFields are the JSON fields of OCI and Docker image manifests and indexes.
type manifestFields struct {
	commonFields
	SchemaVersion int          `json:"schemaVersion"`
	Config        *Descriptor  `json:"config"`
	Layers        []Descriptor `json:"layers"`
	Manifests     []Descriptor `json:"manifests"`
}

// commonFields are the JSON fields that the registry reads from every manifest, even if its media type is unknown.
type commonFields struct {
	MediaType    string `json:"mediaType"`
	ArtifactType string `json:"artifactType"`
	Subject      *struct {
		MediaType string        `json:"mediaType"`
		Digest    digest.Digest `json:"digest"`
		Size      int64         `json:"size"`
	} `json:"subject"`
	Annotations map[string]string `json:"annotations"`
}

// keyNames maps each known key of a JSON object to the known keys of the objects in its value. It is used to reject a
// key such as "Layers", which Go's decoder would accept as "layers" although decoders in other languages wouldn't.
type keyNames map[string]keyNames

var (
	descriptorKeys = keyNames{
		"mediaType": nil, "digest": nil, "size": nil, "urls": nil, "annotations": nil, "artifactType": nil,
		"data": nil,
	}
	manifestKeys = keyNames{
		"schemaVersion": nil, "mediaType": nil, "artifactType": nil, "annotations": nil,
		"config": descriptorKeys, "layers": descriptorKeys, "manifests": descriptorKeys, "subject": descriptorKeys,
	}
)

// ParseManifest validates a manifest and extracts its references. If mediaType is empty or generic, such as
// application/json, the type is detected from the body. A manifest of an unknown type may be any JSON object, and all
// its references are optional.
//
// ParseManifest returns ErrManifestTooBig if the body is larger than MaxManifest, and a *ManifestError if the body is
// invalid.
//
// The result becomes part of the replicated state, so it must be the same with every version of Go.
// TestParsingStaysTheSame checks that.
func ParseManifest(mediaType string, body []byte) (Parsed, error) {
	if len(body) > MaxManifest {
		return Parsed{}, ErrManifestTooBig
	}

	mediaType, err := mediaTypeOf(mediaType, body)
	if err != nil {
		return Parsed{}, err
	}

	fields, err := decodeFields(mediaType, body)
	if err != nil {
		return Parsed{}, err
	}

	var knownKeys keyNames
	if isKnownType(mediaType) {
		knownKeys = manifestKeys
		if err := fields.checkSchema(mediaType); err != nil {
			return Parsed{}, err
		}
	}
	if err := checkJSON(body, knownKeys); err != nil {
		return Parsed{}, InvalidManifest("%s", err)
	}

	parsed := Parsed{
		MediaType:    mediaType,
		ArtifactType: fields.ArtifactType,
		Annotations:  fields.Annotations,
		Size:         int64(len(body)),
	}
	if err := parsed.addSubject(fields, body); err != nil {
		return Parsed{}, err
	}

	err = parsed.addReferences(fields, body)
	return parsed, err
}

// decodeFields decodes a manifest's JSON and checks its media type. If the media type is unknown, it decodes only the
// commonFields, and ignores those that have an unexpected JSON type.
func decodeFields(mediaType string, body []byte) (manifestFields, error) {
	var fields manifestFields
	var target any = &fields.commonFields

	known := isKnownType(mediaType)
	if known {
		// Estimate the cost before decoding. An empty object takes 2 bytes of JSON but 100 bytes of memory, and even an empty
		// string takes half a microsecond to decode.
		if bytes.Count(body, []byte{'{'}) > MaxObjects || bytes.Count(body, []byte{','}) > MaxValues {
			return fields, InvalidManifest("the JSON has more than %d objects or %d values", MaxObjects, MaxValues)
		}
		target = &fields
	}

	// If a field has the wrong JSON type, Unmarshal still decodes all the other fields.
	err := json.Unmarshal(body, target)
	typeErr, isTypeErr := errors.AsType[*json.UnmarshalTypeError](err)
	if err != nil && !isTypeErr {
		return fields, InvalidManifest("the body is not valid JSON: %s", err)
	}

	if fields.MediaType != "" && fields.MediaType != mediaType {
		return fields, InvalidManifest("the mediaType %.80q in the body doesn't match the Content-Type header %.80q",
			fields.MediaType, mediaType)
	}

	isForbidden := func(char rune) bool { return char <= ' ' || char > '~' }
	if len(mediaType) > MaxMediaType || strings.ContainsFunc(mediaType, isForbidden) {
		return fields, InvalidManifest("%.80q is not a media type", mediaType)
	}

	if known && isTypeErr {
		return fields, InvalidManifest("the field %.80q can't be a JSON %.80s", typeErr.Field, typeErr.Value)
	}

	return fields, nil
}

// addSubject records the manifest's subject, if it has one. In a manifest of an unknown type, an invalid subject is
// ignored.
func (p *Parsed) addSubject(fields manifestFields, body []byte) error {
	subject := fields.Subject
	if subject == nil {
		return nil
	}

	known := isKnownType(p.MediaType)
	d, err := ParseDigest(string(subject.Digest))
	if err != nil {
		if known {
			return InvalidManifest("subject: %s", err)
		}
		return nil
	}

	// In a list of referrers, each invalid byte would grow into a replacement character of three bytes.
	if !utf8.Valid(body) {
		return InvalidManifest("a manifest with a subject must be valid UTF-8")
	}

	p.Subject = d

	// Clients only need the digest to find referrers, so the rest of the descriptor is only checked if it is complete.
	if known && subject.MediaType != "" && subject.Size != 0 {
		p.Optional = []Descriptor{{MediaType: subject.MediaType, Digest: d, Size: subject.Size}}
	}

	return nil
}

// checkSchema rejects an OCI or Docker manifest that clients couldn't pull because of its schemaVersion or mediaType
// field.
func (m manifestFields) checkSchema(mediaType string) error {
	switch {
	case m.SchemaVersion == 1:
		return errSchema1
	case m.SchemaVersion != 2:
		return InvalidManifest(`the manifest needs the field "schemaVersion": 2`)
	case m.MediaType == "" && (mediaType == TypeDockerManifest || mediaType == TypeDockerList):
		return InvalidManifest(`Docker needs the field "mediaType": %q`, mediaType)
	}
	return nil
}

// check validates a descriptor's digest, its size and any embedded content.
func (d Descriptor) check() error {
	if _, err := ParseDigest(string(d.Digest)); err != nil {
		return InvalidManifest("%s", err)
	}
	if d.Size < 0 {
		return InvalidManifest("%s has a negative size", d.Digest)
	}
	if d.Data == "" {
		return nil
	}

	// Some clients use embedded content without verifying it, so the registry has to.
	data, err := base64.StdEncoding.DecodeString(d.Data)
	if err != nil || int64(len(data)) != d.Size || !MatchesDigest(data, d.Digest) {
		return InvalidManifest(`the field "data" of %s doesn't match the descriptor's digest and size`, d.Digest)
	}

	return nil
}

// isForeign reports whether clients download a layer from somewhere other than the registry.
func (d Descriptor) isForeign() bool {
	return len(d.URLs) > 0 ||
		strings.Contains(d.MediaType, "nondistributable") ||
		strings.Contains(d.MediaType, "foreign")
}

// InvalidManifest returns a *ManifestError with a formatted reason. It truncates the reason, because an error from the
// JSON decoder can quote a number that is as long as the whole manifest.
func InvalidManifest(format string, args ...any) error {
	reason := fmt.Sprintf(format, args...)
	if len(reason) > maxReason {
		reason = strings.ToValidUTF8(reason[:maxReason], "") + "…"
	}
	return &ManifestError{Reason: reason}
}

// digestText finds digests in a manifest of an unknown type.
var digestText = regexp.MustCompile(`sha256:[a-f0-9]{64}|sha512:[a-f0-9]{128}`)

// addReferences validates the manifest's descriptors, and fills in Blobs, Manifests, Others, Optional and Needs.
func (p *Parsed) addReferences(fields manifestFields, body []byte) error {
	var descriptors []Descriptor

	switch p.MediaType {
	case TypeOCIManifest, TypeDockerManifest:
		if err := p.addImageBlobs(fields); err != nil {
			return err
		}
		descriptors = append([]Descriptor{*fields.Config}, fields.Layers...)

	case TypeOCIIndex, TypeDockerList:
		if err := p.addIndexEntries(fields); err != nil {
			return err
		}
		descriptors = fields.Manifests

	default:
		p.addMentionedDigests(body)
	}

	if len(descriptors)+len(p.Needs) > MaxReferences {
		return InvalidManifest("the manifest references more than %d layers or manifests", MaxReferences)
	}

	for _, d := range descriptors {
		if err := d.check(); err != nil {
			return err
		}
		p.Needs = append(p.Needs, d.Digest)
	}

	// Drop annotations, URLs and embedded content. They can be large, and would stay in memory while a push is waiting.
	for _, list := range [][]Descriptor{p.Blobs, p.Manifests, p.Others, p.Optional} {
		for i, d := range list {
			list[i] = Descriptor{MediaType: d.MediaType, Digest: d.Digest, Size: d.Size}
		}
	}

	return nil
}

// addImageBlobs records the config and the layers of an image manifest.
func (p *Parsed) addImageBlobs(fields manifestFields) error {
	if len(fields.Manifests) > 0 {
		return InvalidManifest(`an image manifest must not have the field "manifests"`)
	}
	if fields.Config == nil {
		return InvalidManifest("an image manifest needs a config")
	}

	p.Blobs = []Descriptor{*fields.Config}
	if p.ArtifactType == "" {
		p.ArtifactType = fields.Config.MediaType
	}

	for _, layer := range fields.Layers {
		if layer.isForeign() {
			p.Optional = append(p.Optional, layer)
		} else {
			p.Blobs = append(p.Blobs, layer)
		}
	}

	return nil
}

// addIndexEntries records the manifests and other content that an index lists.
func (p *Parsed) addIndexEntries(fields manifestFields) error {
	if len(fields.Layers) > 0 {
		return InvalidManifest(`an index must not have the field "layers"`)
	}

	for _, entry := range fields.Manifests {
		if entry.MediaType == "" || isKnownType(entry.MediaType) {
			p.Manifests = append(p.Manifests, entry)
		} else {
			p.Others = append(p.Others, entry)
		}
	}

	return nil
}

// addMentionedDigests treats each digest in a manifest of an unknown type as an optional reference, so that garbage
// collection doesn't remove content that the manifest may depend on.
func (p *Parsed) addMentionedDigests(body []byte) {
	for _, text := range digestText.FindAllString(string(body), MaxReferences+1) {
		d := digest.Digest(text)
		if d != p.Subject {
			p.Needs = append(p.Needs, d)
			p.Optional = append(p.Optional, Descriptor{Digest: d, Size: -1})
		}
	}
}

// checkSpelling rejects a JSON key that differs from a known key only in case.
func (k keyNames) checkSpelling(key string) error {
	if _, exact := k[key]; exact {
		return nil
	}

	for name := range k {
		if strings.EqualFold(name, key) {
			return fmt.Errorf("the key %.80q must be written %q", key, name)
		}
	}

	return nil
}

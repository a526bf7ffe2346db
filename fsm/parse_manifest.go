package fsm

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

// MaxManifest is the size of the largest manifest, in bytes.
const MaxManifest = 4 << 20

const (
	maxDepth      = 64
	maxReferences = 12_000 // of a manifest, since all other changes wait while the state stores or removes them
	maxObjects    = 50_000 // more than the descriptors that fit in 4 MiB: the shortest takes 84 bytes
	maxValues     = 3 * maxObjects
	maxKeys       = 10 * maxReferences // each key delays all other changes by more than a microsecond
	maxMediaType  = 255
	maxReason     = 300
)

// Descriptor points at content, as in the OCI image spec.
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

// Parsed holds the parts of a manifest that the registry uses.
type Parsed struct {
	MediaType string
	// Blobs and Manifests must be in the repository. Layers that clients download elsewhere are left out.
	Blobs, Manifests []Descriptor
	// Others must be in the repository too, as blobs or as manifests. They are the entries of an index with a media type
	// that isn't a manifest's, such as layers in BuildKit's caches.
	Others []Descriptor
	// Optional may be missing: foreign layers and the subject. For a manifest of an unknown type, they are the digests in
	// its text. A size that isn't known is -1.
	Optional []Descriptor
	// Needs are all digests that the manifest references, except its subject. The repository keeps those blobs and
	// manifests as long as this manifest.
	Needs        []digest.Digest
	Subject      digest.Digest
	ArtifactType string
	Annotations  map[string]string
	Size         int64
}

// manifestFields are the fields of the four known types.
type manifestFields struct {
	commonFields
	SchemaVersion int          `json:"schemaVersion"`
	Config        *Descriptor  `json:"config"`
	Layers        []Descriptor `json:"layers"`
	Manifests     []Descriptor `json:"manifests"`
}

// commonFields are the fields that the registry reads in a manifest of any type.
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

// keyNames are the known keys of a JSON object, each with the known keys of the objects in its value. They serve to
// refuse a key such as "Layers": Go's decoder accepts it for "layers", and decoders of other languages don't.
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

// ParseManifest reads a manifest. If mediaType is empty or generic, such as application/json, the content tells the
// type. A manifest of an unknown type may be any JSON object, and requires nothing.
//
// It returns ErrManifestTooBig for a body larger than MaxManifest, and a *ManifestError for an invalid one. The result
// is replicated state, so it must not change with the version of Go: see TestParsingStaysTheSame.
func ParseManifest(mediaType string, body []byte) (Parsed, error) {
	if len(body) > MaxManifest {
		return Parsed{}, ErrManifestTooBig
	}
	mediaType, err := mediaTypeOf(mediaType, body)
	if err != nil {
		return Parsed{}, err
	}
	var m manifestFields
	var into any = &m
	known := isKnownType(mediaType)
	if !known {
		into = &m.commonFields
	} else if bytes.Count(body, []byte{'{'}) > maxObjects || bytes.Count(body, []byte{','}) > maxValues {
		// An empty object takes 2 bytes of JSON, but 100 bytes of memory. An empty string takes half a microsecond.
		return Parsed{}, invalid("more than %d objects or %d values", maxObjects, maxValues)
	}
	var mismatch *json.UnmarshalTypeError // a field has an unexpected type; the other fields were decoded
	err = json.Unmarshal(body, into)
	if err != nil && !errors.As(err, &mismatch) {
		return Parsed{}, invalid("not JSON: %s", err)
	}
	if m.MediaType != "" && m.MediaType != mediaType {
		return Parsed{}, invalid("the body says mediaType %.80q, the Content-Type header %.80q", m.MediaType, mediaType)
	}
	if len(mediaType) > maxMediaType || strings.ContainsFunc(mediaType, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return Parsed{}, invalid("%.80q is not a media type", mediaType)
	}
	if known && mismatch != nil {
		return Parsed{}, invalid("%s", mismatch)
	}
	var names keyNames
	if known {
		names = manifestKeys
		if err := m.checkSchema(mediaType); err != nil {
			return Parsed{}, err
		}
	}
	if err := checkJSON(body, names); err != nil {
		return Parsed{}, invalid("%s", err)
	}
	p := Parsed{MediaType: mediaType, ArtifactType: m.ArtifactType, Annotations: m.Annotations, Size: int64(len(body))}
	if m.Subject != nil {
		d, err := ParseDigest(string(m.Subject.Digest))
		if known && err != nil {
			return Parsed{}, invalid("subject: %s", err)
		}
		if p.Subject = d; known && m.Subject.MediaType != "" && m.Subject.Size != 0 { // clients find referrers without both
			p.Optional = []Descriptor{{MediaType: m.Subject.MediaType, Digest: d, Size: m.Subject.Size}}
		}
	}
	if p.Subject != "" && !utf8.Valid(body) { // each invalid byte would become three bytes in a list of referrers
		return Parsed{}, invalid("a manifest with a subject must be valid UTF-8")
	}
	return p, p.references(m, body)
}

// checkSchema refuses a manifest of a known type that clients refuse.
func (m manifestFields) checkSchema(mediaType string) error {
	switch {
	case m.SchemaVersion == 1:
		return errSchema1
	case m.SchemaVersion != 2:
		return invalid(`it needs the field "schemaVersion": 2`)
	case m.MediaType == "" && (mediaType == TypeDockerManifest || mediaType == TypeDockerList):
		return invalid(`Docker needs the field "mediaType": %q`, mediaType)
	}
	return nil
}

// checkData refuses embedded content that differs from what the descriptor names. Some clients use it without a check.
func (d Descriptor) checkData() error {
	if d.Data == "" {
		return nil
	}
	data, err := base64.StdEncoding.DecodeString(d.Data)
	if err != nil || int64(len(data)) != d.Size || d.Digest.Algorithm().FromBytes(data) != d.Digest {
		return invalid(`the field "data" of %s doesn't have that digest and size`, d.Digest)
	}
	return nil
}

// invalid returns a ManifestError with a bounded reason: the decoder may quote a number as long as the manifest.
func invalid(format string, args ...any) error {
	reason := fmt.Sprintf(format, args...)
	if len(reason) > maxReason {
		reason = strings.ToValidUTF8(reason[:maxReason], "") + "…"
	}
	return &ManifestError{Reason: reason}
}

// digestText finds digests in a manifest of an unknown type.
var digestText = regexp.MustCompile(`sha256:[a-f0-9]{64}|sha512:[a-f0-9]{128}`)

func (p *Parsed) references(m manifestFields, body []byte) error {
	var all []Descriptor
	switch p.MediaType {
	case TypeOCIManifest, TypeDockerManifest:
		if len(m.Manifests) > 0 {
			return invalid(`an image manifest must not have the field "manifests"`)
		}
		if m.Config == nil {
			return invalid("an image manifest needs a config")
		}
		p.Blobs = []Descriptor{*m.Config}
		if p.ArtifactType == "" {
			p.ArtifactType = m.Config.MediaType
		}
		for _, l := range m.Layers {
			if len(l.URLs) == 0 && !strings.Contains(l.MediaType, "nondistributable") &&
				!strings.Contains(l.MediaType, "foreign") {
				p.Blobs = append(p.Blobs, l)
			} else {
				p.Optional = append(p.Optional, l)
			}
		}
		all = append([]Descriptor{*m.Config}, m.Layers...)
	case TypeOCIIndex, TypeDockerList:
		if len(m.Layers) > 0 {
			return invalid(`an index must not have the field "layers"`)
		}
		for _, d := range m.Manifests {
			if d.MediaType == "" || isKnownType(d.MediaType) {
				p.Manifests = append(p.Manifests, d)
			} else {
				p.Others = append(p.Others, d)
			}
		}
		all = m.Manifests
	default:
		for _, text := range digestText.FindAllString(string(body), maxReferences+1) {
			if text != string(p.Subject) {
				p.Needs = append(p.Needs, digest.Digest(text))
				p.Optional = append(p.Optional, Descriptor{Digest: digest.Digest(text), Size: -1})
			}
		}
	}
	if len(all)+len(p.Needs) > maxReferences {
		return invalid("it references more than %d layers or manifests", maxReferences)
	}
	for _, d := range all {
		if _, err := ParseDigest(string(d.Digest)); err != nil {
			return invalid("%s", err)
		}
		if d.Size < 0 {
			return invalid("%s has a negative size", d.Digest)
		}
		if err := d.checkData(); err != nil {
			return err
		}
		p.Needs = append(p.Needs, d.Digest)
	}
	for _, list := range [][]Descriptor{p.Blobs, p.Manifests, p.Others, p.Optional} {
		for i, d := range list { // the other fields may be large, and would stay in memory while a push waits
			list[i] = Descriptor{MediaType: d.MediaType, Digest: d.Digest, Size: d.Size}
		}
	}
	return nil
}

// checkSpelling refuses a key that differs from a known one only in case.
func (k keyNames) checkSpelling(key string) error {
	if _, right := k[key]; right {
		return nil
	}
	for name := range k {
		if strings.EqualFold(name, key) {
			return fmt.Errorf("the key %.80q must be written %q", key, name)
		}
	}
	return nil
}

package signature

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/opencontainers/go-digest"
)

const (
	// MaxSize is the size of the largest layer with a signature, in bytes.
	MaxSize = 1 << 20
	// TagSuffix ends the tag under which cosign 2 and Podman store the signatures of an image, one in each layer.
	TagSuffix = ".sig"
	// BundleType is the artifact type of the referrers in which cosign 3 stores signatures and attestations.
	BundleType = "application/vnd.dev.sigstore.bundle.v0.3+json"

	valueAnnotation     = "dev.cosignproject.cosign/signature"
	predicateAnnotation = "dev.sigstore.bundle.predicateType"
	simpleType          = "cosign container image signature"
	statementType       = "application/vnd.in-toto+json"
	signPredicate       = "https://sigstore.dev/cosign/sign/v1"

	// maxElements bounds each list in a bundle. Cosign writes one signature and one subject. The lists are arrays, since
	// the decoder then drops further elements.
	maxElements = 4
	// maxValue is the length of the longest signature for P-256, in bytes.
	maxValue = 72
)

// Signature is a signature of an image by a key that is not known yet.
type Signature struct {
	hash  [sha256.Size]byte // of the signed bytes
	value []byte            // ASN.1
}

// Read returns the signatures that a layer has for an image, in either format. It returns none if the layer is damaged,
// is an attestation, or is about another image.
func Read(image digest.Digest, layer []byte, annotations map[string]string) []Signature {
	if len(layer) > MaxSize {
		return nil
	}
	var all []Signature
	if value, ok := annotations[valueAnnotation]; ok {
		all = readSimple(image, layer, value)
	} else {
		all = readBundle(image, layer)
	}
	return slices.DeleteFunc(all, func(s Signature) bool { return len(s.value) == 0 || len(s.value) > maxValue })
}

// IsAttestation reports whether the annotations of a bundle's manifest say that it is no signature. Such a bundle need
// not be read. The opposite result proves nothing.
func IsAttestation(annotations map[string]string) bool {
	predicate := annotations[predicateAnnotation]
	return predicate != "" && predicate != signPredicate
}

// readSimple reads the format "simple signing" (cosign's specs/SIGNATURE_SPEC.md). The layer is the signed bytes.
func readSimple(image digest.Digest, layer []byte, encoded string) []Signature {
	var payload struct {
		Critical struct {
			Type  string `json:"type"`
			Image struct {
				Digest digest.Digest `json:"docker-manifest-digest"`
			} `json:"image"`
		} `json:"critical"`
	}
	value, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil || json.Unmarshal(layer, &payload) != nil || payload.Critical.Type != simpleType ||
		payload.Critical.Image.Digest != image {
		return nil
	}
	return []Signature{{sha256.Sum256(layer), value}}
}

// readBundle reads a Sigstore bundle with a DSSE envelope (cosign's specs/BUNDLE_SPEC.md).
func readBundle(image digest.Digest, layer []byte) (out []Signature) {
	var bundle struct {
		Envelope struct {
			Payload    []byte `json:"payload"`
			Type       string `json:"payloadType"`
			Signatures [maxElements]struct {
				Value []byte `json:"sig"`
			} `json:"signatures"`
		} `json:"dsseEnvelope"`
	}
	e := &bundle.Envelope
	if json.Unmarshal(layer, &bundle) != nil || e.Type != statementType || !signs(e.Payload, image) {
		return nil
	}
	// This is the "pre-authentication encoding" of DSSE.
	hash := sha256.Sum256(fmt.Appendf(nil, "DSSEv1 %d %s %d %s", len(e.Type), e.Type, len(e.Payload), e.Payload))
	for _, s := range e.Signatures {
		out = append(out, Signature{hash, s.Value})
	}
	return out
}

// signs reports whether an in-toto statement signs an image. An SBOM or a failed test that was attested with the same
// key differs only in its predicate.
func signs(payload []byte, image digest.Digest) bool {
	var statement struct {
		Predicate string `json:"predicateType"`
		Subjects  [maxElements]struct {
			Digest struct {
				SHA256 string `json:"sha256"`
				SHA512 string `json:"sha512"`
			} `json:"digest"`
		} `json:"subject"`
	}
	if json.Unmarshal(payload, &statement) != nil || statement.Predicate != signPredicate {
		return false
	}
	for _, s := range statement.Subjects {
		if string(image) == "sha256:"+s.Digest.SHA256 || string(image) == "sha512:"+s.Digest.SHA512 {
			return true
		}
	}
	return false
}

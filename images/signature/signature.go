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
	// MaxSize is the maximum size of a signature layer, in bytes. Larger layers are ignored.
	MaxSize = 1 << 20
	// TagSuffix is the suffix of the tag under which cosign 2 and Podman store an image's signatures, one per layer.
	TagSuffix = ".sig"
	// BundleType is the artifact type of the referrers in which cosign 3 stores signatures and attestations.
	BundleType = "application/vnd.dev.sigstore.bundle.v0.3+json"
	// ReferrerType is the artifact type of the signatures that cosign 2 makes with --registry-referrers-mode=oci-1-1.
	ReferrerType = "application/vnd.dev.cosign.artifact.sig.v1+json"
	// NotationType is the artifact type of Notation's signatures, which this package can't verify.
	NotationType = "application/vnd.cncf.notary.signature"

	valueAnnotation     = "dev.cosignproject.cosign/signature"
	predicateAnnotation = "dev.sigstore.bundle.predicateType"
	simpleType          = "cosign container image signature"
	statementType       = "application/vnd.in-toto+json"
	signPredicate       = "https://sigstore.dev/cosign/sign/v1"

	// maxElements limits how many signatures and subjects are read from a bundle; cosign writes one of each. The
	// lists are decoded into fixed-size arrays, so that encoding/json discards any further elements.
	maxElements = 4
	// maxValue is the length of the longest signature that a Key can verify, in bytes.
	maxValue = maxRSABits / 8
)

// ArtifactTypes lists the artifact types of the referrers that may hold signatures.
var ArtifactTypes = []string{BundleType, ReferrerType}

// Signature is an image signature that hasn't been verified yet. Use Key.Verifies to find out which key made it.
type Signature struct {
	hash  [sha256.Size]byte // the hash of the signed payload
	value []byte            // an ECDSA signature in ASN.1 encoding, or an RSA signature
}

// Read extracts the signatures for an image from a layer, which may be a "simple signing" payload or a Sigstore bundle.
// The result is empty if the layer is malformed, is an attestation, or signs a different image.
func Read(image digest.Digest, layer []byte, annotations map[string]string) []Signature {
	if len(layer) > MaxSize {
		return nil
	}

	var signatures []Signature
	if value, ok := annotations[valueAnnotation]; ok {
		signatures = readSimple(image, layer, value)
	} else {
		signatures = readBundle(image, layer)
	}

	hasInvalidLength := func(s Signature) bool { return len(s.value) == 0 || len(s.value) > maxValue }
	return slices.DeleteFunc(signatures, hasInvalidLength)
}

// IsAttestation reports whether the annotations of a bundle's manifest mark it as an attestation, so that a search for
// signatures can skip it. Annotations aren't signed, so a false result doesn't prove that the bundle is a signature.
func IsAttestation(annotations map[string]string) bool {
	predicate := annotations[predicateAnnotation]
	return predicate != "" && predicate != signPredicate
}

// readSimple parses the "simple signing" format (cosign's specs/SIGNATURE_SPEC.md). The layer is the signed payload,
// and encoded is the signature in base64.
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
	if err != nil {
		return nil
	}

	if err := json.Unmarshal(layer, &payload); err != nil {
		return nil
	}
	if payload.Critical.Type != simpleType || payload.Critical.Image.Digest != image {
		return nil
	}

	return []Signature{{hash: sha256.Sum256(layer), value: value}}
}

// readBundle parses a Sigstore bundle with a DSSE envelope (cosign's specs/BUNDLE_SPEC.md).
func readBundle(image digest.Digest, layer []byte) []Signature {
	var bundle struct {
		Envelope struct {
			Payload    []byte `json:"payload"`
			Type       string `json:"payloadType"`
			Signatures [maxElements]struct {
				Value []byte `json:"sig"`
			} `json:"signatures"`
		} `json:"dsseEnvelope"`
	}
	if err := json.Unmarshal(layer, &bundle); err != nil {
		return nil
	}

	envelope := bundle.Envelope
	if envelope.Type != statementType || !signs(envelope.Payload, image) {
		return nil
	}

	// DSSE signs the payload together with its type, in the "pre-authentication encoding".
	signed := fmt.Appendf(nil, "DSSEv1 %d %s %d %s",
		len(envelope.Type), envelope.Type, len(envelope.Payload), envelope.Payload)
	hash := sha256.Sum256(signed)

	var signatures []Signature
	for _, s := range envelope.Signatures {
		signatures = append(signatures, Signature{hash: hash, value: s.Value})
	}
	return signatures
}

// signs reports whether an in-toto statement is a signature of the image. The predicate type must be checked, or any
// attestation by the same key, such as an SBOM or a failed test, would count as a signature.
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
	if err := json.Unmarshal(payload, &statement); err != nil {
		return false
	}

	if statement.Predicate != signPredicate {
		return false
	}

	for _, s := range statement.Subjects {
		if string(image) == "sha256:"+s.Digest.SHA256 || string(image) == "sha512:"+s.Digest.SHA512 {
			return true
		}
	}
	return false
}

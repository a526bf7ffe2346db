package cosign

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/test/kit/image"
)

const bundleType = "application/vnd.dev.sigstore.bundle.v0.3+json"

// Key is a signing key. Its methods return no errors, because they can't fail with a key from NewKey or NewRSAKey.
type Key struct{ private crypto.Signer }

// NewKey returns a random ECDSA P-256 key.
func NewKey() Key {
	private, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	return Key{private}
}

// NewRSAKey returns a random RSA key of 2,048 bits. That takes tens of milliseconds, so reuse the key where possible.
func NewRSAKey() Key {
	private, _ := rsa.GenerateKey(rand.Reader, 2048)
	return Key{private}
}

// Public returns the PEM-encoded public key, as cosign writes it to cosign.pub.
func (k Key) Public() string {
	der, _ := x509.MarshalPKIXPublicKey(k.private.Public())
	return string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))
}

func (k Key) sign(data []byte) string {
	sum := sha256.Sum256(data)
	value, _ := k.private.Sign(rand.Reader, sum[:], crypto.SHA256)
	return base64.StdEncoding.EncodeToString(value)
}

// Artifact is a manifest together with its blobs. Tag is empty if the artifact is pushed by digest, as referrers are.
type Artifact struct {
	Tag      string
	Manifest image.Manifest
	Blobs    map[digest.Digest][]byte
}

// New returns an artifact with a configuration and one layer.
func New(configType string, config []byte, layerType string, layer []byte) Artifact {
	configBlob := image.NewBlob(configType, config)
	layerBlob := image.NewBlob(layerType, layer)

	return Artifact{
		Manifest: image.Manifest{
			MediaType: v1.MediaTypeImageManifest,
			Config:    configBlob.Descriptor,
			Layers:    image.Descriptors(layerBlob),
		},
		Blobs: image.ByDigest(configBlob, layerBlob),
	}
}

// Body returns the manifest as JSON.
func (a Artifact) Body() []byte { return a.Manifest.Build().Body }

// Digest returns the digest of the manifest.
func (a Artifact) Digest() digest.Digest { return digest.FromBytes(a.Body()) }

// AttachedTo returns a copy of the artifact that is attached to the given image: through cosign's signature tag if the
// artifact has a tag, and as a referrer otherwise. The signed payload doesn't change, so a test can attach a valid
// signature to the wrong image.
func (a Artifact) AttachedTo(subject digest.Digest) Artifact {
	if a.Tag != "" {
		a.Tag = signatureTag(subject)
	} else {
		a.Manifest.Subject = &v1.Descriptor{Digest: subject}
	}
	return a
}

func signatureTag(subject digest.Digest) string {
	return "sha256-" + subject.Encoded() + ".sig"
}

// SignWithTag signs an image as cosign 2 does. The signature has the tag sha256-DIGEST.sig.
func (k Key) SignWithTag(subject digest.Digest) Artifact {
	const payloadType = "application/vnd.dev.cosign.simplesigning.v1+json"
	payload := fmt.Appendf(nil, `{"critical":{"identity":{"docker-reference":"elsewhere/app"},`+
		`"image":{"docker-manifest-digest":%q},"type":"cosign container image signature"},"optional":null}`, subject)

	artifact := New(v1.MediaTypeImageConfig, []byte(`{"rootfs":{"type":"layers"}}`), payloadType, payload)
	artifact.Manifest.Layers[0].Annotations = map[string]string{"dev.cosignproject.cosign/signature": k.sign(payload)}
	artifact.Tag = signatureTag(subject)
	return artifact
}

// SignWithReferrer signs an image as cosign 2 does with --registry-referrers-mode=oci-1-1.
func (k Key) SignWithReferrer(subject digest.Digest) Artifact {
	artifact := k.SignWithTag(subject)
	artifact.Tag = ""
	artifact.Manifest.Config.MediaType = "application/vnd.dev.cosign.artifact.sig.v1+json"
	return artifact.AttachedTo(subject)
}

// Sign signs an image as cosign 3 does. The signature is a Sigstore bundle that is attached as a referrer.
func (k Key) Sign(subject digest.Digest) Artifact {
	return k.Attest(subject, "https://sigstore.dev/cosign/sign/v1")
}

// Attest returns a signed in-toto attestation about an image, as cosign 3 does. Unlike cosign, it doesn't repeat the
// predicate type in an annotation of the manifest.
func (k Key) Attest(subject digest.Digest, predicateType string) Artifact {
	const payloadType = "application/vnd.in-toto+json"
	statement := fmt.Appendf(nil, `{"subject":[{"digest":{"sha256":%q}}],"predicateType":%q}`,
		subject.Encoded(), predicateType)

	// DSSE signs this "pre-authentication encoding" instead of the bare payload.
	signed := fmt.Appendf(nil, "DSSEv1 %d %s %d %s", len(payloadType), payloadType, len(statement), statement)
	bundle := fmt.Appendf(nil, `{"dsseEnvelope":{"payload":%q,"payloadType":%q,"signatures":[{"sig":%q}]}}`,
		base64.StdEncoding.EncodeToString(statement), payloadType, k.sign(signed))

	artifact := New(v1.MediaTypeEmptyJSON, []byte("{}"), bundleType, bundle)
	artifact.Manifest.ArtifactType = bundleType
	return artifact.AttachedTo(subject)
}

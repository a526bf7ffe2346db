package cosign

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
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

// Key is a private key. Its methods ignore errors that valid keys and plain values can't cause.
type Key struct{ private *ecdsa.PrivateKey }

// NewKey returns a random key.
func NewKey() Key {
	private, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	return Key{private}
}

// Public returns the content of cosign.pub.
func (k Key) Public() string {
	der, _ := x509.MarshalPKIXPublicKey(&k.private.PublicKey)
	return string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))
}

func (k Key) sign(data []byte) string {
	sum := sha256.Sum256(data)
	value, _ := ecdsa.SignASN1(rand.Reader, k.private, sum[:])
	return base64.StdEncoding.EncodeToString(value)
}

// Artifact is a manifest with its blobs. Tag is empty for a referrer.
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

// AttachedTo returns the artifact as an attachment of an image. What is signed stays the same.
func (a Artifact) AttachedTo(image digest.Digest) Artifact {
	if a.Tag != "" {
		a.Tag = "sha256-" + image.Encoded() + ".sig"
	} else {
		a.Manifest.Subject = &v1.Descriptor{Digest: image}
	}
	return a
}

// SignWithTag signs an image as cosign 2 does.
func (k Key) SignWithTag(image digest.Digest) Artifact {
	payload := fmt.Appendf(nil, `{"critical":{"identity":{"docker-reference":"elsewhere/app"},`+
		`"image":{"docker-manifest-digest":%q},"type":"cosign container image signature"},"optional":null}`, image)
	a := New(v1.MediaTypeImageConfig, []byte(`{"rootfs":{"type":"layers"}}`),
		"application/vnd.dev.cosign.simplesigning.v1+json", payload)
	a.Manifest.Layers[0].Annotations = map[string]string{"dev.cosignproject.cosign/signature": k.sign(payload)}
	a.Tag = ".sig"
	return a.AttachedTo(image)
}

// Sign signs an image as cosign 3 does.
func (k Key) Sign(image digest.Digest) Artifact {
	return k.Attest(image, "https://sigstore.dev/cosign/sign/v1")
}

// Attest makes a statement about an image as cosign 3 does, but without the annotation that names the predicate.
func (k Key) Attest(image digest.Digest, predicate string) Artifact {
	const kind = "application/vnd.in-toto+json"
	statement := fmt.Appendf(nil, `{"subject":[{"digest":{"sha256":%q}}],"predicateType":%q}`, image.Encoded(), predicate)
	value := k.sign(fmt.Appendf(nil, "DSSEv1 %d %s %d %s", len(kind), kind, len(statement), statement))
	bundle := fmt.Appendf(nil, `{"dsseEnvelope":{"payload":%q,"payloadType":%q,"signatures":[{"sig":%q}]}}`,
		base64.StdEncoding.EncodeToString(statement), kind, value)
	a := New(v1.MediaTypeEmptyJSON, []byte("{}"), bundleType, bundle)
	a.Manifest.ArtifactType = bundleType
	return a.AttachedTo(image)
}

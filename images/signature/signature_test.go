package signature

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/test/kit/cosign"
)

// file returns a file from testdata, which cosign 3.1.1 wrote when it signed an image. The file named "image" holds the
// digest of that image.
func file(t testing.TB, name string) []byte {
	data, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// key parses a single PEM-encoded public key.
func key(t testing.TB, text string) Key {
	keys, err := ParseKeys(text)
	if err != nil || len(keys) != 1 || keys[0].PEM() != text {
		t.Fatalf("ParseKeys = %v, %v, want one key that encodes to the same PEM text", keys, err)
	}
	return keys[0]
}

func TestRealCosignSignaturesAreVerified(t *testing.T) {
	image, own, other := digest.Digest(file(t, "image")), key(t, string(file(t, "cosign.pub"))),
		key(t, cosign.NewKey().Public())

	for name, annotations := range map[string]map[string]string{
		"simple.json": {valueAnnotation: string(file(t, "simple.sig"))}, "bundle.json": nil,
	} {
		layer := file(t, name)
		found := Read(image, layer, annotations)
		if len(found) != 1 || !own.Verifies(found[0]) || other.Verifies(found[0]) {
			t.Errorf("the signatures in %s = %v, want one that only the signer's key verifies", name, found)
		}

		if found := Read(digest.FromString("another image"), layer, annotations); len(found) > 0 {
			t.Errorf("%s was accepted as the signature of a different image, want it ignored", name)
		}
		if found := Read(image, append(layer, bytes.Repeat([]byte(" "), MaxSize)...), annotations); len(found) > 0 {
			t.Errorf("Read found a signature in %s although it was padded beyond MaxSize, want none", name)
		}
	}

	if found := Read(image, file(t, "attestation.json"), nil); len(found) > 0 {
		t.Error("Read found a signature in an attestation, want none")
	}
}

func TestSignaturesAreReadUpToTheSizeLimits(t *testing.T) {
	image, payload := digest.Digest(file(t, "image")), file(t, "simple.json")

	for _, test := range []struct {
		name                         string
		layerSize, valueSize, wanted int
	}{
		{"the largest layer", MaxSize, 70, 1},
		{"a larger layer", MaxSize + 1, 70, 0},
		{"the longest signature that P-256 makes", len(payload), 72, 1},
		{"a longer signature", len(payload), 73, 0},
		{"an empty signature", len(payload), 0, 0},
	} {
		layer := slices.Concat(payload, bytes.Repeat([]byte(" "), test.layerSize-len(payload)))
		value := base64.StdEncoding.EncodeToString(make([]byte, test.valueSize))

		if found := Read(image, layer, map[string]string{valueAnnotation: value}); len(found) != test.wanted {
			t.Errorf("%s: Read finds %d signatures, want %d", test.name, len(found), test.wanted)
		}
	}
}

func TestOnlyBundlesThatNameAnotherPredicateAreSkipped(t *testing.T) {
	for predicate, want := range map[string]bool{
		"":                                    false,
		"https://sigstore.dev/cosign/sign/v1": false,
		"https://spdx.dev/Document":           true,
	} {
		if got := IsAttestation(map[string]string{predicateAnnotation: predicate}); got != want {
			t.Errorf("IsAttestation with the predicate %q = %t, want %t", predicate, got, want)
		}
	}
}

func TestParseKeysExplainsUnusableKeys(t *testing.T) {
	large, _ := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	der, _ := x509.MarshalPKIXPublicKey(&large.PublicKey)
	encode := func(kind string, b []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: b}))
	}
	for text, want := range map[string]string{
		"": "PEM", cosign.NewKey().Public() + "-----BEGIN": "PEM",
		encode("PUBLIC KEY", der): "P-256", encode("PUBLIC KEY", []byte("junk")): "P-256",
		encode("ENCRYPTED SIGSTORE PRIVATE KEY", der): "private key",
	} {
		if _, err := ParseKeys(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseKeys(%q) = %v, want an error with %q", text, err, want)
		}
	}
}

// FuzzRead mutates signature layers, and checks that a signature verifies only for content that cosign really signed.
func FuzzRead(f *testing.F) {
	image, own := digest.Digest(file(f, "image")), key(f, string(file(f, "cosign.pub")))
	value := string(file(f, "simple.sig"))
	signed := slices.Concat(Read(image, file(f, "bundle.json"), nil),
		Read(image, file(f, "simple.json"), map[string]string{valueAnnotation: value}))

	f.Add(file(f, "simple.json"), value)
	f.Add(file(f, "bundle.json"), "")
	f.Add(file(f, "attestation.json"), "")
	f.Add(file(f, "cosign.pub"), "")

	f.Fuzz(func(t *testing.T, layer []byte, value string) {
		_, _ = ParseKeys(string(layer)) // This call only has to return without a panic.
		annotations := map[string]string{}
		if value != "" {
			annotations[valueAnnotation] = value
		}

		for _, s := range Read(image, layer, annotations) {
			if own.Verifies(s) && !slices.ContainsFunc(signed, func(real Signature) bool { return real.hash == s.hash }) {
				t.Fatalf("the layer %q verifies, although cosign never signed its content", layer)
			}
		}
	})
}

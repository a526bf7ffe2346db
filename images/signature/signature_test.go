package signature

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"math/big"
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

// Cosign 3.1.1 wrote the files in testdata/rsa*, with keys from `cosign import-key-pair`.
func TestRealRSASignaturesAreVerified(t *testing.T) {
	folders := []string{"rsa2048/", "rsa3072/", "rsa4096/"}
	image := digest.Digest(file(t, "rsa-image"))

	for _, signer := range folders {
		annotations := map[string]string{valueAnnotation: string(file(t, signer+"simple.sig"))}
		found := slices.Concat(
			Read(image, file(t, signer+"simple.json"), annotations),
			Read(image, file(t, signer+"bundle.json"), nil))
		if len(found) != 2 {
			t.Fatalf("Read found %d signatures in %s, want one in each format", len(found), signer)
		}

		for _, verifier := range append(folders, "") {
			public := key(t, string(file(t, verifier+"cosign.pub")))
			want := verifier == signer

			for _, s := range found {
				if public.Verifies(s) != want || public.IsCostly(s) != want {
					t.Errorf("%scosign.pub verifies a signature in %s = %t, and that is costly = %t, want %t for both",
						verifier, signer, public.Verifies(s), public.IsCostly(s), want)
				}

				s.hash[0]++
				if public.Verifies(s) {
					t.Errorf("%scosign.pub verifies a signature in %s for another payload, want a refusal", verifier, signer)
				}
			}
		}
	}
}

func TestBothEncodingsOfAnRSAKeyAreTheSameKey(t *testing.T) {
	want := key(t, string(file(t, "rsa2048/cosign.pub")))
	pkcs1 := encodePEM("RSA PUBLIC KEY", x509.MarshalPKCS1PublicKey(want.public.(*rsa.PublicKey)))

	keys, err := ParseKeys(pkcs1)
	if err != nil || keys[0].PEM() != want.PEM() {
		t.Errorf("ParseKeys of a key in PKCS #1 = %v, %v, want the same RSA key as in cosign.pub", keys, err)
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
		{"the signature of an RSA key with 4,096 bits", len(payload), 512, 1},
		{"a longer signature", len(payload), 513, 0},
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

func encodePEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func encodeKey(public crypto.PublicKey) string {
	der, _ := x509.MarshalPKIXPublicKey(public)
	return encodePEM("PUBLIC KEY", der)
}

// madeUpRSAKey returns a public key whose modulus has the given size, and ends with the given bit.
func madeUpRSAKey(bits int, lastBit int64, exponent int) string {
	modulus := big.NewInt(lastBit)
	return encodeKey(&rsa.PublicKey{N: modulus.SetBit(modulus, bits-1, 1), E: exponent})
}

func TestParseKeysExplainsUnusableKeys(t *testing.T) {
	p384, _ := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	edwards, _, _ := ed25519.GenerateKey(rand.Reader)
	junk := []byte("junk")

	for _, test := range []struct{ name, text, want string }{
		{"no text", "", "PEM"},
		{"text after a key", cosign.NewKey().Public() + "-----BEGIN", "PEM"},
		{"junk", encodePEM("PUBLIC KEY", junk), "P-256 or RSA"},
		{"junk as PKCS #1", encodePEM("RSA PUBLIC KEY", junk), "P-256 or RSA"},
		{"P-384", encodeKey(p384.Public()), "P-256 or RSA"},
		{"Ed25519", encodeKey(edwards), "P-256 or RSA"},
		{"cosign's private key", encodePEM("ENCRYPTED SIGSTORE PRIVATE KEY", junk), "private key"},
		{"a private RSA key", encodePEM("RSA PRIVATE KEY", junk), "private key"},
		{"a small modulus", madeUpRSAKey(2047, 1, 65537), "2,048 to 4,096 bits"},
		{"a large modulus", madeUpRSAKey(4097, 1, 65537), "2,048 to 4,096 bits"},
		{"an even modulus", madeUpRSAKey(2048, 0, 65537), "odd modulus"},
		{"an exponent with which anyone can sign", madeUpRSAKey(2048, 1, 1), "exponent 65537"},
		{"a slow exponent", madeUpRSAKey(2048, 1, 1<<31-1), "exponent 65537"},
	} {
		if _, err := ParseKeys(test.text); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("ParseKeys for %s = %v, want an error with %q", test.name, err, test.want)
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
	f.Add(file(f, "rsa2048/cosign.pub"), "")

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

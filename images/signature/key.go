package signature

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"

	"pier/internal/cafile"
)

// These are the RSA keys that cosign accepts. The time for a verification grows with the size of the key and with its
// exponent, so the limits also keep a signer's owner from slowing down a node.
const (
	minRSABits  = 2048
	maxRSABits  = 4096
	rsaExponent = 65537
)

var errUnsupportedKey = errors.New(
	"expected an ECDSA P-256 or RSA public key; `cosign generate-key-pair` creates a suitable key")

// Key is a public key for ECDSA with the curve P-256, which is cosign's default, or for RSA.
type Key struct {
	public crypto.PublicKey // an *ecdsa.PublicKey or an *rsa.PublicKey
	der    []byte
}

// ParseKeys parses one or more public keys in PEM format. It accepts ECDSA P-256 keys, and RSA keys of 2,048 to 4,096
// bits. Its errors never quote the text, in case the user has supplied a private key by mistake.
func ParseKeys(text string) ([]Key, error) {
	blocks, err := cafile.Blocks(text)
	if errors.Is(err, cafile.ErrNoBlock) {
		return nil, errors.New("expected a public key in PEM format, such as cosign.pub")
	}
	if err != nil {
		return nil, err
	}

	var keys []Key
	for _, block := range blocks {
		key, err := parseKey(block)
		if err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}

	return keys, nil
}

func parseKey(block cafile.Block) (Key, error) {
	if block.IsPrivate() {
		return Key{}, errors.New("this is a private key; use the public key, such as cosign.pub")
	}

	public, err := parsePublicKey(block)
	if err != nil {
		return Key{}, errUnsupportedKey
	}

	switch public := public.(type) {
	case *ecdsa.PublicKey:
		if public.Curve != elliptic.P256() {
			return Key{}, errUnsupportedKey
		}
		return Key{public: public, der: block.Bytes}, nil
	case *rsa.PublicKey:
		return newRSAKey(public)
	default:
		return Key{}, errUnsupportedKey
	}
}

// parsePublicKey reads the same two encodings as cosign: PKIX, and PKCS #1 for RSA.
func parsePublicKey(block cafile.Block) (crypto.PublicKey, error) {
	if block.Type == "RSA PUBLIC KEY" {
		return x509.ParsePKCS1PublicKey(block.Bytes)
	}
	return x509.ParsePKIXPublicKey(block.Bytes)
}

// newRSAKey checks an RSA key, and encodes it again, so that its fingerprint doesn't depend on the original encoding.
func newRSAKey(public *rsa.PublicKey) (Key, error) {
	if bits := public.N.BitLen(); bits < minRSABits || bits > maxRSABits {
		return Key{}, errors.New("an RSA key must have 2,048 to 4,096 bits; create a key of such a size")
	}

	hasOddModulus := public.N.Bit(0) == 1
	if public.E != rsaExponent || !hasOddModulus {
		return Key{}, errors.New("an RSA key must have the exponent 65537 and an odd modulus; create another key")
	}

	der, err := x509.MarshalPKIXPublicKey(public)
	return Key{public: public, der: der}, err
}

// PEM returns the key in PEM format, as cosign writes it to cosign.pub.
func (k Key) PEM() string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: k.der}))
}

// Fingerprint returns the SHA-256 of the key's DER encoding, in hex.
func (k Key) Fingerprint() string {
	sum := sha256.Sum256(k.der)
	return hex.EncodeToString(sum[:])
}

// Verifies reports whether the signature was made with the private key that belongs to k. With RSA, cosign uses
// PKCS #1 v1.5 and SHA-256 for every size of key, and in all its formats.
func (k Key) Verifies(s Signature) bool {
	switch public := k.public.(type) {
	case *ecdsa.PublicKey:
		return ecdsa.VerifyASN1(public, s.hash[:], s.value)
	case *rsa.PublicKey:
		return k.IsCostly(s) && rsa.VerifyPKCS1v15(public, crypto.SHA256, s.hash[:], s.value) == nil
	default:
		return false
	}
}

// IsCostly reports whether Verifies needs an RSA operation for the signature. That takes several times as long as a
// verification with ECDSA. An RSA signature is as long as its key, so any other one is refused at no cost.
func (k Key) IsCostly(s Signature) bool {
	public, isRSA := k.public.(*rsa.PublicKey)
	return isRSA && len(s.value) == public.Size()
}

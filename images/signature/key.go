package signature

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"strings"
)

// Key is a public key for ECDSA with the curve P-256, which is cosign's default.
type Key struct {
	public *ecdsa.PublicKey
	der    []byte
}

// ParseKeys parses one or more ECDSA P-256 public keys in PEM format, and fails for any other kind of key. Its errors
// never quote the text, in case the user has supplied a private key by mistake.
func ParseKeys(text string) ([]Key, error) {
	var keys []Key

	block, rest := pem.Decode([]byte(text))
	for block != nil {
		key, err := parseKey(block)
		if err != nil {
			return nil, err
		}
		keys = append(keys, key)

		block, rest = pem.Decode(rest)
	}

	if len(keys) == 0 || len(bytes.TrimSpace(rest)) > 0 {
		return nil, errors.New("expected a public key in PEM format, such as cosign.pub")
	}
	return keys, nil
}

func parseKey(block *pem.Block) (Key, error) {
	if strings.Contains(block.Type, "PRIVATE") {
		return Key{}, errors.New("this is a private key; use the public key, such as cosign.pub")
	}

	parsed, err := x509.ParsePKIXPublicKey(block.Bytes)
	public, isECDSA := parsed.(*ecdsa.PublicKey)
	if err != nil || !isECDSA || public.Curve != elliptic.P256() {
		return Key{}, errors.New("expected an ECDSA P-256 public key, as created by `cosign generate-key-pair`")
	}

	return Key{public: public, der: block.Bytes}, nil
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

// Verifies reports whether the signature was made with the private key that belongs to k.
func (k Key) Verifies(s Signature) bool {
	return ecdsa.VerifyASN1(k.public, s.hash[:], s.value)
}

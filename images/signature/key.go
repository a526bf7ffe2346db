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

// ParseKeys reads one or more public keys in PEM format. Its errors quote nothing of the text, which may be a secret.
func ParseKeys(text string) (keys []Key, err error) {
	block, rest := pem.Decode([]byte(text))
	for ; block != nil; block, rest = pem.Decode(rest) {
		if strings.Contains(block.Type, "PRIVATE") {
			return nil, errors.New("this is a private key; use the public key, such as cosign.pub")
		}
		parsed, err := x509.ParsePKIXPublicKey(block.Bytes)
		public, ok := parsed.(*ecdsa.PublicKey)
		if err != nil || !ok || public.Curve != elliptic.P256() {
			return nil, errors.New("want a public key for ECDSA P-256, as `cosign generate-key-pair` writes it")
		}
		keys = append(keys, Key{public, block.Bytes})
	}
	if len(keys) == 0 || len(bytes.TrimSpace(rest)) > 0 {
		return nil, errors.New("want a public key in PEM format, such as cosign.pub")
	}
	return keys, nil
}

// PEM returns the key as cosign writes it.
func (k Key) PEM() string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: k.der}))
}

// Fingerprint returns the SHA-256 of the key's DER encoding, in hex.
func (k Key) Fingerprint() string {
	sum := sha256.Sum256(k.der)
	return hex.EncodeToString(sum[:])
}

// Verifies reports whether the signature was made with this key.
func (k Key) Verifies(s Signature) bool { return ecdsa.VerifyASN1(k.public, s.hash[:], s.value) }

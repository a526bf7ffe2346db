package cafile

import (
	"bytes"
	"crypto/tls"
	"errors"
	"os"
)

// ErrEncryptedKey means that a private key is protected by a passphrase, which Pier has no way to ask for.
var ErrEncryptedKey = errors.New("the key has a passphrase; remove it with `openssl pkey -in KEY -out NEW_KEY`")

// KeyPair is like tls.X509KeyPair, but returns ErrEncryptedKey instead of calling such a key malformed.
func KeyPair(certPEM, keyPEM []byte) (tls.Certificate, error) {
	pair, err := tls.X509KeyPair(certPEM, keyPEM)

	// The word is in the block's type for PKCS #8, and in its Proc-Type header for the older formats.
	if err != nil && bytes.Contains(keyPEM, []byte("ENCRYPTED")) {
		return pair, ErrEncryptedKey
	}
	return pair, err
}

// LoadKeyPair is like KeyPair, for the names of two files. It also fails if one of them can't be read.
func LoadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	certPEM, err := os.ReadFile(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}

	keyPEM, err := os.ReadFile(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}

	return KeyPair(certPEM, keyPEM)
}

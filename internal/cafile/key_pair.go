package cafile

import (
	"crypto/tls"
	"errors"
	"slices"
	"strings"
)

// ErrEncryptedKey means that a private key is protected by a passphrase, which Pier has no way to ask for.
var ErrEncryptedKey = errors.New("the key has a passphrase; remove it with `openssl pkey -in KEY -out NEW_KEY`")

// LoadKeyPair is like tls.LoadX509KeyPair, but reads the files with ReadFile, so that no certificate of the chain is
// skipped. It also returns the errors of KeyPair.
func LoadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	chain, chainErr := ReadFile(certFile)
	key, keyErr := ReadFile(keyFile)
	if err := errors.Join(chainErr, keyErr); err != nil {
		return tls.Certificate{}, err
	}

	return KeyPair(chain, key)
}

// KeyPair is like tls.X509KeyPair, but returns ErrEncryptedKey instead of calling such a key malformed.
func KeyPair(chain, key []Block) (tls.Certificate, error) {
	pair, err := tls.X509KeyPair([]byte(Format(chain)), []byte(Format(key)))
	if err != nil && slices.ContainsFunc(key, isEncrypted) {
		return pair, ErrEncryptedKey
	}
	return pair, err
}

// isEncrypted looks at the block's type for PKCS #8, and at its Proc-Type header for the older formats.
func isEncrypted(key Block) bool {
	return strings.Contains(key.Type+key.Headers["Proc-Type"], "ENCRYPTED")
}

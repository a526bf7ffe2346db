package transport

import (
	"bytes"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"pier/internal/disk"
	"pier/internal/textfile"
)

// secretSize is the length of a generated secret, in bytes.
const secretSize = 32

// MinSecret is the minimum length of a secret, in bytes.
const MinSecret = 16

// Secrets is the list of a cluster's shared secrets. The first is used to sign and encrypt, and all of them are
// accepted for verification. This allows the secret to be rotated while the cluster is running.
type Secrets [][]byte

// NewSecret returns a new random cluster secret of 32 bytes.
func NewSecret() []byte {
	secret := make([]byte, secretSize)
	_, _ = rand.Read(secret) // rand.Read is documented never to fail.
	return secret
}

// LoadSecrets reads a file with one base64-encoded secret per line, the signing secret first. It skips blank lines and
// lines that start with "#". It returns fs.ErrNotExist if the file doesn't exist, and also fails if the file has an
// invalid line or no secret at all.
func LoadSecrets(path string) (Secrets, error) {
	file, err := textfile.Read(path, textfile.MaxSecret)
	if err != nil {
		return nil, err
	}

	var secrets Secrets
	for entry, err := range file.Entries() {
		if err != nil {
			return nil, err
		}

		secret, err := base64.StdEncoding.DecodeString(entry.Text)
		if err != nil || len(secret) < MinSecret {
			return nil, file.Errorf(entry.Line, "each line must be a secret of at least %d bytes in base64 "+
				"(`openssl rand -base64 32` generates one)", MinSecret)
		}
		secrets = append(secrets, secret)
	}

	if len(secrets) == 0 {
		return nil, fmt.Errorf("%s has no secret", path)
	}

	return secrets, nil
}

// SaveSecrets atomically and durably replaces the secret file at path. A new file is readable only by its owner. An
// existing file keeps its mode and, if possible, its owner. SaveSecrets fails if the file's directory isn't writable.
func SaveSecrets(path string, secrets Secrets) error {
	// If path is a symbolic link, replace the file that it points to and keep the link.
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}

	var content bytes.Buffer
	for _, secret := range secrets {
		fmt.Fprintln(&content, base64.StdEncoding.EncodeToString(secret))
	}

	return disk.WriteSharedFile(path, func(f *os.File) error {
		_, err := f.Write(content.Bytes())
		return errors.Join(err, disk.CopyMode(f, path))
	})
}

// derive derives a 32-byte key for the given purpose from a secret, using HKDF-SHA256. A fixed salt is safe, because
// secrets are random.
func derive(secret []byte, purpose string) []byte {
	key, err := hkdf.Key(sha256.New, secret, []byte("pier"), purpose, 32)
	if err != nil {
		panic(err) // HKDF fails only for unsupported key lengths.
	}

	return key
}

// caKey derives the private key of the CA that signs the nodes' certificates.
func caKey(secret []byte) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(derive(secret, "certificate authority"))
}

// derive derives one key for the given purpose from each secret, in the order of the secrets.
func (s Secrets) derive(purpose string) [][]byte {
	keys := make([][]byte, 0, len(s))
	for _, secret := range s {
		keys = append(keys, derive(secret, purpose))
	}

	return keys
}

// GossipKeys returns one 32-byte gossip key per secret. The first key is used for encryption, and all for decryption.
func (s Secrets) GossipKeys() [][]byte { return s.derive("gossip") }

// TokenSeeds returns one 32-byte seed per secret for the keys that sign clients' access tokens. New tokens are signed
// with the key from the first seed.
func (s Secrets) TokenSeeds() [][]byte { return s.derive("client tokens") }

// SnapshotKeys returns one 32-byte key per secret for authenticating the bucket's snapshots. New snapshots use the
// first key.
func (s Secrets) SnapshotKeys() [][]byte { return s.derive("bucket snapshots") }

// AuthoritySeeds returns one 32-byte seed per secret for the CAs that issue the certificates that nodes present to
// clients. New certificates are signed by the CA from the first seed.
func (s Secrets) AuthoritySeeds() [][]byte { return s.derive("client certificate authority") }

// Fingerprint returns an identifier for a secret that is safe to publish. It is the SHA-256 hash of the public key of
// the secret's CA, encoded as base64url.
func Fingerprint(secret []byte) string {
	return keyFingerprint(caKey(secret).Public().(ed25519.PublicKey))
}

func keyFingerprint(key ed25519.PublicKey) string {
	sum := sha256.Sum256(key)
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// Fingerprints returns the fingerprint of each secret, in the order of the secrets.
func (s Secrets) Fingerprints() []string {
	fingerprints := make([]string, 0, len(s))
	for _, secret := range s {
		fingerprints = append(fingerprints, Fingerprint(secret))
	}

	return fingerprints
}

// Find returns the secret with the given fingerprint, or false if it isn't in the list.
func (s Secrets) Find(fingerprint string) ([]byte, bool) {
	for _, secret := range s {
		if Fingerprint(secret) == fingerprint {
			return secret, true
		}
	}

	return nil, false
}

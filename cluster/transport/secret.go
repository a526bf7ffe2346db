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
	"syscall"

	"pier/internal/disk"
)

const secretSize = 32

// MinSecret is the minimum number of bytes in a secret.
const MinSecret = 16

// Secrets are the cluster's secrets. The first signs and encrypts, all verify, so that the secret can be replaced while
// the cluster runs.
type Secrets [][]byte

// NewSecret returns a random secret.
func NewSecret() []byte {
	b := make([]byte, secretSize)
	_, _ = rand.Read(b) // never fails, by its documentation
	return b
}

// LoadSecrets reads a file with one base64 secret a line, the newest first. It returns fs.ErrNotExist if there is no
// such file.
func LoadSecrets(path string) (Secrets, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var out Secrets
	for line := range bytes.Lines(data) {
		line = bytes.TrimSpace(line)
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		secret, err := base64.StdEncoding.DecodeString(string(line))
		if err != nil || len(secret) < MinSecret {
			const text = "%s: each line must have at least %d bytes in base64 (`openssl rand -base64 32` makes them)"
			return nil, fmt.Errorf(text, path, MinSecret)
		}
		out = append(out, secret)
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("%s has no secret", path)
	}
	return out, nil
}

// SaveSecrets replaces the file durably and as a whole. A new file is readable by its owner only. An existing one keeps
// its mode and, if possible, its owner.
func SaveSecrets(path string, secrets Secrets) error {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		path = real // replace the target, not the link
	}
	var b bytes.Buffer
	for _, s := range secrets {
		fmt.Fprintln(&b, base64.StdEncoding.EncodeToString(s))
	}
	return disk.WriteSharedFile(path, func(f *os.File) error {
		_, err := f.Write(b.Bytes())
		return errors.Join(err, copyMode(f, path))
	})
}

// copyMode gives f the mode of the file at path and, if allowed, its owner and group.
func copyMode(f *os.File, path string) error {
	info, err := os.Stat(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if was, ok := info.Sys().(*syscall.Stat_t); ok {
		_ = f.Chown(int(was.Uid), int(was.Gid)) // only root may change the owner
	}
	return f.Chmod(info.Mode().Perm())
}

// derive returns a key for one purpose. A fixed salt is fine, since secrets are random.
func derive(secret []byte, purpose string) []byte {
	k, err := hkdf.Key(sha256.New, secret, []byte("pier"), purpose, 32)
	if err != nil {
		panic(err) // only for lengths that HKDF doesn't support
	}
	return k
}

func caKey(secret []byte) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(derive(secret, "certificate authority"))
}

// derive returns each secret's key for one purpose.
func (s Secrets) derive(purpose string) [][]byte {
	out := make([][]byte, 0, len(s))
	for _, secret := range s {
		out = append(out, derive(secret, purpose))
	}
	return out
}

// GossipKeys returns the keys for gossip. The first one encrypts.
func (s Secrets) GossipKeys() [][]byte { return s.derive("gossip") }

// TokenSeeds returns the seeds of the keys for clients' tokens. The first one signs.
func (s Secrets) TokenSeeds() [][]byte { return s.derive("client tokens") }

// AuthoritySeeds returns the seeds of the CAs for certificates that clients see. The first one signs.
func (s Secrets) AuthoritySeeds() [][]byte { return s.derive("client certificate authority") }

// Fingerprint identifies a secret by the public key of its CA. It may be published.
func Fingerprint(secret []byte) string {
	sum := sha256.Sum256(caKey(secret).Public().(ed25519.PublicKey))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// Fingerprints returns the fingerprints in the same order.
func (s Secrets) Fingerprints() []string {
	out := make([]string, 0, len(s))
	for _, secret := range s {
		out = append(out, Fingerprint(secret))
	}
	return out
}

// Find returns the secret with a fingerprint.
func (s Secrets) Find(fingerprint string) ([]byte, bool) {
	for _, secret := range s {
		if Fingerprint(secret) == fingerprint {
			return secret, true
		}
	}
	return nil, false
}

package oci

import (
	"encoding/hex"
	"fmt"
	"regexp"
	"strings"

	"github.com/opencontainers/go-digest"

	// Package digest can only use the hash algorithms that are linked into the binary.
	_ "crypto/sha256"
	_ "crypto/sha512"
)

// Repo is the name of a repository, such as team/app.
type Repo string

// Tag is a name for a manifest in a repository.
type Tag string

// MaxRepo is the maximum length of a repository name, in bytes.
const MaxRepo = 255

var (
	repoGrammar = regexp.MustCompile(`^[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*(/[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*)*$`)
	tagGrammar  = regexp.MustCompile(`^[a-zA-Z0-9_][a-zA-Z0-9._-]{0,127}$`)
)

// The parsers below return a copy of their input. Otherwise a cached name would keep the whole HTTP header that it came
// from in memory.

// ParseRepo validates a repository name. It returns ErrNameInvalid if the name is longer than 255 bytes or doesn't
// follow the grammar of the OCI distribution spec.
func ParseRepo(s string) (Repo, error) {
	if len(s) > MaxRepo || !repoGrammar.MatchString(s) {
		return "", fmt.Errorf("%w: %.80q", ErrNameInvalid, s)
	}
	return Repo(strings.Clone(s)), nil
}

// ParseTag validates a tag. It returns ErrTagInvalid if the tag is longer than 128 bytes or doesn't follow the grammar
// of the OCI distribution spec.
func ParseTag(s string) (Tag, error) {
	if !tagGrammar.MatchString(s) {
		return "", fmt.Errorf("%w: %.80q", ErrTagInvalid, s)
	}
	return Tag(strings.Clone(s)), nil
}

// ParseDigest validates a digest. It returns ErrDigestInvalid unless the text is "sha256:" or "sha512:" followed by the
// right number of lower-case hex digits.
func ParseDigest(s string) (digest.Digest, error) {
	// This check is faster than Digest.Validate, which matches two regular expressions.
	algorithm, digits, _ := strings.Cut(s, ":")
	hasKnownLength := (algorithm == "sha256" && len(digits) == 64) || (algorithm == "sha512" && len(digits) == 128)
	if !hasKnownLength || strings.Trim(digits, "0123456789abcdef") != "" {
		return "", fmt.Errorf("%w: %.160q", ErrDigestInvalid, s)
	}
	return digest.Digest(strings.Clone(s)), nil
}

// MatchesDigest reports whether content has the digest d, which must be valid.
func MatchesDigest(content []byte, d digest.Digest) bool {
	// Algorithm.FromBytes would spend as much time on formatting the digest as on hashing a typical manifest.
	hash := d.Algorithm().Hash()
	hash.Write(content)

	return hex.EncodeToString(hash.Sum(nil)) == d.Encoded()
}

package fsm

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"

	"github.com/opencontainers/go-digest"

	// Package digest can only use the hash algorithms that are linked into the binary.
	_ "crypto/sha256"
	_ "crypto/sha512"
)

// Repo is the name of a repository, such as team/app.
type Repo string

// Tag is a name for a manifest in a repository.
type Tag string

// These are the maximum lengths of a repository name and of an ID, in bytes.
const (
	maxRepo = 255
	maxID   = 255
)

var (
	repoGrammar = regexp.MustCompile(`^[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*(/[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*)*$`)
	tagGrammar  = regexp.MustCompile(`^[a-zA-Z0-9_][a-zA-Z0-9._-]{0,127}$`)
)

// The parsers below return a copy of their input. Otherwise a cached name would keep the whole HTTP header that it came
// from in memory.

// ParseRepo validates a repository name. It returns ErrNameInvalid if the name is longer than 255 bytes or doesn't
// follow the grammar of the OCI distribution spec.
func ParseRepo(s string) (Repo, error) {
	if len(s) > maxRepo || !repoGrammar.MatchString(s) {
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

// checkID returns ErrIDInvalid if an ID or a name can't be used as a key in the state file. Without this check the
// write would fail, and that log entry would stop every node, and would stop it again after each restart.
func checkID(s string) error {
	if len(s) == 0 || len(s) > maxID || strings.ContainsFunc(s, unicode.IsControl) {
		return fmt.Errorf("%w: %.80q", ErrIDInvalid, s)
	}
	return nil
}

// ParseDigest validates a digest. It returns ErrDigestInvalid unless the text is "sha256:" or "sha512:" followed by the
// right number of lower-case hex digits.
func ParseDigest(s string) (digest.Digest, error) {
	// This check is faster than Digest.Validate, which matches two regular expressions.
	if hashOf(digest.Digest(s)) == noHash || strings.ToLower(s) != s {
		return "", fmt.Errorf("%w: %.160q", ErrDigestInvalid, s)
	}
	return digest.Digest(strings.Clone(s)), nil
}

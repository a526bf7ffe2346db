package fsm

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"

	"github.com/opencontainers/go-digest"

	// The registry accepts digests of these two algorithms.
	_ "crypto/sha256"
	_ "crypto/sha512"
)

// Repo is a repository's name.
type Repo string

// Tag is a name for a manifest in a repository.
type Tag string

const (
	maxRepo = 255
	maxID   = 255
)

var (
	repoGrammar = regexp.MustCompile(`^[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*(/[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*)*$`)
	tagGrammar  = regexp.MustCompile(`^[a-zA-Z0-9_][a-zA-Z0-9._-]{0,127}$`)
)

// The names that these functions return are copies. Otherwise a name in a cache would keep the whole header of its
// request in memory.

// ParseRepo checks a repository's name: at most 255 bytes of the spec's grammar. It returns ErrNameInvalid for any
// other text.
func ParseRepo(s string) (Repo, error) {
	if len(s) > maxRepo || !repoGrammar.MatchString(s) {
		return "", fmt.Errorf("%w: %.80q", ErrNameInvalid, s)
	}
	return Repo(strings.Clone(s)), nil
}

// ParseTag checks a tag: at most 128 bytes of the spec's grammar. It returns ErrTagInvalid for any other text.
func ParseTag(s string) (Tag, error) {
	if !tagGrammar.MatchString(s) {
		return "", fmt.Errorf("%w: %.80q", ErrTagInvalid, s)
	}
	return Tag(strings.Clone(s)), nil
}

// checkID refuses an ID or name that can't be a key in the file. The write would fail, so a log entry with such a name
// would stop every node, at each start.
func checkID(s string) error {
	if len(s) == 0 || len(s) > maxID || strings.ContainsFunc(s, unicode.IsControl) {
		return fmt.Errorf("%w: %.80q", ErrIDInvalid, s)
	}
	return nil
}

// ParseDigest checks a digest: sha256 or sha512, with the right number of lower-case hex digits. It returns
// ErrDigestInvalid for any other text.
func ParseDigest(s string) (digest.Digest, error) {
	// Digest.Validate is slower: it matches two regular expressions.
	if hashOf(digest.Digest(s)) == noHash || strings.ToLower(s) != s {
		return "", fmt.Errorf("%w: %.160q", ErrDigestInvalid, s)
	}
	return digest.Digest(strings.Clone(s)), nil
}

package fsm

import (
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// ShortDigest is an abbreviated digest, with or without its algorithm. It has at least the 12 hex digits that Pier
// prints. With fewer digits, a caller could discover untagged images by trying every prefix.
type ShortDigest struct {
	algorithm digest.Algorithm // empty if any algorithm may match
	digits    string
}

var shortDigest = regexp.MustCompile(`^(?:(sha256|sha512):)?([0-9a-f]{12,128})$`)

// ParseShortDigest parses a full or abbreviated digest: 12 to 128 lower-case hex digits, optionally preceded by
// "sha256:" or "sha512:". It returns ErrDigestInvalid for any other text.
func ParseShortDigest(text string) (ShortDigest, error) {
	match := shortDigest.FindStringSubmatch(text)
	if match == nil {
		return ShortDigest{}, oci.ErrDigestInvalid
	}

	return ShortDigest{algorithm: digest.Algorithm(match[1]), digits: match[2]}, nil
}

// Matches reports whether s is d, or an abbreviation of it.
func (s ShortDigest) Matches(d digest.Digest) bool {
	algorithm, digits, _ := strings.Cut(string(d), ":")
	return (s.algorithm == "" || string(s.algorithm) == algorithm) && strings.HasPrefix(digits, s.digits)
}

// CompleteDigest returns the sorted digests that start with short, among the manifests and blobs in a repository. There
// is usually at most one match. An abbreviation normally matches only content that is reachable from a tag. If
// includePast is true, untagged content and the trash are searched too. CompleteDigest fails only if the state can't be
// read.
func (s *State) CompleteDigest(name oci.Repo, short ShortDigest, includePast bool) ([]digest.Digest, error) {
	return s.query(func(tx *bolt.Tx) ([]digest.Digest, error) {
		repo := findRepo(tx, name)

		candidates := short.completions(tx, repo)
		if includePast {
			candidates = append(candidates, short.completions(tx, repo.trash())...)
		}

		var matches []digest.Digest
		for _, d := range candidates {
			isFullDigest := d.Encoded() == short.digits
			if includePast || isFullDigest || isTagged(tx, name, d) {
				matches = append(matches, d)
			}
		}

		slices.Sort(matches)
		return slices.Compact(matches), nil
	})
}

// completions returns the digests that start with s, among the manifests and blobs in a repository or in a trash.
func (s ShortDigest) completions(tx *bolt.Tx, repo repoID) []digest.Digest {
	var found []digest.Digest

	for _, algorithm := range algorithms[1:] {
		isOtherAlgorithm := s.algorithm != "" && s.algorithm != algorithm
		missingDigits := 2*algorithm.Size() - len(s.digits)
		if isOtherAlgorithm || missingDigits < 0 {
			continue
		}

		// Keys are binary, so the lookup can only use pairs of hex digits. An odd last digit is compared afterwards.
		padded := digest.NewDigestFromEncoded(algorithm, s.digits+strings.Repeat("0", missingDigits))
		hashPrefix := hashOf(padded)[:1+len(s.digits)/2]

		for _, table := range [][]byte{tableManifests, tableLinks} {
			for _, rest := range keysBelow[hash](tx, table, repo.key(string(hashPrefix)), maxCompletions) {
				d := (hashPrefix + rest).digest()
				if strings.HasPrefix(d.Encoded(), s.digits) {
					found = append(found, d)
				}
			}
		}
	}

	return found
}

// isTagged reports whether a manifest or a blob is reachable from a tag.
func isTagged(tx *bolt.Tx, name oci.Repo, d digest.Digest) bool {
	repo := findRepo(tx, name)
	h := hashOf(d)

	isReachable := func(it item) bool { return exists(tx, it) && anyTagged(reasons(tx, name, it)) }
	return isReachable(linkItem(repo, h)) || isReachable(manifestItem(repo, h))
}

// maxCompletions limits how many keys one lookup of a short digest reads.
const maxCompletions = 10

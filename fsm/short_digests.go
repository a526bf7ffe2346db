package fsm

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

// ShortDigest is the beginning of a digest, with or without its algorithm. It has at least the 12 digits that Pier
// prints. With fewer, a caller could find images that no tag leads to by trying all.
type ShortDigest struct {
	algorithm digest.Algorithm // empty for any
	digits    string
}

var shortDigest = regexp.MustCompile(`^(?:(sha256|sha512):)?([0-9a-f]{12,128})$`)

// ParseShortDigest parses a digest that may be short. It returns ErrDigestInvalid for other text.
func ParseShortDigest(text string) (ShortDigest, error) {
	m := shortDigest.FindStringSubmatch(text)
	if m == nil {
		return ShortDigest{}, ErrDigestInvalid
	}
	return ShortDigest{algorithm: digest.Algorithm(m[1]), digits: m[2]}, nil
}

// CompleteDigest returns the digests of a repository's manifests and blobs that begin with short. Usually there is at
// most one. If past is set, it also looks in the repository's trash. Otherwise it completes only digests that a tag
// leads to.
func (s *State) CompleteDigest(r Repo, short ShortDigest, past bool) ([]digest.Digest, error) {
	return query(s, func(tx *bolt.Tx) (out []digest.Digest, err error) {
		parts := []repoID{findRepo(tx, r)}
		if past {
			parts = append(parts, parts[0].trash())
		}
		for _, a := range algorithms[1:] {
			if cmp.Or(short.algorithm, a) != a || len(short.digits) > 2*a.Size() {
				continue
			}
			padded := digest.NewDigestFromEncoded(a, short.digits+strings.Repeat("0", 2*a.Size()-len(short.digits)))
			begin := hashOf(padded)[:1+len(short.digits)/2]
			for _, part := range parts {
				for _, bucket := range [][]byte{bucketManifests, bucketLinks} {
					for _, rest := range keysBelow[hash](tx, bucket, part.key(string(begin)), maxCompletions) {
						d := (begin + rest).digest()
						if strings.HasPrefix(d.Encoded(), short.digits) && (past || d.Encoded() == short.digits || isTagged(tx, r, d)) {
							out = append(out, d)
						}
					}
				}
			}
		}
		slices.Sort(out)
		return slices.Compact(out), nil
	})
}

// isTagged reports whether a tag leads to a manifest or a blob.
func isTagged(tx *bolt.Tx, r Repo, d digest.Digest) bool {
	return slices.ContainsFunc(reasonsIn(tx, r, d), func(why Reason) bool { return len(why.Tags) > 0 })
}

// maxCompletions bounds the work for one short digest.
const maxCompletions = 10

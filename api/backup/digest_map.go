package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
)

// digestMap is a map for millions of digests. It stores SHA-256 digests in binary, which takes less than half the
// memory of strings and leaves the garbage collector no pointers to follow. The zero value is an empty map.
type digestMap[V any] struct {
	binary map[[sha256.Size]byte]V
	other  map[digest.Digest]V
}

const sha256Prefix = "sha256:"

// binaryDigest decodes a valid SHA-256 digest, and returns false for anything else.
func binaryDigest(d digest.Digest) (sum [sha256.Size]byte, ok bool) {
	var digits [2 * sha256.Size]byte

	encoded, ok := strings.CutPrefix(string(d), sha256Prefix)
	if !ok || len(encoded) != len(digits) || strings.ContainsAny(encoded, "ABCDEF") {
		return sum, false
	}

	copy(digits[:], encoded)
	_, err := hex.Decode(sum[:], digits[:])
	return sum, err == nil
}

// isDigest reports whether d is valid. It avoids the regular expression of Digest.Validate in the common case.
func isDigest(d digest.Digest) bool {
	_, ok := binaryDigest(d)
	return ok || d.Validate() == nil
}

// get returns the value for a digest, or the zero value.
func (m *digestMap[V]) get(d digest.Digest) V {
	if sum, ok := binaryDigest(d); ok {
		return m.binary[sum]
	}

	return m.other[d]
}

func (m *digestMap[V]) set(d digest.Digest, value V) {
	if m.binary == nil {
		m.binary = make(map[[sha256.Size]byte]V)
		m.other = make(map[digest.Digest]V)
	}

	if sum, ok := binaryDigest(d); ok {
		m.binary[sum] = value
	} else {
		m.other[d] = value
	}
}

// sorted iterates over the SHA-256 digests in order, and then over the other digests in order.
func (m *digestMap[V]) sorted() iter.Seq2[digest.Digest, V] {
	return func(yield func(digest.Digest, V) bool) {
		sums := slices.AppendSeq(make([][sha256.Size]byte, 0, len(m.binary)), maps.Keys(m.binary))
		slices.SortFunc(sums, func(a, b [sha256.Size]byte) int { return bytes.Compare(a[:], b[:]) })

		for _, sum := range sums {
			if !yield(digest.Digest(sha256Prefix+hex.EncodeToString(sum[:])), m.binary[sum]) {
				return
			}
		}

		for _, d := range slices.Sorted(maps.Keys(m.other)) {
			if !yield(d, m.other[d]) {
				return
			}
		}
	}
}

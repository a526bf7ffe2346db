package placement

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"math/bits"
)

// A score is a node's claim to a key in weighted rendezvous hashing: weight / -ln(u), where u is a hash of node and key
// in (0, 1). A node has the highest score for a share of the keys that is proportional to its weight (Schindelhauer and
// Schomaker, "Weighted distributed hash tables", 2005). The fraction is kept as it is, so nothing is rounded.
type score struct{ weight, minusLog uint64 }

// newScore takes the seeds of a node and of a key.
func newScore(weight, node, key uint64) score {
	return score{weight, minusLog(uint32(mix(node^key)>>32) | 1)}
}

func (s score) compare(t score) int {
	sHigh, sLow := bits.Mul64(s.weight, t.minusLog)
	tHigh, tLow := bits.Mul64(t.weight, s.minusLog)
	return cmp.Or(cmp.Compare(sHigh, tHigh), cmp.Compare(sLow, tLow))
}

// seed hashes a node's ID or a key.
func seed(name string) uint64 {
	sum := sha256.Sum256([]byte(name))
	return binary.BigEndian.Uint64(sum[:])
}

// mix is the finalizer of SplitMix64 (Steele, Lea and Flood, 2014).
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// Fixed-point numbers have 32 bits after the point.
const (
	one = 1 << 32
	ln2 = 2977044472
)

// minusLog returns -ln(u) for a fixed-point number u above 0. Processors may round math.Log differently. It doubles u
// until it is at least 1/2, and then sums the series 2(z + z³/3 + z⁵/5 + …) for z = (1-u) / (1+u).
func minusLog(u uint32) uint64 {
	doublings := bits.LeadingZeros32(u)
	m := uint64(u << doublings)
	z := (one - m) << 32 / (one + m)
	square := z * z >> 32
	sum := one/7 + square/9
	sum = one/5 + square*sum>>32
	sum = one/3 + square*sum>>32
	sum = one + square*sum>>32
	return uint64(doublings)*ln2 + z*sum>>31 + 1
}

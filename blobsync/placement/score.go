package placement

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"math/bits"
)

// score ranks a node for a key in weighted rendezvous hashing. Its value is weight / -ln(u), where u is a hash of the
// node and the key in the interval (0, 1). Each node has the highest score for a share of the keys that is proportional
// to its weight (Schindelhauer and Schomaker, "Weighted distributed hash tables", 2005).
//
// The numerator and the denominator are kept separately to avoid rounding.
type score struct{ weight, minusLog uint64 }

// newScore returns the score of a node with the given weight for a key.
func newScore(weight, nodeSeed, keySeed uint64) score {
	// Setting the lowest bit keeps u above zero, where the logarithm is defined.
	u := uint32(mix(nodeSeed^keySeed)>>32) | 1
	return score{weight: weight, minusLog: minusLog(u)}
}

// compare orders two scores like cmp.Compare. It cross-multiplies the fractions in 128 bits, so the result is exact.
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

// These constants are 1 and ln(2) as fixed-point numbers with 32 fractional bits.
const (
	one = 1 << 32
	ln2 = 2977044472
)

// minusLog returns -ln(u) for a fixed-point number u between 0 and 1. It avoids math.Log, whose rounding may differ
// between CPUs.
func minusLog(u uint32) uint64 {
	// Double u until it is at least 1/2. Each doubling adds ln(2) to the result.
	doublings := bits.LeadingZeros32(u)
	m := uint64(u << doublings)

	// Sum the series -ln(m) = 2(z + z³/3 + z⁵/5 + …), where z = (1-m) / (1+m).
	z := (one - m) << 32 / (one + m)
	square := z * z >> 32
	sum := one/7 + square/9
	sum = one/5 + square*sum>>32
	sum = one/3 + square*sum>>32
	sum = one + square*sum>>32

	return uint64(doublings)*ln2 + z*sum>>31 + 1
}

package transfer

import (
	"crypto/rand"
	"crypto/sha256"
)

// fingerprint stands for a digest or a path as the key of a large map, where it takes a sixth of a digest's memory. It
// is a hash with a secret salt, so a source can't construct a collision. It has no meaning outside this process.
type fingerprint [16]byte

var fingerprintSalt = rand.Text()

func fingerprintOf[S ~string](text S) fingerprint {
	salted := make([]byte, 0, 128)
	salted = append(salted, fingerprintSalt...)
	salted = append(salted, text...)

	sum := sha256.Sum256(salted)
	return fingerprint(sum[:])
}

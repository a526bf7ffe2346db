package fsm

import (
	"encoding/binary"
	"math"

	bolt "go.etcd.io/bbolt"
)

// A pin is a lease that only the deletion of its manifest ends. Only ImportManifest introduces pins, so a log without
// that command leads to the same state as in version 0.1.0.
const (
	// pinFlag marks the lease of a pinned manifest, also in the trash. It is a bit that no log index reaches.
	pinFlag uint64 = 1 << 63
	// pinHour is the expiry hour of a pin outside the trash. No other lease is longer, so none replaces a pin.
	pinHour = math.MaxUint32
)

// pin protects a manifest from garbage collection until it is deleted.
func (c *change) pin(it item) {
	c.replaceLease(it, pinHour, c.index|pinFlag)
}

// rememberPin marks the lease of a manifest in the trash, so that restoring the manifest pins it again.
func (c *change) rememberPin(trashed item) {
	c.replaceLease(trashed, expiryHour(leaseOf(c.tx, trashed)), c.index|pinFlag)
}

// unpin removes a manifest's pin, but no other lease.
func (c *change) unpin(it item) {
	if isPinned(c.tx, it) {
		c.endLease(it)
	}
}

func hasPinFlag(lease []byte) bool {
	return lease != nil && binary.BigEndian.Uint64(lease[4:])&pinFlag != 0
}

func isPin(lease []byte) bool {
	return hasPinFlag(lease) && expiryHour(lease) == pinHour
}

func isPinned(tx *bolt.Tx, it item) bool {
	return isPin(leaseOf(tx, it))
}

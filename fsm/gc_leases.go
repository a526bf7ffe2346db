package fsm

import (
	"encoding/binary"
	"math"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// pullLease is the minimum number of hours that an untagged manifest is kept after a pull. It covers two full days, so
// that an image that is pulled once a day never expires.
const pullLease = 2*24 + 1

// Renew postpones garbage collection of the blobs and manifests that clients have used, by extending their leases. This
// keeps an item from being removed right after a client was told that it exists. It also records when manifests were
// pulled. Unknown items are ignored.
type Renew struct {
	Uses []Use
}

// Use reports that a client checked whether a blob or a manifest exists, or that it pulled a manifest.
type Use struct {
	Repo   oci.Repo
	Digest digest.Digest
	Blob   bool // whether Digest identifies a blob rather than a manifest
	Pull   bool // whether the client pulled the manifest
}

func (cmd Renew) apply(c *change) (Result, error) {
	for _, use := range cmd.Uses {
		c.renew(use)
	}

	return Done{}, nil
}

// renew extends the lease of an unreferenced item if the item was pulled, or if less than half of its lease is left.
// That includes a dormant manifest.
func (c *change) renew(use Use) {
	repo := findRepo(c.tx, use.Repo)

	it := linkItem(repo, hashOf(use.Digest))
	hours := uint32(uploadLease)
	if !use.Blob {
		it.kind = kindManifest
		hours = c.policyOf(use.Repo).untagged()
	}

	if repo == 0 || !exists(c.tx, it) || isRevoked(c.tx, it) {
		return
	}

	if use.Pull {
		c.notePull(repo, it.name)
		hours = max(hours, pullLease)
	}

	pulledUnreferenced := use.Pull && !isReferenced(c.tx, it)
	if pulledUnreferenced || endsSoon(c.tx, it, c.hour+hours/2) || isDormant(c.tx, it) {
		c.lease(it, hours)
	}
}

// leaseAfterUse gives an item a lease when a tag or a manifest stops referencing it. Pulls don't renew the lease of a
// referenced manifest, so the new lease lasts at least as long as the one that the last pull would have granted.
func (c *change) leaseAfterUse(it item, hours uint32) {
	if until := c.pulledUntil(it); until > c.hour {
		hours = max(hours, until-c.hour)
	}

	c.lease(it, hours)
}

// pulledUntil returns the cluster hour until which its last pull protects a manifest, or 0 if there was no pull.
func (c *change) pulledUntil(it item) uint32 {
	if it.kind != kindManifest {
		return 0
	}

	lastPull := c.get(tablePulls, it.repo.key(it.name))
	if lastPull == nil {
		return 0
	}

	policy := c.policyOf(c.repo(it.repo).Name)
	return pullHour(lastPull) + max(policy.untagged(), pullLease)
}

// endsSoon reports whether an item is unreferenced and its lease expires before the given cluster hour.
func endsSoon(tx *bolt.Tx, it item, hour uint32) bool {
	lease := leaseOf(tx, it)
	return lease != nil && expiryHour(lease) < hour && !isReferenced(tx, it)
}

// notePull records that a manifest was pulled. Nodes report pulls with a delay, so the recorded time can be up to ten
// minutes after the actual pull.
func (c *change) notePull(repo repoID, manifest string) {
	c.put(tablePulls, repo.key(manifest), binary.BigEndian.AppendUint32(number(c.now), c.hour))
	c.repo(repo).Pulled = c.now
}

// pullTime extracts the time, in Unix milliseconds, from a value that notePull has stored.
func pullTime(pull []byte) uint64 { return binary.BigEndian.Uint64(pull) }

// pullHour extracts the cluster hour from a value that notePull has stored.
func pullHour(pull []byte) uint32 { return binary.BigEndian.Uint32(pull[8:]) }

// EndsSoon reports whether a blob or manifest is unreferenced and has less than half of its lease (its protection from
// garbage collection) left. If so, propose a Renew before you tell a client that the item exists, or it may be garbage
// collected while the client still relies on it. EndsSoon fails only if the state can't be read.
//
// A lease expires when its hour begins. For a blob, EndsSoon allows for that, and assumes that the current hour is
// almost over. Renew doesn't, so there is one hour in which only a new upload or a mount extends the blob's lease.
func (s *State) EndsSoon(name oci.Repo, d digest.Digest, isBlob bool) (bool, error) {
	return s.query(func(tx *bolt.Tx) (bool, error) {
		it := linkItem(findRepo(tx, name), hashOf(d))
		if !isBlob {
			it.kind = kindManifest
		}
		if leaseOf(tx, it) == nil {
			return false, nil
		}

		if isBlob {
			return endsSoon(tx, it, readHour(tx)+1+uploadLease/2), nil
		}

		policy, err := policyOf(tx, name)
		if err != nil {
			return false, err
		}
		return endsSoon(tx, it, readHour(tx)+policy.untagged()/2), nil
	})
}

// untagged returns how many hours an untagged manifest is kept after a client has pushed or requested it. The minimum
// is uploadLease, because with a short undo period the manifests of an index could expire before the index is pushed.
func (p Policy) untagged() uint32 { return max(p.undo(), uploadLease) }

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

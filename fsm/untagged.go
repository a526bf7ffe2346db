package fsm

import (
	"encoding/binary"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

// pullLease is the minimum number of hours for which a manifest without a tag stays after a pull. It is two days, so
// that an image stays if it is pulled once a day.
const pullLease = 2*24 + 1

var renewCommands = numbered{11: Renew{}}

// Renew renews the leases of blobs and manifests, so that clients can rely on them after asking whether they exist. It
// also records pulls.
type Renew struct {
	Uses []Use
}

// Use says that a client asked whether a blob or a manifest exists, or that it pulled a manifest.
type Use struct {
	Repo   Repo
	Digest digest.Digest
	Blob   bool // false for a manifest
	Pull   bool // the manifest was pulled
}

// apply renews leases that would end soon, and those of pulled manifests that are unreferenced. It also records pulls.
func (r Renew) apply(c *change) (Answer, error) {
	for _, u := range r.Uses {
		repo := findRepo(c.tx, u.Repo)
		i, hours := item{repo, kindLink, string(hashOf(u.Digest))}, uint32(uploadLease)
		if !u.Blob {
			i.kind, hours = kindManifest, c.policyOf(u.Repo).untagged()
		}
		if repo == 0 || !exists(c.tx, i) || isRevoked(c.tx, i) {
			continue
		}
		if u.Pull {
			c.notePull(repo, i.name)
			hours = max(hours, pullLease)
		}
		if u.Pull && !isReferenced(c.tx, i) || endsSoon(c.tx, i, c.hour+hours/2) {
			c.lease(i, hours)
		}
	}
	return Done{}, nil
}

// leaseAfterUse gives a lease to an item when a tag or a manifest stops referring to it. A manifest that was pulled
// stays at least as long as if it had already been untagged at its last pull.
func (c *change) leaseAfterUse(i item, hours uint32) {
	if pulled := c.get(bucketPulls, i.repo.key(i.name)); i.kind == kindManifest && pulled != nil {
		until := binary.BigEndian.Uint32(pulled[8:]) + max(c.policyOf(c.repo(i.repo).Name).untagged(), pullLease)
		hours = max(hours, max(until, c.hour)-c.hour)
	}
	c.lease(i, hours)
}

// endsSoon reports whether an item will be removed before the given hour unless a client uses it.
func endsSoon(tx *bolt.Tx, i item, hour uint32) bool {
	due := leaseOf(tx, i)
	return due != nil && expiryHour(due) < hour && !isReferenced(tx, i)
}

// notePull notes the time of a pull. That is the time of its report, up to ten minutes later.
func (c *change) notePull(r repoID, manifest string) {
	c.put(bucketPulls, r.key(manifest), binary.BigEndian.AppendUint32(number(c.now), c.hour))
	c.repo(r).Pulled = c.now
}

// EndsSoon reports whether a blob or manifest will be removed within half the length of a lease unless a client uses
// it. If so, renew its lease before you tell a client that it exists, since the client may rely on that for longer.
func (s *State) EndsSoon(r Repo, d digest.Digest, blob bool) (bool, error) {
	return query(s, func(tx *bolt.Tx) (bool, error) {
		i, hours := item{findRepo(tx, r), kindLink, string(hashOf(d))}, uint32(uploadLease)
		if !blob {
			i.kind = kindManifest
		}
		if leaseOf(tx, i) == nil {
			return false, nil
		}
		if !blob {
			hours = policyOf(tx, r).untagged()
		}
		return endsSoon(tx, i, uint32(readNumber(tx, keyHour))+hours/2), nil
	})
}

// untagged returns the number of hours for which a manifest without a tag stays after a push, or after a client asked
// for it. It is at least uploadLease: with a short Undo, the manifests of an index could be removed before the index is
// pushed.
func (p Policy) untagged() uint32 { return max(p.undo(), uploadLease) }

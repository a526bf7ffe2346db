package fsm

import (
	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// Fate says what garbage collection will do with a stored manifest if clients leave it alone.
type Fate int

const (
	// FateKept means that the manifest stays until someone deletes it, or the image that it belongs to.
	FateKept Fate = iota
	// FateKeptWhileUsed means that the keep-untagged rule keeps the manifest for a time, which each pull restarts.
	FateKeptWhileUsed
	// FateRemoved means that the manifest is due for removal, which a pull only postpones.
	FateRemoved
)

// FateOf returns the fate of a manifest. An attachment that stays with its subject counts as kept, whatever happens to
// that subject. FateOf returns ErrManifestUnknown if the repository doesn't have the manifest.
func (s *State) FateOf(name oci.Repo, d digest.Digest) (Fate, error) {
	return s.query(func(tx *bolt.Tx) (Fate, error) {
		r := newRemovals(tx, findRepo(tx, name))

		it := manifestItem(r.id, hashOf(d))
		if !exists(tx, it) {
			return FateRemoved, ErrManifestUnknown
		}

		fate := r.fateOf(it)
		return fate, r.err
	})
}

func (r *removals) fateOf(it item) Fate {
	switch {
	case isRevoked(r.tx, it):
		return FateRemoved
	case hasTag(r.tx, it.repo, hash(it.name)), r.staysWithSubject(r.id, r.attachment(it)):
		return FateKept
	case r.hourOf(it) >= foreverHour:
		return FateKept
	case r.protectionOf(it) != protection{}:
		return FateKeptWhileUsed
	default:
		return FateRemoved
	}
}

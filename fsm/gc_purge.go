package fsm

import (
	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// A purge removes an image permanently, without an undo period. It removes the manifest and revokes the leases of the
// items that the manifest referenced. The next sweep removes those items, and revokes the leases of what they
// referenced in turn.

// revokedHour is the expiry hour that marks a lease as revoked by a purge.
const revokedHour = 0

// revoke makes an item's lease expire immediately. It does nothing if the item doesn't exist, if a pin, the
// keep-untagged rule or a SweepExcept protects it, or if it is outside the trash and still referenced.
func (c *change) revoke(it item) {
	if !exists(c.tx, it) || isPinned(c.tx, it) || c.protectionOf(it).beyondUndo || c.spared.has(it) {
		return
	}
	if !it.repo.isTrash() && isReferenced(c.tx, it) {
		return
	}

	c.endLease(it)
	c.leaseUntil(it, revokedHour)
}

func isRevoked(tx *bolt.Tx, it item) bool {
	lease := leaseOf(tx, it)
	return lease != nil && expiryHour(lease) == revokedHour
}

// revokeParts revokes the leases of a removed manifest's layers, child manifests and referrers.
func (c *change) revokeParts(repo repoID, h hash, manifest manifestRecord) {
	for _, part := range manifest.Needs {
		c.revoke(linkItem(repo, part))

		// If an index lists a signature, the signature is removed with its subject, not with the index.
		var child manifestRecord
		isManifest := c.getRecord(tableManifests, repo.key(string(part)), &child)
		if isManifest && !c.staysWithSubject(repo, child) {
			c.revoke(manifestItem(repo, part))
		}
	}

	// The manifest still exists if it was pushed again after it had been deleted. Its referrers then remain for now.
	if c.hasManifest(repo, h) {
		c.revoke(manifestItem(repo, h))
		return
	}

	for _, referrer := range keysBelow[hash](c.tx, tableReferrers, repo.key(string(h)), oci.MaxReferences) {
		c.revoke(manifestItem(repo, referrer))
	}
}

// Purge permanently removes a manifest and its tags, even from the trash. The next sweeps remove the layers, manifests
// and referrers that were only kept for this manifest, whatever the keep-untagged rule says about its platforms. A tag
// that used to point at another image stays in the trash, and can be restored to that image.
//
// Purge is refused with ErrHeld while a backup is running. It also fails whenever a forced DeleteManifest would, except
// that the manifest may already be in the trash.
type Purge struct {
	Repo   oci.Repo
	Digest digest.Digest
}

func (cmd Purge) apply(c *change) (Result, error) {
	repo := findRepo(c.tx, cmd.Repo)
	h := hashOf(cmd.Digest)

	if !c.hasManifest(repo, h) {
		return nil, ErrManifestUnknown
	}
	if isHeld(c.tx, c.hour, c.now) {
		return nil, ErrHeld
	}

	if exists(c.tx, manifestItem(repo, h)) {
		moveToTrash := DeleteManifest{Repo: cmd.Repo, Digest: cmd.Digest, Force: true}
		if _, err := moveToTrash.apply(c); err != nil {
			return nil, err
		}
	}

	for _, tag := range keysBelow[oci.Tag](c.tx, tableTagged, repo.trash().key(string(h)), maxTagsDeleted) {
		c.purgeTag(repo, tag, h)
	}

	trashed := manifestItem(repo.trash(), h)

	var manifest manifestRecord
	c.getRecord(tableManifests, trashed.repo.key(trashed.name), &manifest)

	c.endLease(trashed)
	c.expireManifest(trashed, sweepPurge)
	c.revokeKeptPlatforms(repo, manifest)

	return Done{}, nil
}

// revokeKeptPlatforms revokes the leases of the platforms of a purged index that the rule keeps for the sake of their
// own former tags. They contain what the purge is meant to remove.
func (c *change) revokeKeptPlatforms(repo repoID, index manifestRecord) {
	for _, h := range entriesOf(index) {
		it := manifestItem(repo, h)
		if isReferenced(c.tx, it) {
			continue
		}

		if c.protectionOf(it).beyondUndo {
			c.noteUntagged(it, IndexRemoved, "")
			c.revoke(it)
		}
		if storedLevel(c.tx) >= levelUntagged && isRevoked(c.tx, it) {
			c.uncoverContents(it)
		}
	}
}

// uncoverContents ends the rule for whatever only a nested index lists, so that it is removed along with that index.
func (c *change) uncoverContents(index item) {
	isSeen := make(map[hash]bool)

	for queue := []item{index}; len(queue) > 0; queue = queue[1:] {
		var manifest manifestRecord
		c.getRecord(tableManifests, index.repo.key(queue[0].name), &manifest)

		for _, h := range entriesOf(manifest) {
			it := manifestItem(index.repo, h)
			parents := keysBelow[string](c.tx, tableNeeds, it.repo.key(it.name), 2)
			if isSeen[h] || len(parents) > 1 || hasTag(c.tx, it.repo, h) || hasParent(c.tx, it.repo.trash(), h) {
				continue
			}

			isSeen[h] = true
			c.forgetUntagged(it)
			queue = append(queue, it)
		}
	}
}

// purgeTag handles a deleted tag whose manifest is being purged. It points the tag at its previous image, or removes
// the tag from the trash if there is no such image.
func (c *change) purgeTag(repo repoID, tag oci.Tag, purged hash) {
	trash := repo.trash()

	previous := c.previousImage(repo, tag, purged)
	if previous == "" {
		c.expireTag(trash, tag)
		return
	}

	c.del(tableTagged, trash.key(string(purged), string(tag)))

	position, _ := c.tag(trash, tag)
	c.put(tableTags, trash.key(string(tag)), []byte(string(position)+string(previous)))
	c.put(tableTagged, trash.key(string(previous), string(tag)), nil)
	c.lease(manifestItem(repo, previous), c.undoOf(repo))
}

// previousImage searches the history of a deleted tag for the newest manifest, other than the purged one, that is still
// in the repository. It returns an empty hash if there is none, or if the tag has been pushed again.
func (c *change) previousImage(repo repoID, tag oci.Tag, purged hash) hash {
	if _, current := c.tag(repo, tag); current != "" {
		return ""
	}

	moves, err := readHistory(c.tx, repo, tag, recentMoves)
	c.noteError(err)

	for _, m := range moves {
		if m.Digest != "" && m.Digest != purged && exists(c.tx, manifestItem(repo, m.Digest)) {
			return m.Digest
		}
	}

	return ""
}

// LayersOf lists the blobs that a manifest references, directly or through other manifests. The manifest may be in the
// trash. LayersOf stops after visiting limit blobs and manifests, and fails only if the state can't be read.
func (s *State) LayersOf(name oci.Repo, d digest.Digest, limit int) ([]digest.Digest, error) {
	return s.query(func(tx *bolt.Tx) ([]digest.Digest, error) {
		repo := findRepo(tx, name)
		seen := make(map[hash]bool)
		var layers []digest.Digest

		for queue := []hash{hashOf(d)}; len(queue) > 0 && len(seen) < limit; queue = queue[1:] {
			h := queue[0]
			if seen[h] {
				continue
			}
			seen[h] = true

			for _, location := range []repoID{repo, repo.trash()} {
				if exists(tx, linkItem(location, h)) {
					layers = append(layers, h.digest())
				}

				manifest, _, err := read[manifestRecord](tx, tableManifests, location.key(string(h)))
				if err != nil {
					return nil, err
				}

				freeSlots := max(limit-len(queue), 0)
				queue = append(queue, manifest.Needs[:min(len(manifest.Needs), freeSlots)]...)
			}
		}

		return layers, nil
	})
}

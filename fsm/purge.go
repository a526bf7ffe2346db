package fsm

import (
	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

// A purge removes an image without the time to undo that. It revokes the leases of the image's parts, so that the next
// Sweep removes them, and revokes the leases of their parts in turn. A revoked lease ends in the hour 0.

// revoke ends the lease of an item now, if the repository has the item and nothing refers to it.
func (c *change) revoke(i item) {
	if !exists(c.tx, i) || i.repo == i.repo.live() && isReferenced(c.tx, i) {
		return
	}
	c.endLease(i)
	c.leaseUntil(i, 0)
}

func isRevoked(tx *bolt.Tx, i item) bool {
	due := leaseOf(tx, i)
	return due != nil && expiryHour(due) == 0
}

// revokeParts revokes the leases of all that a removed manifest kept: its layers, its manifests and its referrers.
// A signature that an index lists goes with its subject, not with the index.
func (c *change) revokeParts(r repoID, h hash, rec manifestRecord) {
	for _, need := range rec.Needs {
		c.revoke(item{r, kindLink, string(need)})
		var part manifestRecord
		if c.getRecord(bucketManifests, r.key(string(need)), &part) && !c.staysWithSubject(r, part) {
			c.revoke(item{r, kindManifest, string(need)})
		}
	}
	if c.hasManifest(r, h) { // it was pushed again after its deletion
		c.revoke(item{r, kindManifest, string(h)})
		return
	}
	for _, referrer := range keysBelow[string](c.tx, bucketReferrers, r.key(string(h)), maxReferences) {
		c.revoke(item{r, kindManifest, referrer})
	}
}

var purgeCommands = numbered{40: Purge{}}

// Purge removes a manifest and its tags for good, also from the trash. The following sweeps remove the layers,
// manifests and referrers that only this manifest kept. A tag that had another image before stays in the trash with
// that image. Purge is refused as DeleteManifest is, and with ErrHeld while a backup runs.
type Purge struct {
	Repo   Repo
	Digest digest.Digest
}

func (p Purge) apply(c *change) (Answer, error) {
	r, h := findRepo(c.tx, p.Repo), hashOf(p.Digest)
	if !c.hasManifest(r, h) {
		return nil, ErrManifestUnknown
	}
	if isHeld(c.tx, c.hour, c.now) {
		return nil, ErrHeld
	}
	if c.has(bucketManifests, r.key(string(h))) {
		if _, err := (DeleteManifest{Repo: p.Repo, Digest: p.Digest, Force: true}).apply(c); err != nil {
			return nil, err
		}
	}
	for _, t := range keysBelow[Tag](c.tx, bucketTagged, r.trash().key(string(h)), maxTagsDeleted) {
		if before := c.previousImage(r, t, h); before != "" {
			c.del(bucketTagged, r.trash().key(string(h), string(t)))
			at, _ := c.tag(r.trash(), t)
			c.put(bucketTags, r.trash().key(string(t)), []byte(string(at)+string(before)))
			c.put(bucketTagged, r.trash().key(string(before), string(t)), nil)
			c.lease(item{r, kindManifest, string(before)}, c.undoOf(r))
		} else {
			c.expireTag(r.trash(), t)
		}
	}
	i := item{r.trash(), kindManifest, string(h)}
	c.endLease(i)
	c.expireManifest(i, sweepPurge)
	return Done{}, nil
}

// previousImage returns the last manifest other than h that a deleted tag pointed at and that the repository still
// has. It returns an empty hash if there is none, or if the tag exists again.
func (c *change) previousImage(r repoID, t Tag, h hash) hash {
	if _, now := c.tag(r, t); now != "" {
		return ""
	}
	moves, err := readHistory(c.tx, r, t, recentMoves)
	c.noteError(err)
	for _, m := range moves {
		if m.Digest != "" && m.Digest != h && c.has(bucketManifests, r.key(string(m.Digest))) {
			return m.Digest
		}
	}
	return ""
}

// LayersOf lists the blobs of a manifest and of the manifests that it lists, at most n. The manifest may be in the
// trash.
func (s *State) LayersOf(name Repo, d digest.Digest, n int) ([]digest.Digest, error) {
	return query(s, func(tx *bolt.Tx) (out []digest.Digest, err error) {
		r, seen := findRepo(tx, name), make(map[hash]bool)
		for next := []hash{hashOf(d)}; len(next) > 0 && len(seen) < n; next = next[1:] {
			h := next[0]
			if seen[h] {
				continue
			}
			seen[h] = true
			for _, part := range []repoID{r, r.trash()} {
				if exists(tx, item{part, kindLink, string(h)}) {
					out = append(out, h.digest())
				}
				rec, _, err := read[manifestRecord](tx, bucketManifests, part.key(string(h)))
				if err != nil {
					return nil, err
				}
				next = append(next, rec.Needs[:min(len(rec.Needs), max(n-len(next), 0))]...)
			}
		}
		return out, nil
	})
}

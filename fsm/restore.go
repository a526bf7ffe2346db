package fsm

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"
)

var restoreCommands = numbered{4: RestoreManifest{}, 6: RestoreRepository{}}

// RestoreRepository restores the deleted repository Repo under the name As. If several repositories named Repo were
// deleted, it restores the one that was deleted last. It is refused with ErrNameUnknown if none can be restored, with
// ErrRepoExists if As exists, and with ErrQuota if a quota for that name would be exceeded.
type RestoreRepository struct {
	Repo, As Repo
}

func (m RestoreRepository) apply(c *change) (Answer, error) {
	if _, err := ParseRepo(string(m.As)); err != nil {
		return nil, err
	}
	var r repoID // the one that was deleted last
	for _, k := range keysBelow[string](c.tx, bucketDeleted, prefix(string(m.Repo)), maxPurging) {
		if r = trailingRepo(k); !c.repo(r).Purging {
			break
		}
		r = 0
	}
	if r == 0 {
		return nil, ErrNameUnknown
	}
	if findRepo(c.tx, m.As) != 0 {
		return nil, ErrRepoExists
	}
	rec := c.repo(r)
	if err := c.checkRenameQuota(r, m.As); err != nil {
		return nil, err
	}
	c.del(bucketDeleted, deletedKey(rec, r))
	if m.As != rec.Name {
		rec.Upstream = ""
	}
	rec.Name, rec.Deleted, rec.DeletedBy, rec.Restored = m.As, 0, "", c.hour
	c.put(bucketNames, []byte(m.As), r.key())
	c.counts.Repositories++
	c.counts.Manifests += rec.Manifests
	c.counts.Tags += rec.Tags
	c.endLease(item{r.trash(), kindRepo, ""})
	c.addEvent(EventRepoRestored, eventRecord{Repo: m.Repo, To: m.As})
	return Done{}, nil
}

// DeletedBody returns the body of a manifest that is only in the trash, and nil for all others. It returns a
// *DamagedManifestError if the body no longer matches the digest.
func (s *State) DeletedBody(r Repo, d digest.Digest) ([]byte, error) {
	return query(s, func(tx *bolt.Tx) ([]byte, error) {
		repo, h := findRepo(tx, r), string(hashOf(d))
		if hasPrefix(tx, bucketManifests, repo.key(h)) || !hasPrefix(tx, bucketManifests, repo.trash().key(h)) {
			return nil, nil
		}
		body, err := checkedBody(tx, repo.trash(), r, d)
		return bytes.Clone(body), err
	})
}

// RestoreManifest points tags at a manifest, and takes the manifest out of the trash if the repository lacks it. Pushed
// is the push time for tags that don't point at this manifest yet, in ms since 1970, and TagsByTime sorts by it. If
// it is 0, a tag from the trash keeps its push time, and other tags count as pushed now. Body is the result of
// State.DeletedBody. Without it each node reads its own copy in the trash, and stops if that is damaged.
//
// It is refused with:
//   - ErrManifestUnknown if the manifest is neither in the repository nor in its trash
//   - ErrTagExists if a tag points at another manifest and Replace is false
//   - ErrTagImmutable or ErrQuota if a policy forbids a tag
//   - ErrTooManyTags if there are more than 10,000 tags
//   - ErrDigestInvalid if Body doesn't match Digest
//   - a *MissingError if the repository lacks a required blob or manifest
type RestoreManifest struct {
	Repo    Repo
	Digest  digest.Digest
	Tags    []Tag
	Replace bool
	Pushed  uint64
	Body    []byte
}

// apply points tags at a manifest, which it takes out of the trash if it is there.
func (m RestoreManifest) apply(c *change) (Answer, error) {
	r, h := findRepo(c.tx, m.Repo), hashOf(m.Digest)
	if len(m.Tags) > maxTagsDeleted {
		return nil, ErrTooManyTags
	}
	for _, t := range m.Tags {
		if _, err := ParseTag(string(t)); err != nil {
			return nil, err
		}
		if _, now := c.tag(r, t); now != "" && now != h && !m.Replace {
			return nil, ErrTagExists
		}
	}
	if err := c.checkTagsMovable(r, h, m.Tags); err != nil {
		return nil, err
	}
	if err := c.quotas.checkNewTags(m.Repo, r, m.Tags); err != nil {
		return nil, err
	}
	if !c.has(bucketManifests, r.key(string(h))) {
		if err := c.restoreManifest(r, h, m.Body); err != nil {
			return nil, err
		}
	}
	if len(m.Tags) == 0 {
		c.tagOrLease(r, h, nil, c.now)
	}
	for _, t := range m.Tags {
		pushed := m.Pushed
		_, trashed := c.tag(r.trash(), t)
		_, was := c.tag(r, t)
		if trashed == h && was == "" {
			pushed = cmp.Or(pushed, c.pushedAt(r.trash(), t))
		}
		c.tagOrLease(r, h, []Tag{t}, min(cmp.Or(pushed, c.now), c.now))
		if was != h {
			c.markReturned(r, t)
		}
		if trashed == h {
			c.dropTrashedTag(r, t)
		}
	}
	return Done{}, nil
}

// markReturned notes that the last move of a tag was not a push, so that the next rollback can go further back.
func (c *change) markReturned(r repoID, t Tag) {
	var m move
	if at, h := c.tag(r, t); h != "" && c.getRecord(bucketHistory, r.key(at.historyKey(t)), &m) {
		m.Returned = true
		c.putRecord(bucketHistory, r.key(at.historyKey(t)), &m)
	}
}

// restoreManifest moves a manifest out of the trash, with the blobs that were deleted since. If it is an index, the
// repository must already have the manifests that it lists: restore them first.
func (c *change) restoreManifest(r repoID, h hash, body []byte) error {
	k := r.trash().key(string(h))
	var rec manifestRecord
	if !c.getRecord(bucketManifests, k, &rec) {
		return ErrManifestUnknown
	}
	d := h.digest()
	if len(body) == 0 { // the manifest was deleted after the command was proposed
		body = c.copyBody(r.trash(), h, rec)
	} else if d.Algorithm().FromBytes(body) != d {
		return ErrDigestInvalid
	}
	if d.Algorithm().FromBytes(body) != d {
		err := &DamagedManifestError{Repo: c.repo(r).Name, Digest: d}
		if c.leaveOut == nil {
			c.err = cmp.Or(c.err, error(err))
		} else {
			c.leaveOut(err)
		}
		return err
	}
	parsed, err := ParseManifest(rec.MediaType, body)
	if err != nil {
		return err
	}
	needed := parsed
	if rec.Partial { // an index still needs those of its manifests that can be restored
		needed.Blobs, needed.Others = nil, nil
		needed.Manifests = slices.DeleteFunc(slices.Clone(parsed.Manifests), func(d Descriptor) bool {
			return !c.hasManifest(r, hashOf(d.Digest))
		})
	}
	if missing := missingReferences(c.tx, r, needed, true); len(missing) > 0 {
		return &MissingError{Digests: missing[:min(len(missing), maxMissing)]}
	}
	c.removeManifest(r.trash(), h, rec)
	for _, need := range rec.Needs {
		if c.has(bucketLinks, r.trash().key(string(need))) && !c.has(bucketLinks, r.key(string(need))) {
			c.moveLink(r.trash(), r, need)
		}
	}
	c.putManifest(r, h, parsed, body, rec.Partial)
	return nil
}

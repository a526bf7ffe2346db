package fsm

import (
	"slices"
	"strings"

	bolt "go.etcd.io/bbolt"
)

// entrySize is added to a quota's usage for each tag, manifest and blob. It is about the size of one in the state.
// Otherwise tags and tiny blobs could fill the disks.
const entrySize = 1 << 10

// used returns how many bytes of a quota the repository uses.
func (r repoRecord) used() int64 {
	return r.Bytes + entrySize*int64(r.Manifests+r.Tags+r.Links+r.Trash)
}

// checkNewTags refuses new tags that would exceed a quota. A tag in the repository's trash isn't new.
func (c *change) checkNewTags(name Repo, r repoID, tags []Tag) error {
	if !c.policies {
		return nil
	}
	var size int64
	for _, t := range tags {
		if !c.has(bucketTags, r.key(string(t))) && !c.has(bucketTags, r.trash().key(string(t))) {
			size += entrySize
		}
	}
	if size == 0 {
		return nil
	}
	return checkQuotas(c.tx, name, size)
}

// checkQuota refuses a blob that is new to a repository and would exceed a quota.
func (c *change) checkQuota(name Repo, h hash, size int64) error {
	if !c.policies {
		return nil
	}
	r := findRepo(c.tx, name)
	if c.has(bucketLinks, r.key(string(h))) || c.has(bucketLinks, r.trash().key(string(h))) {
		return nil
	}
	return checkQuotas(c.tx, name, size+entrySize)
}

func (c *change) hasQuota(name Repo) bool {
	return c.policies && slices.ContainsFunc(policiesOf(c.tx, name), func(p PolicyUse) bool { return p.Quota > 0 })
}

func checkQuotas(tx *bolt.Tx, name Repo, size int64) error {
	for _, p := range policiesOf(tx, name) {
		if p.Quota > 0 && p.Used+size > p.Quota {
			return ErrQuota
		}
	}
	return nil
}

// checkMove refuses a new name for a repository if a quota for that name would be exceeded. Quotas that include the
// repository already don't matter.
func (c *change) checkMove(r repoID, to Repo) error {
	rec := c.repo(r)
	for _, p := range policiesOf(c.tx, to) {
		if p.Quota > 0 && p.Used+rec.used() > p.Quota && !p.matches(rec.Name) {
			return ErrQuota
		}
	}
	return nil
}

// CheckQuota returns ErrQuota if a quota has no room for another blob. The callback uploads returns how many bytes are
// being uploaded to the repositories that match the filter to.
func (s *State) CheckQuota(r Repo, uploads func(to func(Repo) bool) int64) error {
	return s.view(func(tx *bolt.Tx) error {
		for _, p := range policiesOf(tx, r) {
			if p.Quota > 0 && p.Used+uploads(p.matches)+entrySize > p.Quota {
				return ErrQuota
			}
		}
		return nil
	})
}

// countUsage updates the used bytes in the policies that match a repository's old or new name.
func (c *change) countUsage(was, now repoRecord) {
	if was.Name == now.Name && was.used() == now.used() {
		return
	}
	c.addUsage(was.Name, -was.used())
	c.addUsage(now.Name, now.used())
}

func (c *change) addUsage(r Repo, bytes int64) {
	if bytes == 0 || !c.policies {
		return
	}
	for _, p := range policiesOf(c.tx, r) {
		p.Used += bytes
		c.putRecord(bucketPolicies, []byte(p.Pattern), &p)
	}
}

// usage adds up the bytes of the repositories that match a pattern.
func (c *change) usage(pattern string) int64 {
	var sum int64
	name, all := strings.CutSuffix(pattern, "**")
	for _, bucket := range [][]byte{bucketNames, bucketDeleted} {
		cur := c.tx.Bucket(bucket).Cursor()
		for k, v := cur.Seek([]byte(name)); k != nil && strings.HasPrefix(string(k), name); k, v = cur.Next() {
			found, _, deleted := strings.Cut(string(k), separator)
			if deleted {
				v = k
			}
			if all || found == name {
				sum += c.peekRepo(trailingRepo(string(v))).used()
			}
		}
	}
	return sum
}

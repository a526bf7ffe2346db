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

// quotas checks the quotas of policies, and counts the bytes that they use.
type quotas struct {
	*writer
	hasPolicies bool // if there are none, pushes needn't look for them
}

// checkNewTags refuses new tags that would exceed a quota. A tag in the repository's trash isn't new.
func (q quotas) checkNewTags(name Repo, r repoID, tags []Tag) error {
	if !q.hasPolicies {
		return nil
	}
	var size int64
	for _, t := range tags {
		if !q.has(bucketTags, r.key(string(t))) && !q.has(bucketTags, r.trash().key(string(t))) {
			size += entrySize
		}
	}
	if size == 0 {
		return nil
	}
	return checkQuotas(q.tx, name, size)
}

// checkNewBlob refuses a blob that is new to a repository and would exceed a quota.
func (q quotas) checkNewBlob(name Repo, h hash, size int64) error {
	if !q.hasPolicies {
		return nil
	}
	r := findRepo(q.tx, name)
	if q.has(bucketLinks, r.key(string(h))) || q.has(bucketLinks, r.trash().key(string(h))) {
		return nil
	}
	return checkQuotas(q.tx, name, size+entrySize)
}

// appliesTo reports whether a quota applies to a repository.
func (q quotas) appliesTo(name Repo) bool {
	return q.hasPolicies && slices.ContainsFunc(policiesOf(q.tx, name), func(p PolicyUse) bool { return p.Quota > 0 })
}

func checkQuotas(tx *bolt.Tx, name Repo, size int64) error {
	for _, p := range policiesOf(tx, name) {
		if p.Quota > 0 && p.Used+size > p.Quota {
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
func (q quotas) countUsage(was, now repoRecord) {
	if was.Name == now.Name && was.used() == now.used() {
		return
	}
	q.addUsage(was.Name, -was.used())
	q.addUsage(now.Name, now.used())
}

func (q quotas) addUsage(r Repo, bytes int64) {
	if bytes == 0 || !q.hasPolicies {
		return
	}
	for _, p := range policiesOf(q.tx, r) {
		p.Used += bytes
		q.putRecord(bucketPolicies, []byte(p.Pattern), &p)
	}
}

// checkRenameQuota refuses a new name for a repository if a quota for that name would be exceeded. Quotas that include
// the repository already don't matter.
func (c *change) checkRenameQuota(r repoID, to Repo) error {
	rec := c.repo(r)
	for _, p := range policiesOf(c.tx, to) {
		if p.Quota > 0 && p.Used+rec.used() > p.Quota && !p.matches(rec.Name) {
			return ErrQuota
		}
	}
	return nil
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

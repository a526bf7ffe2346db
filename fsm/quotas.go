package fsm

import (
	"bytes"
	"slices"
	"strings"

	bolt "go.etcd.io/bbolt"
)

// entrySize is the overhead in bytes that each tag, manifest and blob counts against a quota, roughly the space that it
// takes in the state file. Without this overhead, tags and tiny blobs could fill the disks.
const entrySize = 1 << 10

// used returns how many bytes the repository counts against a quota.
func (r repoRecord) used() int64 {
	return r.Bytes + entrySize*int64(r.Manifests+r.Tags+r.Links+r.Trash)
}

// quotas enforces the quotas of policies, and keeps their usage up to date.
type quotas struct {
	*writer
	// hasPolicies is false if the registry has no policies at all, which lets pushes skip the lookups.
	hasPolicies bool
}

// checkNewTags returns ErrQuota if creating the tags would exceed a quota. Tags that already exist in the repository or
// in its trash don't count.
func (q quotas) checkNewTags(name Repo, repo repoID, tags []Tag) error {
	if !q.hasPolicies {
		return nil
	}

	var size int64
	for _, tag := range tags {
		if !q.has(bucketTags, repo.key(string(tag))) && !q.has(bucketTags, repo.trash().key(string(tag))) {
			size += entrySize
		}
	}
	if size == 0 {
		return nil
	}

	return q.check(name, size)
}

// checkNewBlob returns ErrQuota if adding a blob to a repository would exceed a quota. A blob that is already in the
// repository or in its trash doesn't count.
func (q quotas) checkNewBlob(name Repo, h hash, size int64) error {
	if !q.hasPolicies {
		return nil
	}

	repo := findRepo(q.tx, name)
	if exists(q.tx, linkItem(repo, h)) || exists(q.tx, linkItem(repo.trash(), h)) {
		return nil
	}

	return q.check(name, size+entrySize)
}

// appliesTo reports whether any quota applies to a repository.
func (q quotas) appliesTo(name Repo) bool {
	hasQuota := func(policy PolicyUse) bool { return policy.Quota > 0 }
	return q.hasPolicies && slices.ContainsFunc(q.policiesOf(name), hasQuota)
}

// check returns ErrQuota if adding size bytes to a repository would exceed a quota.
func (q quotas) check(name Repo, size int64) error {
	for _, policy := range q.policiesOf(name) {
		if policy.Quota > 0 && policy.Used+size > policy.Quota {
			return ErrQuota
		}
	}

	return nil
}

// CheckQuota returns ErrQuota if a quota leaves no space for another blob in a repository. Uploads in progress count
// too: the uploading callback must return how many bytes are being uploaded to the repositories for which matches is
// true.
func (s *State) CheckQuota(name Repo, uploading func(matches func(Repo) bool) int64) error {
	return s.view(func(tx *bolt.Tx) error {
		policies, err := policiesOf(tx, name)
		if err != nil {
			return err
		}

		for _, policy := range policies {
			if policy.Quota > 0 && policy.Used+uploading(policy.matches)+entrySize > policy.Quota {
				return ErrQuota
			}
		}

		return nil
	})
}

// countUsage updates the usage of the matching policies after a repository has changed its size or its name.
func (q quotas) countUsage(before, after repoRecord) {
	if before.Name == after.Name && before.used() == after.used() {
		return
	}

	q.addUsage(before.Name, -before.used())
	q.addUsage(after.Name, after.used())
}

func (q quotas) addUsage(name Repo, delta int64) {
	if delta == 0 || !q.hasPolicies {
		return
	}

	for _, policy := range q.policiesOf(name) {
		policy.Used += delta
		q.putRecord(bucketPolicies, []byte(policy.Pattern), &policy)
	}
}

// checkRenameQuota returns ErrQuota if a repository would exceed a quota under its new name. It ignores the quotas that
// already cover the repository, because their usage doesn't change.
func (c *change) checkRenameQuota(repo repoID, newName Repo) error {
	rec := c.repo(repo)

	for _, policy := range c.policiesOf(newName) {
		wouldExceed := policy.Quota > 0 && policy.Used+rec.used() > policy.Quota
		if wouldExceed && !policy.matches(rec.Name) {
			return ErrQuota
		}
	}

	return nil
}

// usage adds up the quota usage of all repositories that match a policy pattern, including deleted repositories.
func (c *change) usage(pattern string) int64 {
	namePrefix, isWildcard := strings.CutSuffix(pattern, "**")
	keyPrefix := []byte(namePrefix)

	var total int64
	for _, bucket := range [][]byte{bucketNames, bucketDeleted} {
		cursor := c.tx.Bucket(bucket).Cursor()
		for k, v := cursor.Seek(keyPrefix); k != nil && bytes.HasPrefix(k, keyPrefix); k, v = cursor.Next() {
			name, _, isDeleted := strings.Cut(string(k), separator)
			if !isWildcard && name != pattern {
				continue
			}

			// bucketNames has the repository's ID in the value, and bucketDeleted has it at the end of the key.
			endsWithID := v
			if isDeleted {
				endsWithID = k
			}
			total += c.peekRepo(trailingRepo(string(endsWithID))).used()
		}
	}

	return total
}

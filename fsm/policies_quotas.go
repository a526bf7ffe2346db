package fsm

import (
	"bytes"
	"slices"
	"strings"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// EntrySize is the overhead in bytes that each tag, manifest and blob counts against a quota, roughly the space that it
// takes in the state file. Without this overhead, tags and tiny blobs could fill the disks.
const EntrySize = 1 << 10

// used returns how many bytes the repository counts against a quota.
func (r repoRecord) used() int64 {
	return r.Bytes + EntrySize*int64(r.Manifests+r.Tags+r.Links+r.Trash)
}

// chargeMetadata adds the size of texts or history entries to that of their repository. They are free before level 3.
func (c *change) chargeMetadata(repo repoID, size int64) {
	if storedLevel(c.tx) >= levelAccounting {
		c.repo(repo).Bytes += size
	}
}

// metadataSizes counts what chargeMetadata has to charge each repository in total.
func metadataSizes(tx *bolt.Tx) map[repoID]int64 {
	sizes := make(map[repoID]int64)

	texts := tx.Bucket(tableDescriptions).Cursor()
	for k, _ := texts.First(); k != nil; k, _ = texts.Next() {
		sizes[leadingRepo(k)] += int64(len(valueOf(tx, tableDescriptions, k)))
	}

	var tagPrefix []byte
	moves := 0

	history := tx.Bucket(tableHistory).Cursor()
	for k, _ := history.First(); k != nil; k, _ = history.Next() {
		if tagPrefix == nil || !bytes.HasPrefix(k, tagPrefix) {
			tagPrefix = k[:len(k)-8]
			moves = 0
		}

		moves++
		if moves > freeMoves {
			sizes[leadingRepo(k)] += moveSize
		}
	}

	return sizes
}

// isQuotaFull reports whether a quota of the repository had no space for a history entry when the command began.
func (c *change) isQuotaFull(repo repoID) bool {
	c.policyOf(c.peekRepo(repo).Name)
	return slices.ContainsFunc(c.rules.matching, func(policy PolicyUse) bool { return !policy.fitsPush(c.tx, moveSize) })
}

// quotas enforces the quotas of policies, and keeps their usage up to date.
type quotas struct {
	*writer
	// hasPolicies is false if the registry has no policies at all, which lets pushes skip the lookups.
	hasPolicies bool
	// mirroring is true while the current command stores content from an upstream.
	mirroring bool
	// scanning lets the current command use the allowance for scan results, and exempt lets it ignore the quotas.
	scanning, exempt bool
}

// checkNewTags returns ErrQuota if creating the tags would exceed a quota. Tags that already exist in the repository or
// in its trash don't count.
func (q quotas) checkNewTags(name oci.Repo, repo repoID, tags []oci.Tag) error {
	if !q.hasPolicies {
		return nil
	}

	var size int64
	for _, tag := range tags {
		if !q.has(tableTags, repo.key(string(tag))) && !q.has(tableTags, repo.trash().key(string(tag))) {
			size += EntrySize
		}
	}
	if size == 0 {
		return nil
	}

	return q.check(name, size)
}

// checkNewBlob returns ErrQuota if adding a blob to a repository would exceed a quota. A blob that is already in the
// repository or in its trash doesn't count.
func (q quotas) checkNewBlob(name oci.Repo, h hash, size int64) error {
	if !q.hasPolicies {
		return nil
	}

	repo := findRepo(q.tx, name)
	if exists(q.tx, linkItem(repo, h)) || exists(q.tx, linkItem(repo.trash(), h)) {
		return nil
	}

	return q.check(name, size+EntrySize)
}

// appliesTo reports whether any quota applies to a repository.
func (q quotas) appliesTo(name oci.Repo) bool {
	hasQuota := func(policy PolicyUse) bool { return policy.Quota > 0 }
	return q.hasPolicies && slices.ContainsFunc(q.policiesOf(name), hasQuota)
}

// check returns ErrQuota if adding size bytes to a repository would exceed a quota.
func (q quotas) check(name oci.Repo, size int64) error {
	if q.exempt {
		return nil
	}

	for _, policy := range q.policiesOf(name) {
		if q.scanning {
			policy.Used -= policy.scanAllowance(q.tx)
		}
		if q.mirroring && !policy.fitsMirrored(size) {
			return ErrQuota
		}
		if !policy.fitsPush(q.tx, size) {
			return ErrQuota
		}
	}

	return nil
}

// CheckQuota returns ErrQuota if a quota leaves no space to push another blob to a repository. Uploads in progress
// count too: the uploading callback must return how many bytes are being uploaded to the repositories for which matches
// is true. If scanning is set, the blob may use the allowance for scan results.
func (s *State) CheckQuota(name oci.Repo, scanning bool, uploading func(matches func(oci.Repo) bool) int64) error {
	return s.applier.view(func(tx *bolt.Tx) error {
		policies, err := policiesOf(tx, name)
		if err != nil {
			return err
		}

		for _, policy := range policies {
			if scanning {
				policy.Used -= policy.scanAllowance(tx)
			}
			if policy.Quota > 0 && !policy.fitsPush(tx, uploading(policy.Matches)+EntrySize) {
				return ErrQuota
			}
		}

		return nil
	})
}

// QuotasWithoutSpace returns the policies of a repository whose quotas have no space for a push of size more bytes. It
// fails only if the state can't be read.
func (s *State) QuotasWithoutSpace(name oci.Repo, size int64) ([]PolicyUse, error) {
	return s.query(func(tx *bolt.Tx) ([]PolicyUse, error) {
		policies, err := policiesOf(tx, name)
		return slices.DeleteFunc(policies, func(policy PolicyUse) bool { return policy.fitsPush(tx, size) }), err
	})
}

// countUsage updates the usage of the matching policies after a repository has changed its size, name or upstream.
func (q quotas) countUsage(before, after repoRecord) {
	if before.Name == after.Name && before.Upstream == after.Upstream && before.used() == after.used() {
		return
	}

	q.addUsage(before, -before.used())
	q.addUsage(after, after.used())
}

func (q quotas) addUsage(repo repoRecord, delta int64) {
	if delta == 0 || !q.hasPolicies {
		return
	}

	for _, policy := range q.policiesOf(repo.Name) {
		policy.Used += delta
		q.putPolicy(policy)
		q.addMirroredUsage(policy.Key(), repo.Upstream, delta)
	}
}

// checkRenameQuota returns ErrQuota if a repository would exceed a quota under its new name. It ignores the quotas that
// already cover the repository, unless the new name turns mirrored content into content that counts against pushes.
func (c *change) checkRenameQuota(repo repoID, newName oci.Repo) error {
	rec := c.repo(repo)
	startsToCount := newName != rec.Name && hasSeparateMirrorQuotas(c.tx) && hasUpstream(c.tx, rec.Upstream)

	for _, policy := range c.policiesOf(newName) {
		addsUsage := startsToCount || !policy.Matches(rec.Name)
		if addsUsage && !policy.fitsPush(c.tx, rec.used()) {
			return ErrQuota
		}
	}

	return nil
}

// recountUsage returns the quota usage of all repositories to which a policy applies, including deleted repositories.
// It also creates the policy's counters of mirrored usage, which must not exist yet.
func (c *change) recountUsage(policy Policy) int64 {
	keyPrefix := []byte(strings.TrimSuffix(policy.Pattern, "**"))

	var total int64
	for _, table := range [][]byte{tableNames, tableDeleted} {
		cursor := c.tx.Bucket(table).Cursor()
		for k, v := cursor.Seek(keyPrefix); k != nil && bytes.HasPrefix(k, keyPrefix); k, v = cursor.Next() {
			name, _, isDeleted := strings.Cut(string(k), separator)
			if !policy.Matches(oci.Repo(name)) {
				continue
			}

			// tableNames has the repository's ID in the value, and tableDeleted has it at the end of the key.
			endsWithID := v
			if isDeleted {
				endsWithID = k
			}

			rec := c.peekRepo(trailingRepo(string(endsWithID)))
			total += rec.used()
			c.quotas.addMirroredUsage(policy.Key(), rec.Upstream, rec.used())
		}
	}

	return total
}

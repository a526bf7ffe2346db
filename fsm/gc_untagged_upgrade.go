package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// Below level 5, the state doesn't record how an image became untagged, or what role a manifest has. The finalization
// adds both for the existing manifests. Whenever it can't tell, the rule covers the image.

// maxFinalizedRoles limits the size of a Finalize. The rule keeps the manifests that don't fit, like images.
const maxFinalizedRoles = 50_000

// FinalizeCommand returns the command that raises the state to a level. On the way to levelUntagged, it reads all
// manifests. It fails only if the state can't be read.
func (s *State) FinalizeCommand(level int) (Finalize, error) {
	cmd := Finalize{To: level}
	if level < levelUntagged || s.Level() >= levelUntagged {
		return cmd, nil
	}

	found := map[role]map[digest.Digest]bool{roleBuildCache: {}, roleStatement: {}}
	for manifest, err := range s.queryPages("", rolesFrom) {
		if err != nil {
			return Finalize{}, err
		}

		if len(found[manifest.role]) < maxFinalizedRoles {
			found[manifest.role][manifest.digest] = true
		}
	}

	cmd.BuildCaches = slices.Collect(maps.Keys(found[roleBuildCache]))
	for d := range found[roleStatement] {
		if len(cmd.BuildCaches)+len(cmd.Statements) < maxFinalizedRoles {
			cmd.Statements = append(cmd.Statements, d)
		}
	}
	return cmd, nil
}

type manifestRole struct {
	digest digest.Digest
	role   role
}

// rolesFrom examines a page of manifests from a key in tableBodies on. It returns the build caches, and the statements
// that are no longer tied to an image. It skips a damaged manifest.
func rolesFrom(tx *bolt.Tx, from string) (found []manifestRole, next string, err error) {
	cursor := tx.Bucket(tableBodies).Cursor()
	examined := 0

	for k, _ := cursor.Seek([]byte(from)); k != nil; k, _ = cursor.Next() {
		if examined == iteratorPage {
			return found, string(k), nil
		}
		examined++

		it := manifestItem(leadingRepo(k), hash(k[repoBytes:]))
		if role := storedRole(tx, it); role != roleImage {
			found = append(found, manifestRole{digest: hash(it.name).digest(), role: role})
		}
	}

	return found, "", nil
}

func storedRole(tx *bolt.Tx, it item) role {
	body, err := checkedBody(tx, it.repo, "", hash(it.name).digest())
	if err != nil || it.repo.isTrash() {
		return roleImage
	}
	if isReferenced(tx, it) && !bytes.Contains(body, []byte(oci.TypeBuildCacheConfig)) {
		return roleImage
	}

	summary, err := decodeSummary(valueOf(tx, tableManifests, it.repo.key(it.name)))
	if err != nil {
		return roleImage
	}

	parsed, err := oci.ParseManifest(summary.MediaType, body)
	if err != nil {
		return roleImage
	}
	return roleOf(parsed)
}

// storeRoles writes the roles in a Finalize to the records of the manifests, in all repositories.
func (c *change) storeRoles(cmd Finalize) {
	roles := make(map[hash]role)
	for _, d := range cmd.BuildCaches {
		roles[hashOf(d)] = roleBuildCache
	}
	for _, d := range cmd.Statements {
		roles[hashOf(d)] = roleStatement
	}

	// The keys are listed first, because a write invalidates bbolt's cursors.
	var keys [][]byte
	cursor := c.tx.Bucket(tableManifests).Cursor()
	for k, _ := cursor.First(); k != nil; k, _ = cursor.Next() {
		if roles[hash(k[repoBytes:])] != roleImage {
			keys = append(keys, bytes.Clone(k))
		}
	}

	for _, k := range keys {
		var manifest manifestRecord
		c.getRecord(tableManifests, k, &manifest)

		manifest.Role = roles[hash(k[repoBytes:])]
		c.putLargeRecord(tableManifests, k, &manifest)
	}
}

// recordUntaggedImages is the migration to levelUntagged. It adds the records of the images that are already untagged.
func (c *change) recordUntaggedImages() {
	// The records of new repositories aren't written before the commit, so tableRepos may be incomplete.
	cursor := c.tx.Bucket(tableManifests).Cursor()

	for k, _ := cursor.First(); k != nil; k, _ = cursor.Seek((leadingRepo(k) + 1).key()) {
		if repo := leadingRepo(k); !repo.isTrash() && !c.peekRepo(repo).Purging {
			c.recordUntaggedIn(repo)
		}
	}
}

func (c *change) recordUntaggedIn(repo repoID) {
	losses := c.lostTags(repo)
	var orderKeys [][]byte

	for _, h := range keysBelow[hash](c.tx, tableManifests, repo.key(), math.MaxInt) {
		it := manifestItem(repo, h)

		rec, ok := c.inferUntagged(it, losses[h])
		if ok {
			rec, ok = c.classify(it, rec)
		}
		if ok {
			c.putRecord(tableUntagged, repo.key(string(h)), &rec)
			orderKeys = append(orderKeys, rec.orderKey(it))
		}
	}

	// bbolt splits pages only when it commits, so many insertions in random order would take quadratic time.
	slices.SortFunc(orderKeys, bytes.Compare)
	for _, k := range orderKeys {
		c.put(tableUntaggedOrder, k, nil)
	}
}

// inferUntagged works out how a manifest became untagged, given its result of lostTags. It returns false if the
// manifest has a tag, is a platform or an attachment, or is being purged.
func (c *change) inferUntagged(it item, loss untaggedRecord) (untaggedRecord, bool) {
	h := hash(it.name)

	switch {
	case hasOwnTag(c.tx, it) || isRevoked(c.tx, it) || marksAttachment(loss.Tag, h):
		return untaggedRecord{}, false
	case loss.Cause == Replaced:
		return loss, true
	case isReferenced(c.tx, it):
		return untaggedRecord{}, false
	case loss.Cause == TagDeleted && hasTag(c.tx, it.repo.trash(), h):
		return loss, true
	}

	var manifest manifestRecord
	c.getRecord(tableManifests, it.repo.key(it.name), &manifest)
	rec := untaggedRecord{Cause: PushedByDigest, Tag: loss.Tag, Time: cmp.Or(loss.Time, manifest.Created), Hour: c.hour}

	// The lease dates from the push, or from a later use.
	if lease := leaseOf(c.tx, it); lease != nil {
		length := c.policyOf(c.peekRepo(it.repo).Name).untagged()
		rec.Hour = min(c.hour, max(expiryHour(lease), length)-length)
		rec.Index = grantIndex(lease)
	}
	return rec, true
}

// lostTags reads the histories of a repository's tags, and returns the last loss of a tag for each manifest that now
// lacks one. The loss of a tag that marks an attachment counts only if there is no other.
func (c *change) lostTags(repo repoID) map[hash]untaggedRecord {
	const indexBytes = 8

	losses := make(map[hash]untaggedRecord)
	var newer untaggedRecord // describes the entry before the current one, which is the next move of the same tag

	cursor := c.tx.Bucket(tableHistory).Cursor()
	for k, v := cursor.Seek(repo.key()); bytes.HasPrefix(k, repo.key()); k, v = cursor.Next() {
		var entry move
		c.noteError(decode(v, &entry))

		tag := oci.Tag(k[repoBytes : len(k)-len(separator)-indexBytes])
		it := manifestItem(repo, entry.Digest)
		isLoss := tag == newer.Tag && exists(c.tx, it) && !hasOwnTag(c.tx, it)
		if isLoss && newer.outranks(losses[entry.Digest], entry.Digest) {
			losses[entry.Digest] = newer
		}

		index := ^binary.BigEndian.Uint64(k[len(k)-indexBytes:])
		newer = untaggedRecord{Cause: Replaced, Tag: tag, Time: entry.Time, Hour: entry.Hour, Index: index}
		if entry.Digest == "" {
			newer.Cause = TagDeleted
		}
	}

	return losses
}

// outranks reports whether the loss of a tag says more about the manifest h than another loss, which may be empty.
func (r untaggedRecord) outranks(other untaggedRecord, h hash) bool {
	if other.Tag == "" {
		return true
	}
	if wasAttached := marksAttachment(other.Tag, h); marksAttachment(r.Tag, h) != wasAttached {
		return wasAttached
	}
	return r.Index > other.Index
}

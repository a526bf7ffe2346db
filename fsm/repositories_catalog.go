package fsm

import (
	"bytes"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// afterDigestTags sorts directly behind the tags that are named after a SHA-256 digest.
const afterDigestTags = "sha256."

// HasImages reports whether a repository has anything other than layers and the remains of deleted images. Usually a
// tag proves that. Otherwise HasImages examines up to limit manifests, and returns true if that doesn't settle the
// question. It also returns how many manifests it has examined, and fails only if the state can't be read.
func (s *State) HasImages(name oci.Repo, limit int) (found bool, examined int, err error) {
	err = s.applier.view(func(tx *bolt.Tx) error {
		repo := findRepo(tx, name)

		for _, after := range []string{"", afterDigestTags} {
			tags, _ := page[oci.Tag](tx, tableTags, repo.key(), after, 1)
			if len(tags) > 0 && !marksAttachment(tags[0], noHash) {
				found = true
				return nil
			}
		}

		r := newRemovals(tx, repo)
		cursor := tx.Bucket(tableManifests).Cursor()

		for k, _ := cursor.Seek(repo.key()); !found && bytes.HasPrefix(k, repo.key()); k, _ = cursor.Next() {
			found = examined >= limit || r.standsAlone(manifestItem(repo, hash(k[repoBytes:])))
			examined++
		}
		return r.err
	})

	return found, examined, err
}

// standsAlone reports whether a manifest is there for its own sake, and nobody has deleted it. For a platform or an
// attachment, the answer is left to its image.
func (r *removals) standsAlone(it item) bool {
	switch {
	case isRevoked(r.tx, it):
		return false
	case isPinned(r.tx, it) || hasOwnTag(r.tx, it):
		return true
	}

	// Signatures can have a repository to themselves, which then has never had their subjects.
	if subject := r.describedBy(it); subject != "" {
		wasHere := exists(r.tx, manifestItem(it.repo, subject)) ||
			exists(r.tx, manifestItem(it.repo.trash(), subject)) ||
			hasPrefix(r.tx, tableOrphaned, it.repo.key(string(subject)))
		return !wasHere
	}

	// Until the migration has added the records, any manifest may be an image.
	rec, _ := r.untaggedRecord(it)
	return rec.IsCovered || rec.Cause == PushedByDigest || storedLevel(r.tx) < MinLevel
}

// describedBy returns the subject that a manifest or its tag names, or "" if it is no attachment.
func (r *removals) describedBy(it item) hash {
	for _, tag := range keysBelow[oci.Tag](r.tx, tableTagged, it.repo.key(it.name), 1) {
		if subject, ok := SubjectOfTag(tag); ok {
			return hashOf(subject)
		}
	}
	return r.subjectOf(it)
}

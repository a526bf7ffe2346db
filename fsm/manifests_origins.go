package fsm

import (
	"cmp"
	"math"
	"slices"

	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
	"pier/internal/oci"
)

// causeNames holds the value of model.Origin.Cause for each Cause. Clients send these values, so they never change.
var causeNames = []string{
	Replaced:       model.CauseReplaced,
	PushedByDigest: model.CausePushedByDigest,
	TagDeleted:     "tag-deleted",
	IndexRemoved:   "index-removed",
}

// Origin returns what a copy of the image has to be told, so that it is kept no longer than an image with the same
// past. A manifest without a record is a part or a leftover of another image, and must not count as pushed by digest.
func (u Untagged) Origin() model.Origin {
	return model.Origin{Cause: causeNames[cmp.Or(u.Cause, IndexRemoved)], FormerTag: string(u.FormerTag)}
}

// CauseOf returns the cause that an origin names, or 0 if it names none or an unknown one.
func CauseOf(origin model.Origin) Cause {
	return Cause(max(slices.Index(causeNames, origin.Cause), 0))
}

// Origins describes how the images of a repository became untagged, so that a restore can reproduce that. Like
// StatUntagged, it includes the images that an index lists, if a push has replaced their own tags. Below levelUntagged,
// it infers what the finalization would record.
//
// Origins reads the whole repository in one transaction, so it is meant for the state of a backup. It fails only if the
// state can't be read.
func (s *State) Origins(name oci.Repo) ([]Untagged, error) {
	return s.query(func(tx *bolt.Tx) ([]Untagged, error) {
		r := newRemovals(tx, findRepo(tx, name))

		recordOf := r.untaggedRecord
		if storedLevel(tx) < levelUntagged {
			losses := r.lostTags(r.id)
			recordOf = func(it item) (untaggedRecord, bool) { return r.inferUntagged(it, losses[hash(it.name)]) }
		}

		var images []Untagged
		for _, h := range keysBelow[hash](tx, tableManifests, r.id.key(), math.MaxInt) {
			if rec, found := recordOf(manifestItem(r.id, h)); found {
				images = append(images,
					Untagged{Digest: h.digest(), Cause: rec.Cause, FormerTag: rec.Tag, Since: FromMillis(rec.Time)})
			}
		}
		return images, r.err
	})
}

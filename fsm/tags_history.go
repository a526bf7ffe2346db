package fsm

import (
	"bytes"
	"math"
	"slices"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// recentMoves is how many of the newest entries in a tag's history are always kept. An older entry is kept for the undo
// period, unless a recent entry has the same image. No matter how often a tag moves, it can therefore be rolled back to
// any image that it pointed at during the undo period.
const recentMoves = 100

// addHistory records that a tag now points at the manifest h, or was deleted if h is empty. It also prunes old entries.
func (c *change) addHistory(repo repoID, tag oci.Tag, h hash, pushed uint64) {
	entry := move{Digest: h, Time: c.now, Pushed: pushed, Hour: c.hour, By: c.by}

	var manifest manifestRecord
	if h != "" && c.getRecord(bucketManifests, repo.key(string(h)), &manifest) {
		entry.MediaType = manifest.MediaType
		entry.Size = manifest.Size
		entry.ImageSize = manifest.ImageSize
	}

	tagPrefix := repo.key(string(tag), separator)
	k, v := c.tx.Bucket(bucketHistory).Cursor().Seek(tagPrefix)
	if bytes.HasPrefix(k, tagPrefix) {
		var previous move
		c.noteError(decode(v, &previous))
		entry.Time = notBefore(entry.Time, previous.Time+1)

		// Looking for expired entries reads all keys of the tag's history, so do it at most once an hour.
		if previous.Hour != c.hour {
			c.dropExpired(tagPrefix, c.undoOf(repo))
		}
	}

	c.putRecord(bucketHistory, slices.Concat(tagPrefix, number(^c.index)), &entry)
	c.dropRepeated(tagPrefix)
}

// dropRepeated examines the history entry that has just dropped out of a tag's recentMoves newest entries. It removes
// the entry if a rollback has no use for it: if it is a deletion, or if a recent entry has the same image.
func (c *change) dropRepeated(tagPrefix []byte) {
	var recent [][]byte

	cursor := c.tx.Bucket(bucketHistory).Cursor()
	k, v := cursor.Seek(tagPrefix)
	for bytes.HasPrefix(k, tagPrefix) && len(recent) < recentMoves {
		recent = append(recent, v)
		k, v = cursor.Next()
	}
	if !bytes.HasPrefix(k, tagPrefix) {
		return
	}

	var entry move
	c.noteError(decode(v, &entry))

	// Searching the encoded records avoids decoding them. The empty digest of a deletion matches every record.
	hasSameImage := func(record []byte) bool { return bytes.Contains(record, []byte(entry.Digest)) }
	if slices.ContainsFunc(recent, hasSameImage) {
		c.del(bucketHistory, bytes.Clone(k))
	}
}

// dropExpired removes the entries of a tag's history that were superseded at least undoHours ago, starting with the
// oldest. It never removes the recentMoves newest entries.
func (c *change) dropExpired(tagPrefix []byte, undoHours uint32) {
	keys := keysBelow[string](c.tx, bucketHistory, tagPrefix, math.MaxInt)

	for i := len(keys) - 1; i >= recentMoves; i-- {
		var successor move
		c.getRecord(bucketHistory, slices.Concat(tagPrefix, []byte(keys[i-1])), &successor)
		if c.hour < successor.Hour+undoHours {
			return
		}

		c.del(bucketHistory, slices.Concat(tagPrefix, []byte(keys[i])))
	}
}

// dropHistory removes the whole history of a tag.
func (c *change) dropHistory(repo repoID, tag oci.Tag) {
	tagPrefix := repo.key(string(tag), separator)
	for _, k := range keysBelow[string](c.tx, bucketHistory, tagPrefix, math.MaxInt) {
		c.del(bucketHistory, slices.Concat(tagPrefix, []byte(k)))
	}
}

// readHistory returns up to limit entries of a tag's history, newest first.
func readHistory(tx *bolt.Tx, repo repoID, tag oci.Tag, limit int) ([]move, error) {
	tagPrefix := repo.key(string(tag), separator)
	var moves []move

	cursor := tx.Bucket(bucketHistory).Cursor()
	for k, v := cursor.Seek(tagPrefix); bytes.HasPrefix(k, tagPrefix) && len(moves) < limit; k, v = cursor.Next() {
		var entry move
		if err := decode(v, &entry); err != nil {
			return nil, err
		}
		moves = append(moves, entry)
	}

	return moves, nil
}

// MaxHistory is how many entries of a tag's history version 0.2.0 returned in one response. Nothing applies it now.
const MaxHistory = 10_000

// History returns up to limit entries of a tag's history, newest first. A deleted tag keeps its history as long as it
// can be restored. History fails only if the state can't be read.
func (s *State) History(name oci.Repo, tag oci.Tag, limit int) ([]Move, error) {
	return query(s, func(tx *bolt.Tx) ([]Move, error) {
		stored, err := readHistory(tx, findRepo(tx, name), tag, limit)

		moves := make([]Move, 0, len(stored))
		for _, entry := range stored {
			moves = append(moves, entry.public())
		}

		return moves, err
	})
}

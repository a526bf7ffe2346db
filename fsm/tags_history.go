package fsm

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// recentMoves is how many of the newest entries in a tag's history are always kept. An older entry is kept for the undo
// period, unless a recent entry has the same image. No matter how often a tag moves, it can therefore be rolled back to
// any image that it pointed at during the undo period.
const recentMoves = 100

// From level 3 on, each entry in a tag's history adds moveSize bytes to the size of its repository, apart from the
// freeMoves entries that the tag's own EntrySize covers.
const (
	moveSize  = 256
	freeMoves = 4
)

// From level 3 on, one command removes at most this many old entries of a tag's history: the first number when the tag
// moves, and the second in a sweep.
const (
	maxExpiredMoves = 20
	maxSweptMoves   = 4000
)

// historyKeys returns the keys of up to limit entries in a tag's history, newest first.
func historyKeys(tx *bolt.Tx, repo repoID, tag oci.Tag, limit int) [][]byte {
	return historyKeysFrom(tx, repo.key(string(tag), separator), math.MaxUint64, limit)
}

// historyKeysFrom is like historyKeys, but skips the entries that are newer than a log index.
func historyKeysFrom(tx *bolt.Tx, tagPrefix []byte, index uint64, limit int) [][]byte {
	var keys [][]byte

	cursor := tx.Bucket(tableHistory).Cursor()
	k, _ := cursor.Seek(slices.Concat(tagPrefix, number(^index)))
	for ; bytes.HasPrefix(k, tagPrefix) && len(keys) < limit; k, _ = cursor.Next() {
		keys = append(keys, bytes.Clone(k))
	}

	return keys
}

// addHistory records that a tag now points at the manifest h, or was deleted if h is empty. It also prunes old entries.
func (c *change) addHistory(repo repoID, tag oci.Tag, h hash, pushed uint64) {
	entry := move{Digest: h, Time: c.now, Pushed: pushed, Hour: c.hour, By: c.by}

	if record := c.get(tableManifests, repo.key(string(h))); h != "" && record != nil {
		manifest, err := decodeSummary(record)
		c.noteError(err)

		entry.MediaType = manifest.MediaType
		entry.Size = manifest.Size
		entry.ImageSize = manifest.ImageSize
	}

	tagPrefix := repo.key(string(tag), separator)
	k, v := c.tx.Bucket(tableHistory).Cursor().Seek(tagPrefix)
	if bytes.HasPrefix(k, tagPrefix) {
		var previous move
		c.noteError(decode(v, &previous))
		entry.Time = notBefore(entry.Time, previous.Time+1)

		if storedLevel(c.tx) >= levelAccounting {
			c.makeSpaceForMove(repo, tag, h)
		} else if previous.Hour != c.hour {
			c.dropExpired(repo, tag)
		}
	}

	c.putRecord(tableHistory, slices.Concat(tagPrefix, number(^c.index)), &entry)
	c.dropRepeated(repo, tag)
}

// makeSpaceForMove charges the repository for the entry that a tag's history is about to get. While a quota is full,
// that entry replaces an earlier one for the same image, so that rollbacks and deletions work without using more space.
func (c *change) makeSpaceForMove(repo repoID, tag oci.Tag, h hash) {
	keys := historyKeys(c.tx, repo, tag, recentMoves+1)
	if len(keys) < freeMoves {
		return
	}
	if len(keys) > recentMoves {
		c.dropSomeExpired(repo, keys[recentMoves-1])
	}

	c.chargeMetadata(repo, moveSize)
	if c.isQuotaFull(repo) {
		c.dropMoves(repo, c.findMove(repo, tag, h)...)
	}
}

// findMove returns the key of the newest recent entry for the manifest h in a tag's history, or an empty list.
func (c *change) findMove(repo repoID, tag oci.Tag, h hash) [][]byte {
	// The digest is the first field of a record, and follows the one byte that holds the number of fields.
	encoded, err := encode(h)
	c.noteError(err)

	for _, k := range historyKeys(c.tx, repo, tag, recentMoves) {
		if bytes.HasPrefix(c.get(tableHistory, k)[1:], encoded) {
			return [][]byte{k}
		}
	}

	return nil
}

// checkHistoryQuota returns ErrQuota if a quota is full, and pointing the tags at the manifest h would add to the
// usage.
func (c *change) checkHistoryQuota(repo repoID, h hash, tags []oci.Tag) error {
	if storedLevel(c.tx) < levelAccounting || c.quotas.mirroring {
		return nil
	}

	for _, tag := range tags {
		isFree := len(historyKeys(c.tx, repo, tag, freeMoves)) < freeMoves
		if !isFree && c.isQuotaFull(repo) && c.findMove(repo, tag, h) == nil {
			return ErrQuota
		}
	}

	return nil
}

// dropMoves removes entries of a tag's history, and refunds their size.
func (c *change) dropMoves(repo repoID, keys ...[]byte) {
	for _, k := range keys {
		c.del(tableHistory, k)
		c.chargeMetadata(repo, -moveSize)
	}
}

// dropRepeated examines the history entry that has just dropped out of a tag's recentMoves newest entries. It removes
// the entry if a rollback has no use for it: if it is a deletion, or if a recent entry has the same image.
func (c *change) dropRepeated(repo repoID, tag oci.Tag) {
	tagPrefix := repo.key(string(tag), separator)
	var recent [][]byte

	cursor := c.tx.Bucket(tableHistory).Cursor()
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

	// The history of a tag such as sha256-….sig is removed in one step with its image, so it has to stay short.
	_, namesDigest := DigestInTag(tag)
	staysShort := namesDigest && storedLevel(c.tx) >= levelAccounting

	if staysShort || slices.ContainsFunc(recent, hasSameImage) {
		c.dropMoves(repo, bytes.Clone(k))
	}
}

// isPastUndo reports whether a history entry is older than the undo period. The entries before it have then expired.
func (c *change) isPastUndo(repo repoID, k []byte) bool {
	var entry move
	c.getRecord(tableHistory, k, &entry)
	return c.hour >= entry.Hour+c.undoOf(repo)
}

// dropExpired removes the expired entries of a tag's history, apart from the recentMoves newest ones. It reads the
// whole history, so dropSomeExpired replaces it from level 3 on.
func (c *change) dropExpired(repo repoID, tag oci.Tag) {
	keys := historyKeys(c.tx, repo, tag, math.MaxInt)
	for i := len(keys) - 1; i >= recentMoves && c.isPastUndo(repo, keys[i-1]); i-- {
		c.dropMoves(repo, keys[i])
	}
}

// dropSomeExpired removes a few expired entries that are older than the entry with the key lastRecent. It finds them
// with a binary search over the log indexes, so its cost doesn't depend on the length of the history.
func (c *change) dropSomeExpired(repo repoID, lastRecent []byte) {
	tagPrefix := lastRecent[:len(lastRecent)-8]

	low := uint64(0)
	high := ^binary.BigEndian.Uint64(lastRecent[len(tagPrefix):])
	for low < high {
		middle := high - (high-low)/2
		if found := historyKeysFrom(c.tx, tagPrefix, middle, 1); found == nil || c.isPastUndo(repo, found[0]) {
			low = middle
		} else {
			high = middle - 1
		}
	}

	if keys := historyKeysFrom(c.tx, tagPrefix, low, 1+maxExpiredMoves); keys != nil {
		c.dropMoves(repo, keys[1:]...)
	}
}

// shortenHistory removes a part of a deleted tag's history if that is too long to remove at once, and reports whether
// it did.
func (c *change) shortenHistory(repo repoID, tag oci.Tag) bool {
	if _, current := c.tag(repo, tag); current != "" || storedLevel(c.tx) < levelAccounting {
		return false
	}

	keys := historyKeys(c.tx, repo, tag, maxSweptMoves)
	if len(keys) < maxSweptMoves {
		return false
	}

	c.dropMoves(repo, keys[recentMoves:]...)
	return true
}

// dropHistory removes the whole history of a tag.
func (c *change) dropHistory(repo repoID, tag oci.Tag) {
	for i, k := range historyKeys(c.tx, repo, tag, math.MaxInt) {
		if i < freeMoves {
			c.del(tableHistory, k)
		} else {
			c.dropMoves(repo, k)
		}
	}
}

// readHistory returns up to limit entries of a tag's history, newest first.
func readHistory(tx *bolt.Tx, repo repoID, tag oci.Tag, limit int) ([]move, error) {
	tagPrefix := repo.key(string(tag), separator)
	var moves []move

	cursor := tx.Bucket(tableHistory).Cursor()
	for k, v := cursor.Seek(tagPrefix); bytes.HasPrefix(k, tagPrefix) && len(moves) < limit; k, v = cursor.Next() {
		var entry move
		if err := decode(v, &entry); err != nil {
			return nil, err
		}
		moves = append(moves, entry)
	}

	return moves, nil
}

// History returns up to limit entries of a tag's history, newest first. A deleted tag keeps its history as long as it
// can be restored. History fails only if the state can't be read.
func (s *State) History(name oci.Repo, tag oci.Tag, limit int) ([]Move, error) {
	return s.query(func(tx *bolt.Tx) ([]Move, error) {
		stored, err := readHistory(tx, findRepo(tx, name), tag, limit)

		moves := make([]Move, 0, len(stored))
		for _, entry := range stored {
			moves = append(moves, entry.public())
		}

		return moves, err
	})
}

package fsm

import (
	"encoding/binary"

	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// A restored tag keeps its push time, so the retention rule that deleted it would delete it again. The state therefore
// remembers when each tag was restored, and retention spares the tag for the undo period. The functions in this file
// return and store the first cluster hour that began after the restore, which is never 0.

// updateLastMove changes the newest entry in the history of an existing tag.
func (c *change) updateLastMove(repo repoID, tag oci.Tag, update func(*move)) {
	position, h := c.tag(repo, tag)
	if h == "" {
		return
	}

	k := repo.key(position.historyKey(tag))
	var lastMove move
	if c.getRecord(tableHistory, k, &lastMove) {
		update(&lastMove)
		c.putRecord(tableHistory, k, &lastMove)
	}
}

// markRestored records that a tag has just been restored. It needs level 6.
func (c *change) markRestored(repo repoID, tag oci.Tag) {
	c.updateLastMove(repo, tag, func(lastMove *move) { lastMove.Restored = c.hour + 1 })
}

// restoredWith returns when a tag was last restored together with its repository, or 0 if it never was.
func restoredWith(rec repoRecord, position sortKey, lastMove move) uint32 {
	wasInRepository := ^binary.BigEndian.Uint64([]byte(position[8:])) < rec.RestoredIndex
	if rec.RestoredIndex == 0 {
		// Below level 6, only the hour of the restore was recorded.
		wasInRepository = rec.Restored != 0 && lastMove.Hour <= rec.Restored
	}

	if !wasInRepository {
		return 0
	}
	return rec.Restored + 1
}

// restoredAlone returns when a tag was restored or rolled back, or 0 if its last move was neither.
func restoredAlone(tx *bolt.Tx, repo repoID, tag oci.Tag, lastMove move) (uint32, error) {
	if lastMove.Restored != 0 || !lastMove.Returned {
		return lastMove.Restored, nil
	}

	// Below level 6, only the deletion before it tells a restore from any other move by RestoreManifest.
	moves, err := readHistory(tx, repo, tag, 2)
	if err != nil || len(moves) < 2 || moves[1].Digest != "" {
		return 0, err
	}
	return lastMove.Hour + 1, nil
}

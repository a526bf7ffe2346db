package fsm

import (
	"slices"
	"sync"

	bolt "go.etcd.io/bbolt"

	"pier/internal/model"
)

// maxChecksums is the number of commits whose checksums a node remembers. They span at least two of the log indexes at
// which all nodes commit; see uncommitted.isFull.
const maxChecksums = 2 * maxEntries

// checksumHistory holds the state's checksums after its latest commits, oldest first.
type checksumHistory struct {
	mu     sync.Mutex
	recent []model.StateChecksum
}

// recordChecksum adds the checksum of the committed state to the history, if the state has one.
func (a *applier) recordChecksum() {
	history := &a.checksums
	history.mu.Lock()
	defer history.mu.Unlock()

	_ = a.tryView(func(tx *bolt.Tx) error {
		if storedLevel(tx) >= ChecksumLevel {
			history.recent = append(history.recent, model.StateChecksum{
				Index: readNumber(tx, keyApplied),
				Term:  readNumber(tx, keyTerm),
				Sum:   readNumber(tx, keyChecksum),
			})
		}
		return nil
	})

	excess := max(0, len(history.recent)-maxChecksums)
	history.recent = history.recent[excess:]
}

// Checksums returns the state's checksums after its latest commits from the log index since onwards, oldest first. The
// list is empty unless the file has passed its check, and the cluster has reached command level 3.
func (s *State) Checksums(since uint64) []model.StateChecksum {
	if !s.Checked() {
		return nil
	}

	s.applier.checksums.mu.Lock()
	defer s.applier.checksums.mu.Unlock()

	isOlder := func(c model.StateChecksum) bool { return c.Index < since }
	return slices.DeleteFunc(slices.Clone(s.applier.checksums.recent), isOlder)
}

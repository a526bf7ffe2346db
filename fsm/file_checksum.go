package fsm

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"github.com/cespare/xxhash/v2"
	bolt "go.etcd.io/bbolt"

	"pier/internal/boltfile"
	"pier/internal/model"
)

// The state's checksum is the sum of the hashes of all its records, modulo 2^64. A sum doesn't depend on the order of
// the writes or on the file's layout, and a write can update it without reading any other record. The checksum is part
// of the file format, so a release that computes it differently must store it under another key.

// ErrChecksum is the reason in a *boltfile.DamagedError if the file's pages are well-formed, but a record has changed.
var ErrChecksum = errors.New("its records don't match its checksum")

// hashRecord returns a record's share of the checksum. A nil value stands for a record that doesn't exist.
func hashRecord(table, k, value []byte) uint64 {
	if value == nil {
		return 0
	}

	var lengths [8]byte
	binary.BigEndian.PutUint32(lengths[:], uint32(len(k)))
	binary.BigEndian.PutUint32(lengths[4:], uint32(len(value)))

	// A manifest is verified against the digest in its key, and can be repaired without replacing the whole state.
	if bytes.Equal(table, tableBodies) {
		value = nil
	}

	hasher := xxhash.New()
	for _, part := range [][]byte{lengths[:], table, k, value} {
		_, _ = hasher.Write(part) // Writing to a hash never fails.
	}

	return hasher.Sum64()
}

// computeChecksum reads all records and returns their checksum. It fails only if ctx ends first.
func computeChecksum(ctx context.Context, tx *bolt.Tx) (uint64, error) {
	// The stored checksum is a record too, but can't be part of itself.
	sum := -hashRecord(tableMeta, keyChecksum, valueOf(tx, tableMeta, keyChecksum))

	// The keys in tableLarge add nothing, because bbolt gives a nested table the value nil.
	err := tx.ForEach(func(name []byte, table *bolt.Bucket) error {
		return table.ForEach(func(k, value []byte) error {
			if bytes.Equal(value, largeMark) {
				value = valueOf(tx, name, k)
			}

			sum += hashRecord(name, k, value)
			return ctx.Err()
		})
	})

	return sum, err
}

// checkChecksum returns a *boltfile.DamagedError if the records of the file at path don't match its stored checksum. A
// file that has no checksum yet passes.
func checkChecksum(ctx context.Context, path string, tx *bolt.Tx) error {
	if firstTable, _ := tx.Cursor().First(); firstTable == nil {
		return nil
	}

	// Either the level or the checksum could be the damaged record, so each of them is enough to require the check.
	level := storedLevel(tx)
	needsChecksum := level >= levelAccounting && level <= Level
	if !needsChecksum && valueOf(tx, tableMeta, keyChecksum) == nil {
		return nil
	}

	sum, err := computeChecksum(ctx, tx)
	if err == nil && sum != readNumber(tx, keyChecksum) {
		return &boltfile.DamagedError{Path: path, Reason: ErrChecksum}
	}

	return err
}

// checkRecords calls checkChecksum for a database that is still at the path at which it was opened.
func checkRecords(ctx context.Context, db *bolt.DB) error {
	return boltfile.Guard(db.Path(), func() error {
		return db.View(func(tx *bolt.Tx) error { return checkChecksum(ctx, db.Path(), tx) })
	})
}

// storeChecksum brings the stored checksum up to date. It must follow all other writes of the transaction, and returns
// the transaction's first error.
func (w *writer) storeChecksum() error {
	if w.err != nil || storedLevel(w.tx) < levelAccounting {
		return w.err
	}

	sum := readNumber(w.tx, keyChecksum) + w.checksumChange
	if w.startsChecksum {
		sum, _ = computeChecksum(context.Background(), w.tx)
	}

	w.checksumChange = 0
	w.startsChecksum = false
	return w.tx.Bucket(tableMeta).Put(keyChecksum, number(sum))
}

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

	_ = a.view(func(tx *bolt.Tx) error {
		if storedLevel(tx) >= levelAccounting {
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

package raftlog

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/vmihailenco/msgpack/v5"

	"pier/internal/boltfile"
	"pier/internal/disk"
)

// An append to bbolt takes several writes and two fsyncs. New entries therefore go to a journal first, which takes one
// write and one fsync. When the journal is full, all its entries move to bbolt in a single transaction.
//
// The journal is a file of fixed size. Each append becomes one record, which starts at a block boundary:
//
//	journal ID (8 bytes) | length of body (4 bytes) | CRC-32 of body (4 bytes) | body (the entries, as MessagePack)
//
// A record supersedes any earlier entries from its first index on. Only records with the current journal ID are valid.
// That ID is stored in the bbolt file, so changing it there empties the journal.

const (
	// JournalSuffix is appended to the path of a log to form the path of its journal.
	JournalSuffix = "-journal"

	journalSize = 1 << 20
	blockSize   = 4 << 10

	idSize         = 8
	lengthOffset   = idSize
	checksumOffset = lengthOffset + 4
	headerSize     = checksumOffset + 4

	keyJournalID = "JournalID"
)

// journaled is a log in bbolt whose newest entries are kept in a journal. It is safe for concurrent use.
type journaled struct {
	db     *raftboltdb.BoltStore
	file   *os.File
	damage error // the damage that was found when the journal was opened, if any
	torn   bool  // whether an invalid last record was dropped when the journal was opened

	writing sync.Mutex
	ready   bool // whether the file has been prepared for appends
	id      []byte
	end     int // the file offset at which the next record will be written

	mu      sync.RWMutex
	entries []*raft.Log // the entries in the journal; changing them requires both writing and mu
}

// openJournal opens and reads the journal of a log. It writes no data, because the disk may be full.
func openJournal(db *raftboltdb.BoltStore, path string) (*journaled, error) {
	id, err := db.Get([]byte(keyJournalID))
	if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, err
	}

	file, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}

	j := &journaled{db: db, file: file, id: id}
	if id == nil {
		return j, nil // The journal has never been used. The first append prepares it.
	}

	if err := boltfile.DropPageCache(file); err != nil {
		return nil, errors.Join(err, file.Close())
	}

	if err := j.load(); err != nil {
		j.damage = &boltfile.DamagedError{Path: path, Reason: err}
	}
	j.ready = j.damage == nil

	return j, nil
}

// load reads the journal's records up to the first invalid one.
//
// If another record follows the invalid one, the invalid record must have been synced and acknowledged, and load
// returns an error. Otherwise a power failure probably tore it before it was acknowledged, and load drops it.
//
// This means that load can't detect damage to the last record, or trailing records that have turned into zeros.
// Store.CheckComplete still notices both losses if the state has applied the lost entries.
func (j *journaled) load() error {
	data := make([]byte, journalSize)
	n, readErr := j.file.ReadAt(data, 0)

	for offset := 0; offset < n; offset += blockSize {
		startsRecord := slices.Equal(data[offset:offset+idSize], j.id)
		if !startsRecord {
			continue
		}

		if offset != j.end {
			j.torn = false
			return fmt.Errorf("the record at byte %d is invalid", j.end)
		}

		entries, size := decodeRecord(data[offset:])
		j.torn = len(entries) == 0
		if j.torn {
			continue
		}

		superseded := func(entry *raft.Log) bool { return entry.Index >= entries[0].Index }
		j.entries = append(slices.DeleteFunc(j.entries, superseded), entries...)
		j.end = offset + size
	}

	if readErr != nil {
		return fmt.Errorf("could read only %d of the journal's %d bytes: %w", n, journalSize, readErr)
	}

	return nil
}

// encodeRecord encodes entries as a journal record. It leaves the journal ID blank for the caller to fill in.
func encodeRecord(entries []*raft.Log) ([]byte, error) {
	body, err := msgpack.Marshal(entries)
	if err != nil {
		return nil, err
	}

	record := make([]byte, recordSize(len(body)))
	binary.BigEndian.PutUint32(record[lengthOffset:], uint32(len(body)))
	binary.BigEndian.PutUint32(record[checksumOffset:], crc32.ChecksumIEEE(body))
	copy(record[headerSize:], body)

	return record, nil
}

// decodeRecord decodes the record at the start of data, and returns its entries and its size in bytes. If the record is
// invalid, it returns no entries.
func decodeRecord(data []byte) (entries []*raft.Log, size int) {
	length := binary.BigEndian.Uint32(data[lengthOffset:])
	rest := data[headerSize:]
	if length > uint32(len(rest)) {
		return nil, 0
	}

	body := rest[:length]
	if crc32.ChecksumIEEE(body) != binary.BigEndian.Uint32(data[checksumOffset:]) {
		return nil, 0
	}

	if err := msgpack.Unmarshal(body, &entries); err != nil {
		return nil, 0
	}

	return entries, recordSize(len(body))
}

// recordSize returns the size of a record with the given body length, rounded up to whole blocks.
func recordSize(bodyLength int) int {
	blocks := (headerSize + bodyLength + blockSize - 1) / blockSize
	return blocks * blockSize
}

// append durably appends entries to the log. A batch that is larger than the whole journal goes directly to bbolt.
func (j *journaled) append(entries []*raft.Log) error {
	if len(entries) == 0 {
		return nil
	}

	record, err := encodeRecord(entries)
	if err != nil {
		return err
	}

	j.writing.Lock()
	defer j.writing.Unlock()

	if !j.ready {
		if err := j.prepare(); err != nil {
			return err
		}
	}

	if j.end+len(record) > journalSize {
		if err := j.checkpoint(); err != nil {
			return err
		}
	}
	if len(record) > journalSize {
		return j.db.StoreLogs(entries)
	}

	copy(record, j.id)
	if _, err := j.file.WriteAt(record, int64(j.end)); err != nil {
		return err
	}
	if err := disk.SyncData(j.file); err != nil {
		return err
	}

	j.end += len(record)
	j.setEntries(append(j.entries, entries...))
	return nil
}

// prepare readies a new or damaged journal for appends by filling everything after its valid records with zeros. The
// file then has its final size, so later syncs don't have to update its metadata.
func (j *journaled) prepare() error {
	zeros := make([]byte, journalSize-j.end)
	if _, err := j.file.WriteAt(zeros, int64(j.end)); err != nil {
		return err
	}

	fileErr := boltfile.DropPageCache(j.file)
	dirErr := disk.SyncDir(filepath.Dir(j.file.Name()))
	if err := errors.Join(fileErr, dirErr); err != nil {
		return err
	}

	if j.id == nil {
		if err := j.reset(); err != nil {
			return err
		}
	}

	j.ready = true
	return nil
}

// checkpoint moves the journal's entries to bbolt. A crash during the move loses nothing, but may leave the entries in
// both files.
func (j *journaled) checkpoint() error {
	if j.end == 0 {
		return nil
	}

	if err := j.db.StoreLogs(j.entries); err != nil {
		return err
	}

	return j.reset()
}

// reset empties the journal by giving it a new ID. The ID must be unpredictable: the file still contains old data that
// clients sent, and a client that knew the next ID could make that data look like a valid record.
func (j *journaled) reset() error {
	id := make([]byte, idSize)
	_, _ = rand.Read(id) // rand.Read is documented never to fail.
	if err := j.db.Set([]byte(keyJournalID), id); err != nil {
		return err
	}

	j.id = id
	j.end = 0
	j.setEntries(nil)
	return nil
}

// deleteRange deletes entries from the start or the end of the log. It needs no disk space beyond what bbolt needs.
//
// If only some of the journal's entries are deleted, they may reappear after a restart. Raft tolerates that: it deletes
// from the end only in order to append replacements, and the journal record that contains the replacements makes the
// deletion durable.
func (j *journaled) deleteRange(first, last uint64) error {
	j.writing.Lock()
	defer j.writing.Unlock()

	inRange := func(entry *raft.Log) bool { return first <= entry.Index && entry.Index <= last }
	kept := slices.DeleteFunc(slices.Clone(j.entries), inRange)
	if len(kept) == 0 && j.end > 0 {
		if err := j.reset(); err != nil {
			return err
		}
	}

	if err := j.db.DeleteRange(first, last); err != nil {
		return err
	}

	j.setEntries(kept)
	return nil
}

func (j *journaled) setEntries(entries []*raft.Log) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.entries = entries
}

// newest returns the entries in the journal. Readers must call it before they read bbolt, or they could miss entries
// that a concurrent checkpoint moves.
func (j *journaled) newest() []*raft.Log {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.entries
}

// get reads an entry from the journal or, if it isn't there, from bbolt.
func (j *journaled) get(index uint64, entry *raft.Log) error {
	newest := j.newest()
	i, found := slices.BinarySearchFunc(newest, index, func(entry *raft.Log, index uint64) int {
		return cmp.Compare(entry.Index, index)
	})
	if !found {
		return j.db.GetLog(index, entry)
	}

	*entry = *newest[i]
	return nil
}

// FirstIndex returns the index of the first entry, or 0 if the log is empty. It fails if bbolt can't be read.
func (j *journaled) FirstIndex() (uint64, error) {
	newest := j.newest()
	first, err := j.db.FirstIndex()
	if first == 0 && len(newest) > 0 {
		first = newest[0].Index
	}

	return first, err
}

// LastIndex returns the index of the last entry, or 0 if the log is empty. It fails if bbolt can't be read.
func (j *journaled) LastIndex() (uint64, error) {
	newest := j.newest()
	last, err := j.db.LastIndex()
	if len(newest) > 0 {
		last = max(last, newest[len(newest)-1].Index)
	}

	return last, err
}

// Damage returns a *boltfile.DamagedError if Open found the journal damaged, and nil otherwise. All entries from the
// damaged record on are lost.
func (j *journaled) Damage() error { return j.damage }

// Torn reports whether Open dropped an invalid last record from the journal, which is typical after a power failure.
func (j *journaled) Torn() bool { return j.torn }

// Close closes the journal and the bbolt file, and returns any error from bbolt.
func (j *journaled) Close() error {
	j.writing.Lock()
	defer j.writing.Unlock()

	_ = j.file.Close() // An error here can't lose data, because every write has been synced.
	return j.db.Close()
}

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

// bbolt needs several writes and two syncs for each append. So new entries are first appended to a journal, which needs
// one of each. They move to bbolt together when the journal is full.
//
// The journal is a file of a fixed size. Each append is a record that begins at a new block. It has the journal's ID,
// the length and the checksum of its entries, and the entries. A record replaces earlier entries from its first index
// on. The valid ID is in the bbolt file, so a new ID empties the journal.

const (
	// JournalSuffix is appended to the log's path to name its journal.
	JournalSuffix = "-journal"
	journalSize   = 1 << 20
	blockSize     = 4 << 10
	idSize        = 8
	headerSize    = idSize + 4 + 4
	keyJournalID  = "JournalID"
)

// journaled is a bbolt log with a journal for its newest entries. Safe for concurrent use.
type journaled struct {
	db     *raftboltdb.BoltStore
	file   *os.File
	damage error // what load found
	torn   bool  // load dropped the last record

	writing sync.Mutex
	ready   bool // for appends, see prepare
	id      []byte
	end     int // where the next record begins

	mu      sync.RWMutex
	entries []*raft.Log // in the journal; changed only with both locks
}

// openJournal reads the journal of a log. It writes nothing, since the disk may be full.
func openJournal(db *raftboltdb.BoltStore, path string) (j *journaled, err error) {
	j = &journaled{db: db}
	if j.id, err = db.Get([]byte(keyJournalID)); err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, err
	}
	if j.file, err = os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600); err != nil || j.id == nil {
		return j, err
	}
	if err := boltfile.DropPageCache(j.file); err != nil {
		return nil, errors.Join(err, j.file.Close())
	}
	if err := j.load(); err != nil {
		j.damage = &boltfile.DamagedError{Path: path, Reason: err}
	}
	j.ready = j.damage == nil
	return j, nil
}

// load reads the records up to the first invalid one. If another record begins after that one, it was synced and
// acknowledged, and load returns an error. If none does, a power cut has probably torn it before it was acknowledged,
// and load drops it. Nor can load notice that the last records have become zeros. In both cases Store.Whole notices the
// loss if the state has the entries.
func (j *journaled) load() error {
	data := make([]byte, journalSize)
	n, err := j.file.ReadAt(data, 0)
	for at := 0; at < n; at += blockSize {
		if !slices.Equal(data[at:at+idSize], j.id) {
			continue
		}
		logs, size := decodeRecord(data[at:])
		if at != j.end {
			j.torn = false
			return fmt.Errorf("the record at byte %d is invalid", j.end)
		}
		if j.torn = len(logs) == 0; j.torn {
			continue
		}
		replaced := func(l *raft.Log) bool { return l.Index >= logs[0].Index }
		j.entries, j.end = append(slices.DeleteFunc(j.entries, replaced), logs...), at+size
	}
	if err != nil {
		return fmt.Errorf("after %d of %d bytes: %w", n, journalSize, err)
	}
	return nil
}

// encodeRecord returns a record without its ID.
func encodeRecord(logs []*raft.Log) ([]byte, error) {
	body, err := msgpack.Marshal(logs)
	record := make([]byte, recordSize(len(body)))
	binary.BigEndian.PutUint32(record[idSize:], uint32(len(body)))
	binary.BigEndian.PutUint32(record[idSize+4:], crc32.ChecksumIEEE(body))
	copy(record[headerSize:], body)
	return record, err
}

// decodeRecord returns the entries and the size of the record at the start of data. An invalid one has no entries.
func decodeRecord(data []byte) (logs []*raft.Log, size int) {
	length, body := binary.BigEndian.Uint32(data[idSize:]), data[headerSize:]
	if length > uint32(len(body)) || crc32.ChecksumIEEE(body[:length]) != binary.BigEndian.Uint32(data[idSize+4:]) ||
		msgpack.Unmarshal(body[:length], &logs) != nil {
		return nil, 0
	}
	return logs, recordSize(int(length))
}

func recordSize(length int) int { return (headerSize + length + blockSize - 1) / blockSize * blockSize }

// append appends entries, durably.
func (j *journaled) append(logs []*raft.Log) error {
	record, err := encodeRecord(logs)
	if err != nil || len(logs) == 0 {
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
		return j.db.StoreLogs(logs)
	}
	copy(record, j.id)
	if _, err := j.file.WriteAt(record, int64(j.end)); err != nil {
		return err
	}
	if err := boltfile.SyncData(j.file); err != nil {
		return err
	}
	j.end += len(record)
	j.setEntries(append(j.entries, logs...))
	return nil
}

// prepare fills a new or damaged journal with zeros after its valid records. Later syncs then don't have to record the
// file's growth.
func (j *journaled) prepare() error {
	if _, err := j.file.WriteAt(make([]byte, journalSize-j.end), int64(j.end)); err != nil {
		return err
	}
	err := errors.Join(boltfile.DropPageCache(j.file), disk.SyncDir(filepath.Dir(j.file.Name())))
	if err == nil && j.id == nil {
		err = j.reset()
	}
	j.ready = err == nil
	return err
}

// checkpoint moves the journal's entries to bbolt. If it is interrupted, both files have them.
func (j *journaled) checkpoint() error {
	if j.end == 0 {
		return nil
	}
	if err := j.db.StoreLogs(j.entries); err != nil {
		return err
	}
	return j.reset()
}

// reset empties the journal. Its blocks keep old bytes that clients have sent, so clients must not know the new ID.
func (j *journaled) reset() error {
	id := make([]byte, idSize)
	_, _ = rand.Read(id) // never fails
	if err := j.db.Set([]byte(keyJournalID), id); err != nil {
		return err
	}
	j.id, j.end = id, 0
	j.setEntries(nil)
	return nil
}

// deleteRange deletes entries from the front or from the end. It needs no more disk space than bbolt does. If the
// journal keeps some of its entries, a restart may undo the deletion of its others. Raft allows that: it deletes from
// the end only to append other entries, and their record makes the deletion durable.
func (j *journaled) deleteRange(first, last uint64) error {
	j.writing.Lock()
	defer j.writing.Unlock()
	deleted := func(l *raft.Log) bool { return first <= l.Index && l.Index <= last }
	kept := slices.DeleteFunc(slices.Clone(j.entries), deleted)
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

// newest returns the entries in the journal. Call it before reading bbolt, since they may move there at any time.
func (j *journaled) newest() []*raft.Log {
	j.mu.RLock()
	defer j.mu.RUnlock()
	return j.entries
}

// get reads an entry.
func (j *journaled) get(index uint64, l *raft.Log) error {
	newest, byIndex := j.newest(), func(l *raft.Log, index uint64) int { return cmp.Compare(l.Index, index) }
	if i, ok := slices.BinarySearchFunc(newest, index, byIndex); ok {
		*l = *newest[i]
		return nil
	}
	return j.db.GetLog(index, l)
}

// FirstIndex returns the index of the first entry, or 0 if there is none.
func (j *journaled) FirstIndex() (uint64, error) {
	newest := j.newest()
	first, err := j.db.FirstIndex()
	if first == 0 && len(newest) > 0 {
		first = newest[0].Index
	}
	return first, err
}

// LastIndex returns the index of the last entry, or 0 if there is none.
func (j *journaled) LastIndex() (uint64, error) {
	newest := j.newest()
	last, err := j.db.LastIndex()
	if len(newest) > 0 {
		last = max(last, newest[len(newest)-1].Index)
	}
	return last, err
}

// Damage returns a *boltfile.DamagedError if the journal was damaged when the log was opened, or nil. The log ends
// before the damage.
func (j *journaled) Damage() error { return j.damage }

// Torn reports whether the journal's last record was invalid when the log was opened. The log ends before that record.
func (j *journaled) Torn() bool { return j.torn }

// Close closes both files.
func (j *journaled) Close() error {
	j.writing.Lock()
	defer j.writing.Unlock()
	_ = j.file.Close() // all writes were synced
	return j.db.Close()
}

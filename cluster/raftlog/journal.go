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

	"pier/boltfile"
)

// bbolt needs several writes and two syncs for each append. So new entries are first appended to a journal, which needs
// one of each, and move to bbolt together when the journal is full.
//
// The journal is a file of a fixed size. Each append is a record that begins at a new block, and has the journal's ID,
// the length and the checksum of its entries, and the entries. The ID is in the bbolt file. A new ID empties the
// journal.

const (
	// JournalSuffix is appended to the log's path to name its journal.
	JournalSuffix = "-journal"
	journalSize   = 2 << 20
	blockSize     = 4 << 10
	idSize        = 8
	headerSize    = idSize + 4 + 4
	keyJournalID  = "JournalID"
)

// journaled is a bbolt log with a journal for its newest entries. Safe for concurrent use.
type journaled struct {
	*raftboltdb.BoltStore
	file *os.File

	writing sync.Mutex
	id      []byte
	end     int // where the next record begins

	mu      sync.RWMutex
	entries []*raft.Log // in the journal; changed only with both locks
}

// openJournal reads the journal of a log, or creates it. It doesn't write to an existing one: the disk may be full.
func openJournal(db *raftboltdb.BoltStore, path string) (j *journaled, err error) {
	j = &journaled{BoltStore: db}
	if j.id, err = db.Get([]byte(keyJournalID)); err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, err
	}
	if j.file, err = os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		return nil, err
	}
	if j.id == nil {
		err = j.create()
	} else {
		err = j.load()
	}
	if err != nil {
		return nil, errors.Join(err, j.file.Close())
	}
	return j, nil
}

// create fills the file with zeros, so that later syncs don't have to record its growth.
func (j *journaled) create() error {
	dir, err := os.Open(filepath.Dir(j.file.Name()))
	if err != nil {
		return err
	}
	_, err = j.file.Write(make([]byte, journalSize))
	if err := errors.Join(err, boltfile.DropPageCache(j.file), dir.Sync(), dir.Close()); err != nil {
		return err
	}
	return j.reset()
}

// load reads the records. A crash may have torn the last one, which wasn't acknowledged then. If another record is
// invalid, the file is damaged.
func (j *journaled) load() error {
	if err := boltfile.DropPageCache(j.file); err != nil {
		return err
	}
	data := make([]byte, journalSize)
	if n, err := j.file.ReadAt(data, 0); err != nil {
		return &boltfile.DamagedError{Path: j.file.Name(), Reason: fmt.Errorf("after %d of %d bytes: %w", n, len(data), err)}
	}
	for at := 0; at < journalSize; at += blockSize {
		if !slices.Equal(data[at:at+idSize], j.id) {
			continue
		}
		if at != j.end {
			return &boltfile.DamagedError{Path: j.file.Name(), Reason: fmt.Errorf("invalid record at byte %d", j.end)}
		}
		logs, size := decodeRecord(data[at:])
		j.entries, j.end = append(j.entries, logs...), at+size
	}
	return nil
}

func encodeRecord(logs []*raft.Log) ([]byte, error) {
	body, err := msgpack.Marshal(logs)
	record := make([]byte, recordSize(len(body)))
	binary.BigEndian.PutUint32(record[idSize:], uint32(len(body)))
	binary.BigEndian.PutUint32(record[idSize+4:], crc32.ChecksumIEEE(body))
	copy(record[headerSize:], body)
	return record, err
}

// decodeRecord returns the entries and the size of the record at the start of data. The size of an invalid one is 0.
func decodeRecord(data []byte) (logs []*raft.Log, size int) {
	length, body := binary.BigEndian.Uint32(data[idSize:]), data[headerSize:]
	if length > uint32(len(body)) || crc32.ChecksumIEEE(body[:length]) != binary.BigEndian.Uint32(data[idSize+4:]) ||
		msgpack.Unmarshal(body[:length], &logs) != nil {
		return nil, 0
	}
	return logs, recordSize(int(length))
}

func recordSize(length int) int { return (headerSize + length + blockSize - 1) / blockSize * blockSize }

// StoreLogs appends entries, durably.
func (j *journaled) StoreLogs(logs []*raft.Log) error {
	record, err := encodeRecord(logs)
	if err != nil {
		return err
	}
	j.writing.Lock()
	defer j.writing.Unlock()
	if j.end+len(record) > journalSize {
		if err := j.checkpoint(); err != nil {
			return err
		}
	}
	if len(record) > journalSize {
		return j.BoltStore.StoreLogs(logs)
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

// checkpoint moves the journal's entries to bbolt. If it is interrupted, both files have them. The caller holds
// writing.
func (j *journaled) checkpoint() error {
	if j.end == 0 {
		return nil
	}
	if err := j.BoltStore.StoreLogs(j.entries); err != nil {
		return err
	}
	return j.reset()
}

// reset empties the journal. The ID is random, so that a client can't put a valid record into a manifest.
func (j *journaled) reset() error {
	id := make([]byte, idSize)
	_, _ = rand.Read(id) // never fails
	if err := j.BoltStore.Set([]byte(keyJournalID), id); err != nil {
		return err
	}
	j.id, j.end = id, 0
	j.setEntries(nil)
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

// FirstIndex returns the index of the first entry, or 0 if there is none.
func (j *journaled) FirstIndex() (uint64, error) {
	newest := j.newest()
	first, err := j.BoltStore.FirstIndex()
	if first == 0 && len(newest) > 0 {
		first = newest[0].Index
	}
	return first, err
}

// LastIndex returns the index of the last entry, or 0 if there is none.
func (j *journaled) LastIndex() (uint64, error) {
	if newest := j.newest(); len(newest) > 0 {
		return newest[len(newest)-1].Index, nil
	}
	return j.BoltStore.LastIndex()
}

// GetLog reads an entry.
func (j *journaled) GetLog(index uint64, l *raft.Log) error {
	newest, byIndex := j.newest(), func(l *raft.Log, index uint64) int { return cmp.Compare(l.Index, index) }
	if i, ok := slices.BinarySearchFunc(newest, index, byIndex); ok {
		*l = *newest[i]
		return nil
	}
	return j.BoltStore.GetLog(index, l)
}

// DeleteRange deletes entries. It needs no checkpoint for those before the journal's, which matters on a full disk.
func (j *journaled) DeleteRange(first, last uint64) error {
	j.writing.Lock()
	defer j.writing.Unlock()
	if len(j.entries) > 0 && last >= j.entries[0].Index {
		if err := j.checkpoint(); err != nil {
			return err
		}
	}
	return j.BoltStore.DeleteRange(first, last)
}

// Close closes both files. If it can't move the journal's entries to bbolt, the next start reads them.
func (j *journaled) Close() error {
	j.writing.Lock()
	defer j.writing.Unlock()
	_ = boltfile.Recover(j.file.Name(), j.checkpoint)
	_ = j.file.Close() // all writes were synced
	return j.BoltStore.Close()
}

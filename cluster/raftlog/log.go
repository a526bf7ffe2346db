package raftlog

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"pier/internal/boltfile"
	"pier/internal/disk"
)

// ErrOverwritten means that the leader tried to replace entries that this node has already applied. In a healthy
// cluster that can't happen, because Raft never replaces committed entries.
var ErrOverwritten = errors.New("the leader's log contradicts an entry that this node has applied")

// Config says where the log is stored, and how to handle disk failures. Only Path and Snapshot are required.
type Config struct {
	Path string
	// Disk is informed of every write, and of any write that the disk rejects.
	Disk *disk.Disk
	// Fatal is called at most once, with an error after which the process must exit. Tools that open the log of a stopped
	// node leave it nil, and get such errors as return values.
	Fatal func(error)
	// Snapshot returns the index and term of the last entry that the state machine has durably applied.
	Snapshot func() (index, term uint64)
	// StateHalted returns an error if the state machine has halted. The log is then read-only, as after a disk failure,
	// so the node can neither vote nor lead.
	StateHalted func() error
	// Leads reports whether this node is the leader.
	Leads func() bool
	// Stored is called with the index and the size in bytes of every entry: during Open for the existing entries, and
	// after each write for the new ones.
	Stored func(index uint64, size int)
	// MakeRoom is called when a write fails because the disk is full, and reports whether to retry the write. If wait is
	// true, it must block until there may be free space, and may return false only when the process is exiting.
	MakeRoom func(wait bool) bool
	// BeforeWrite is called before each write. Tests use it to simulate a disk that hangs or fails.
	BeforeWrite func() error
}

// Store implements raft.LogStore and raft.StableStore. It is safe for concurrent use.
type Store struct {
	*journaled
	cfg         Config
	once        sync.Once
	skipMarker  atomic.Bool // set after a fatal error, and by the first Close
	tailDeleted atomic.Bool // whether entries were deleted from the end of the log since the last append

	trackedLog, trackedJournal *disk.TrackedFile
}

// Remove deletes the log at path and its journal. The log must not be open. It isn't an error if the files don't exist.
func Remove(path string) error {
	for _, name := range []string{path, path + JournalSuffix, path + boltfile.MarkerSuffix} {
		if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}

	return nil
}

// SetAside renames a damaged log and its journal, so that the next Open creates an empty log. The new names end in
// boltfile.DamagedSuffix. SetAside fails if the log can't be renamed.
func SetAside(path string) error {
	// A new log ignores an old journal, so the order keeps an interruption harmless.
	if err := disk.Rename(path, path+boltfile.DamagedSuffix); err != nil {
		return err
	}

	_ = os.Rename(path+JournalSuffix, path+JournalSuffix+boltfile.DamagedSuffix)
	return nil
}

// Open opens the log, and creates it if it doesn't exist. It returns a *boltfile.DamagedError if the bbolt file is
// damaged. A damaged journal doesn't make Open fail; the Damage method reports it instead.
func Open(cfg Config) (*Store, error) {
	cfg.Disk = cmp.Or(cfg.Disk, disk.New(filepath.Dir(cfg.Path), nil))
	if cfg.StateHalted == nil {
		cfg.StateHalted = func() error { return nil }
	}
	if cfg.MakeRoom == nil {
		cfg.MakeRoom = func(bool) bool { return false }
	}

	db, err := openBolt(cfg)
	if err != nil {
		return nil, fmt.Errorf("open the raft log: %w", err)
	}

	journal, err := openJournal(db, cfg.Path+JournalSuffix)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open the raft log's journal: %w", err), db.Close())
	}

	s := &Store{journaled: journal, cfg: cfg}
	s.trackedLog = disk.Track(cfg.Path)
	s.trackedJournal = disk.Track(cfg.Path + JournalSuffix)
	s.reportNew(journal.newest())

	if cfg.Fatal != nil {
		// Raft reads the unapplied entries and their predecessor, and can't handle an error at that point.
		applied, _ := cfg.Snapshot()
		if err := s.CheckEntries(applied); err != nil {
			return nil, errors.Join(err, journal.Close())
		}
	}

	return s, nil
}

// openBolt checks the log's bbolt file for damage, reports its entries to cfg.Stored, and opens it.
func openBolt(cfg Config) (*raftboltdb.BoltStore, error) {
	options := &bolt.Options{Timeout: 5 * time.Second, NoFreelistSync: true, FreelistType: bolt.FreelistMapType}

	// Unlike the state, the log is always checked before it is used, because it holds the votes. Its size is bounded.
	check := boltfile.Check
	if boltfile.TakeClean(cfg.Path) {
		check = boltfile.CheckCached
	}
	if err := check(cfg.Path, options); err != nil {
		return nil, err
	}

	var db *raftboltdb.BoltStore
	err := boltfile.Guard(cfg.Path, func() (err error) {
		if err := reportStored(cfg, options); err != nil {
			return err
		}

		db, err = raftboltdb.New(raftboltdb.Options{
			Path:                    cfg.Path,
			MsgpackUseNewTimeFormat: true,
			BoltOptions:             options,
		})
		return err
	})
	return db, err
}

// Close closes the log, and returns any error from bbolt. If the disk has rejected no write, the next Open may check
// the log in the page cache instead of reading it from the disk again.
func (s *Store) Close() error {
	skipMarker := s.skipMarker.Swap(true)
	if err := s.journaled.Close(); err != nil {
		return err
	}

	if !skipMarker && !s.Failed() {
		_ = boltfile.MarkClean(s.cfg.Path, boltfile.LargeSize) // A failure only makes the next Open slower.
	}

	return nil
}

// CheckFilesInPlace returns an error if the log or its journal was deleted, replaced or made inaccessible since Open.
func (s *Store) CheckFilesInPlace() error {
	return cmp.Or(s.trackedLog.Check(), s.trackedJournal.Check())
}

// bounds returns the indexes of the first and the last entry in the log. Both are 0 if the log is empty.
func (s *Store) bounds() (first, last uint64, err error) {
	first, firstErr := s.FirstIndex()
	last, lastErr := s.LastIndex()
	return first, last, errors.Join(firstErr, lastErr)
}

// Span returns the log index after which the log begins, and the one at which it ends. A state must have reached start
// for the log to continue it. If a snapshot has replaced all entries, both are the snapshot's index, and in a new log
// both are 0. Span fails if the log can't be read.
func (s *Store) Span() (start, end uint64, err error) {
	first, last, err := s.bounds()
	if err != nil || last > 0 {
		return first - 1, last, err
	}

	replacedAt, err := s.number(keyReplaced)
	return replacedAt, replacedAt, err
}

// number returns a number from the stable store, or 0 if it has never been set.
func (s *Store) number(key string) (uint64, error) {
	value, err := s.GetUint64([]byte(key))
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return 0, nil
	}

	return value, err
}

// CheckEntries reads all entries from the given index on, and always the last one. It returns a *boltfile.DamagedError
// if one of them is corrupt or missing.
func (s *Store) CheckEntries(from uint64) error {
	first, last, err := s.bounds()
	if err != nil || last == 0 {
		return err
	}

	for index := min(max(first, from), last); index <= last; index++ {
		err := s.read(index, new(raft.Log))
		if errors.Is(err, raft.ErrLogNotFound) {
			return s.damagedEntry(index, err)
		}
		if err != nil {
			return err
		}
	}

	return nil
}

// keyReplaced is the stable store's key for the index of the last snapshot that replaced the entire log.
const keyReplaced = "SnapshotReplacedLog"

// CheckComplete reports whether the log appears to still have all entries and votes that were written to it. If the log
// ends before the state's last applied entry, CheckComplete also empties the log. CheckComplete fails if the log can't
// be read or emptied.
func (s *Store) CheckComplete() (bool, error) {
	applied, _ := s.cfg.Snapshot()
	showsLoss := s.ShowsLoss(applied)

	reachesState, err := s.reachesState()
	return reachesState && !showsLoss, err
}

// ShowsLoss reports whether the log's own files show that entries or votes are lost, given the index that the state has
// applied. Unlike CheckComplete, it changes nothing.
func (s *Store) ShowsLoss(applied uint64) bool {
	term, _ := s.number(keyTerm) // An unreadable term is a lost one.

	// If the journal has entries from after the stored term, the bbolt file must have been replaced by an old copy.
	wasReplaced := slices.ContainsFunc(s.newest(), func(entry *raft.Log) bool { return entry.Term > term })

	// A node stores a term before it applies anything.
	wasEmptied := term == 0 && applied > 0

	return wasReplaced || wasEmptied || s.Damage() != nil
}

// reachesState reports whether the log either extends to the state's last applied entry, or was replaced by a snapshot.
//
// If the log ends too early, reachesState deletes what is left of it, because appending new entries would leave a gap.
// A leader with such a gap would send its followers the no-op that GetLog synthesizes, instead of the real entry.
func (s *Store) reachesState() (bool, error) {
	first, last, err := s.bounds()
	if err != nil {
		return false, err
	}

	applied, _ := s.cfg.Snapshot()
	if last >= applied && !s.contradictsState() {
		return true, nil
	}

	replacedAt, err := s.number(keyReplaced)
	if err != nil {
		return false, err
	}

	err = s.write("empty the raft log", false, func() error { return s.deleteRange(first, last) })
	return replacedAt == applied, err
}

// AdoptState makes the log fit a state that has been replaced with another node's state. It follows Raft's rule
// for installing a snapshot: the log is kept if it includes the state's last entry, and is emptied otherwise. Call it
// before CheckComplete. It fails if the log can't be read or emptied.
func (s *Store) AdoptState() error {
	first, last, err := s.bounds()
	if err != nil {
		return err
	}

	applied, term := s.cfg.Snapshot()
	var entry raft.Log
	includesState := s.read(applied, &entry) == nil && entry.Term == term
	if includesState || first > applied {
		return nil
	}

	return s.write("empty the raft log", false, func() error {
		if err := s.db.SetUint64([]byte(keyReplaced), applied); err != nil {
			return err
		}
		return s.deleteRange(first, last)
	})
}

// contradictsState reports whether the log and the state disagree about the last applied entry. That happens if a torn
// journal record had overwritten earlier entries: dropping the record brings those entries back, although the state
// has applied their replacements.
func (s *Store) contradictsState() bool {
	if !s.Torn() {
		return false
	}

	applied, term := s.cfg.Snapshot()
	var entry raft.Log
	err := s.read(applied, &entry)
	return err == nil && entry.Term != term
}

// reportStored calls cfg.Stored for each entry in the bbolt file. It must run before raft-boltdb opens the file,
// because that library doesn't give access to its database.
func reportStored(cfg Config, options *bolt.Options) error {
	if cfg.Stored == nil {
		return nil
	}

	info, err := os.Stat(cfg.Path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Size() == 0:
		return nil
	}

	return boltfile.View(cfg.Path, options.Timeout, func(tx *bolt.Tx) error {
		entries := tx.Bucket([]byte("logs")) // raft-boltdb stores the entries in this bucket.
		if entries == nil {
			return nil
		}

		return entries.ForEach(func(key, value []byte) error {
			cfg.Stored(binary.BigEndian.Uint64(key), len(value))
			return nil
		})
	})
}

// write calls do, which writes to the log, and handles its failure. If the disk is full, write retries for as long as
// Config.MakeRoom returns true. If the disk rejects the write, this call and all later ones return a *disk.FaultError.
// Any other failure is fatal.
func (s *Store) write(operation string, waitForSpace bool, do func() error) error {
	attempt := func() error {
		if s.cfg.BeforeWrite != nil {
			if err := s.cfg.BeforeWrite(); err != nil {
				return err
			}
		}
		return boltfile.Guard(s.cfg.Path, do)
	}

	for {
		if err := s.failure(); err != nil {
			return err
		}

		err := s.cfg.Disk.Do(0, attempt)
		if err == nil {
			return nil
		}

		err = fmt.Errorf("%s: %w", operation, err)
		switch {
		case boltfile.IsFull(err):
			if !s.cfg.MakeRoom(waitForSpace) {
				return err
			}
		case boltfile.IsFault(err):
			s.cfg.Disk.Fail(err) // The next iteration returns the recorded failure.
		default:
			s.die(err)
			return err
		}
	}
}

// Failed reports whether the log is read-only, because the disk has rejected a write or the state has halted.
func (s *Store) Failed() bool { return s.failure() != nil }

func (s *Store) failure() error { return cmp.Or(s.cfg.Disk.Failure(), s.cfg.StateHalted()) }

// die passes the first fatal error to Config.Fatal.
func (s *Store) die(err error) {
	s.skipMarker.Store(true)

	if s.cfg.Fatal != nil {
		s.once.Do(func() { s.cfg.Fatal(err) })
	}
}

// StoreLog durably appends one entry. It returns the same errors as StoreLogs.
func (s *Store) StoreLog(entry *raft.Log) error { return s.StoreLogs([]*raft.Log{entry}) }

// StoreLogs durably appends entries. It fails if the disk is full, and returns a *disk.FaultError once the disk has
// rejected a write. After an error, a follower rejects the entries and a leader steps down.
func (s *Store) StoreLogs(entries []*raft.Log) error {
	// Entries that were replicated from the leader already carry the leader's checksum.
	for _, entry := range entries {
		if len(entry.Extensions) == 0 {
			entry.Extensions = checksum(entry)
		}
	}

	err := s.write("write the raft log", false, func() error { return s.append(entries) })
	if err != nil {
		// If these entries were meant to replace deleted ones, the node can't continue. Raft would still treat the deleted
		// entries as the end of its log (hashicorp/raft v1.7.3, appendEntries).
		if s.tailDeleted.Load() && !s.Failed() {
			s.die(err)
		}
		return err
	}

	s.tailDeleted.Store(false)
	s.reportNew(entries)
	return nil
}

// reportNew calls Config.Stored for each of the entries.
func (s *Store) reportNew(entries []*raft.Log) {
	if s.cfg.Stored == nil {
		return
	}

	for _, entry := range entries {
		s.cfg.Stored(entry.Index, len(entry.Data))
	}
}

// DeleteRange deletes the entries from first to last, inclusive. Raft deletes from the start of the log after a
// snapshot, and from the end when a leader replaces uncommitted entries. An attempt to replace applied entries is
// fatal, and returns ErrOverwritten.
func (s *Store) DeleteRange(first, last uint64) error {
	logStart, logEnd, err := s.bounds()
	if err != nil {
		return err
	}

	applied, _ := s.cfg.Snapshot()
	switch {
	case first > applied:
		s.tailDeleted.Store(last >= logEnd)
	case first > logStart:
		err := fmt.Errorf("entry %d: %w", first, ErrOverwritten)
		s.die(err)
		return err
	default:
		// Raft's snapshot index can be a few no-ops ahead of the state. Keep the entries that the state doesn't cover.
		last = min(last, applied)
	}

	return s.write("shorten the raft log", false, func() error {
		if last == logEnd {
			if err := s.db.SetUint64([]byte(keyReplaced), applied); err != nil {
				return err
			}
		}
		return s.deleteRange(first, last)
	})
}

// Get returns a value from the stable store, where Raft keeps its vote. It returns raftboltdb.ErrKeyNotFound if the key
// has never been set.
func (s *Store) Get(key []byte) ([]byte, error) { return s.db.Get(key) }

// GetUint64 returns a number from the stable store, such as the current term. It returns raftboltdb.ErrKeyNotFound if
// the key has never been set.
func (s *Store) GetUint64(key []byte) (uint64, error) { return s.db.GetUint64(key) }

// Set durably writes a value to the stable store. Raft panics if that fails, so Set waits for free space when the disk
// is full. Set returns a *disk.FaultError once the disk has rejected a write.
func (s *Store) Set(key, value []byte) error {
	return s.write("write the raft vote", true, func() error { return s.db.Set(key, value) })
}

// SetUint64 is like Set, but writes a number.
//
// After a disk failure, SetUint64 silently discards updates of the current term, because an error would make Raft
// panic. That is safe, since the node can no longer store votes or entries either.
func (s *Store) SetUint64(key []byte, value uint64) error {
	err := s.write("write the raft term", true, func() error { return s.db.SetUint64(key, value) })

	nodeIsRunning := s.cfg.Fatal != nil
	if s.Failed() && nodeIsRunning && string(key) == keyTerm {
		return nil
	}

	return err
}

// keyTerm is the unexported key under which hashicorp/raft stores its current term.
const keyTerm = "CurrentTerm"

// SetTerm sets the term in which Raft will start, for which the library has no API. SetTerm returns the same errors as
// SetUint64.
func (s *Store) SetTerm(term uint64) error { return s.SetUint64([]byte(keyTerm), term) }

// IsMonotonic returns true, which makes Raft delete the entire log when it installs a snapshot instead of leaving a
// gap. A follower that kept a conflicting entry would be sent snapshots forever (hashicorp/raft issue 697).
func (s *Store) IsMonotonic() bool { return true }

// checksum returns the CRC-32C of an entry's type, term, index and data. It is stored in the entry's Extensions field.
func checksum(entry *raft.Log) []byte {
	header := []byte{byte(entry.Type)}
	header = binary.BigEndian.AppendUint64(header, entry.Term)
	header = binary.BigEndian.AppendUint64(header, entry.Index)

	table := crc32.MakeTable(crc32.Castagnoli)
	sum := crc32.Checksum(header, table)
	sum = crc32.Update(sum, table, entry.Data)

	return binary.BigEndian.AppendUint32(nil, sum)
}

// read reads an entry and verifies its checksum. It returns a *boltfile.DamagedError if the entry is corrupt.
func (s *Store) read(index uint64, entry *raft.Log) error {
	err := boltfile.Guard(s.cfg.Path, func() error { return s.get(index, entry) })
	if errors.Is(err, raft.ErrLogNotFound) || errors.Is(err, bolterrors.ErrDatabaseNotOpen) {
		return err
	}
	if err != nil {
		return s.damagedEntry(index, err)
	}

	if !bytes.Equal(entry.Extensions, checksum(entry)) {
		return s.damagedEntry(index, errors.New("checksum mismatch"))
	}

	return nil
}

func (s *Store) damagedEntry(index uint64, cause error) error {
	return &boltfile.DamagedError{Path: s.cfg.Path, Reason: fmt.Errorf("entry %d: %w", index, cause)}
}

// GetLog reads the entry at index into entry. It returns raft.ErrLogNotFound if there is no such entry.
//
// There is one exception: if the entry at the snapshot's index has been deleted, GetLog synthesizes a no-op entry with
// the snapshot's term. A leader that can't look up that term would send snapshots forever (hashicorp/raft v1.7.3,
// setPreviousLog).
//
// A damaged entry is fatal unless the state can stand in for it, and the next Open then finds it too. If Config.Fatal
// is nil, GetLog returns a *boltfile.DamagedError for a damaged entry instead.
func (s *Store) GetLog(index uint64, entry *raft.Log) error {
	err := s.read(index, entry)

	if _, damaged := errors.AsType[*boltfile.DamagedError](err); damaged && s.cfg.Fatal != nil {
		applied, _ := s.cfg.Snapshot()
		leads := s.cfg.Leads != nil && s.cfg.Leads()
		if index < applied || (index == applied && leads) {
			return raft.ErrLogNotFound // A leader then sends a snapshot, and a follower lets its leader skip ahead.
		}

		// Block forever. Returning the error would make Raft panic before the process could report the damage.
		s.die(err)
		select {}
	}

	if errors.Is(err, raft.ErrLogNotFound) {
		applied, term := s.cfg.Snapshot()
		if index == applied && term > 0 {
			*entry = raft.Log{Index: index, Term: term, Type: raft.LogNoop}
			return nil
		}
	}

	return err
}

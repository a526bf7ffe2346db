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

// ErrOverwritten means that the leader replaces entries that this node has applied. Raft never does that to committed
// entries.
var ErrOverwritten = errors.New("the leader's log contradicts an entry that this node has applied")

// Config says where the log is, and what to do when its disk fails.
type Config struct {
	Path string
	// Disk is told of each write, and of a write that the disk refuses. It may be nil.
	Disk  *disk.Disk
	Fatal func(error) // called once, for an error that must end the process; nil while the node is stopped
	// Snapshot returns the index and term of the last entry that is durable in the state's own file.
	Snapshot func() (index, term uint64)
	// Leads reports whether this node leads. It may be nil.
	Leads func() bool
	// Stored is called with the index and size of each entry: by Open for those in the log, and after each write. It
	// may be nil.
	Stored func(index uint64, size int)
	// MakeRoom is called when a write finds the disk full. It reports whether to try again. If wait is set, it blocks
	// until there may be room, and returns false only when the process ends.
	MakeRoom func(wait bool) bool
	// BeforeWrite is called before each write, and may be nil. Tests imitate a disk that hangs or fails in it.
	BeforeWrite func() error
}

// Store is Raft's log store and stable store. Safe for concurrent use.
type Store struct {
	*journaled
	cfg         Config
	once        sync.Once
	tailDeleted atomic.Bool // entries were deleted from the end, and none were written since
}

// Remove removes the files of a log that isn't open. Missing files are no error.
func Remove(path string) error {
	for _, name := range []string{path, path + JournalSuffix} {
		if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// Open opens the log, or creates it. It returns a *boltfile.DamagedError if the log is damaged. For a damaged journal,
// see Damage.
func Open(cfg Config) (*Store, error) {
	cfg.Disk = cmp.Or(cfg.Disk, disk.New(filepath.Dir(cfg.Path), nil))
	if cfg.MakeRoom == nil {
		cfg.MakeRoom = func(bool) bool { return false }
	}
	options := &bolt.Options{Timeout: 5 * time.Second, NoFreelistSync: true, FreelistType: bolt.FreelistMapType}
	err := boltfile.Check(cfg.Path, options)
	if err == nil {
		err = reportStored(cfg, options)
	}
	var b *raftboltdb.BoltStore
	if err == nil {
		err = boltfile.Guard(cfg.Path, func() (err error) {
			b, err = raftboltdb.New(raftboltdb.Options{
				Path: cfg.Path, MsgpackUseNewTimeFormat: true, BoltOptions: options,
			})
			return err
		})
	}
	if err != nil {
		return nil, fmt.Errorf("open the raft log: %w", err)
	}
	j, err := openJournal(b, cfg.Path+JournalSuffix)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open the raft log's journal: %w", err), b.Close())
	}
	s := &Store{journaled: j, cfg: cfg}
	s.reportNew(j.newest())
	if cfg.Fatal != nil {
		if err := s.checkUnapplied(); err != nil {
			return nil, errors.Join(err, s.Close())
		}
	}
	return s, nil
}

// checkUnapplied reads the entries that the state lacks, and the last one. Raft reads them when it starts, and can't
// handle an error then.
func (s *Store) checkUnapplied() error {
	first, err := s.FirstIndex()
	last, lastErr := s.LastIndex()
	applied, _ := s.cfg.Snapshot()
	err = errors.Join(err, lastErr)
	for i := min(max(first, applied+1), last); i > 0 && i <= last && err == nil; i++ {
		err = s.read(i, new(raft.Log))
	}
	return err
}

// keyReplaced is the key in the stable store for the index of the last snapshot that replaced the whole log.
const keyReplaced = "SnapshotReplacedLog"

// CheckComplete reports whether the log seems to have all entries and votes that were written to it. It may shorten the log.
func (s *Store) CheckComplete() (bool, error) {
	term, err := s.GetUint64([]byte(keyTerm))
	if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return false, err
	}
	oldVotes := slices.ContainsFunc(s.newest(), func(l *raft.Log) bool { return l.Term > term }) // bbolt's file is a copy
	reaches, err := s.reachesState()
	return reaches && !oldVotes && s.Damage() == nil, err
}

// reachesState reports whether the log has all entries up to the state's index, or was replaced by a snapshot. If
// entries are lost, it also deletes the rest of the log, since new entries would leave a gap in it. With a gap, a
// leader would send followers the no-op that GetLog returns for the snapshot's index, instead of the real entry.
func (s *Store) reachesState() (bool, error) {
	first, err := s.FirstIndex()
	last, lastErr := s.LastIndex()
	applied, _ := s.cfg.Snapshot()
	if err != nil || lastErr != nil || last >= applied && !s.contradictsState() {
		return true, errors.Join(err, lastErr)
	}
	replaced, err := s.GetUint64([]byte(keyReplaced))
	if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return false, err
	}
	return replaced == applied, s.write("empty the raft log", false, func() error {
		return s.deleteRange(first, last)
	})
}

// contradictsState reports whether a dropped record had replaced entries, and the state has applied the replacement.
// The journal then has the replaced entries again.
func (s *Store) contradictsState() bool {
	applied, term := s.cfg.Snapshot()
	var l raft.Log
	return s.Torn() && s.read(applied, &l) == nil && l.Term != term
}

// reportStored calls Stored for each entry. raft-boltdb doesn't give access to its file, so reportStored reads the file
// before raft-boltdb opens it.
func reportStored(cfg Config, options *bolt.Options) error {
	info, err := os.Stat(cfg.Path)
	if errors.Is(err, os.ErrNotExist) || err == nil && info.Size() == 0 || cfg.Stored == nil {
		return nil
	}
	if err != nil {
		return err
	}
	return boltfile.View(cfg.Path, options.Timeout, func(tx *bolt.Tx) error {
		logs := tx.Bucket([]byte("logs")) // raft-boltdb's name
		if logs == nil {
			return nil
		}
		return logs.ForEach(func(k, v []byte) error {
			cfg.Stored(binary.BigEndian.Uint64(k), len(v))
			return nil
		})
	})
}

// write runs a write. On a full disk it tries again while MakeRoom reports true. Once the disk has refused a write,
// this and all later calls return a *disk.FaultError. Any other failure is fatal.
func (s *Store) write(what string, wait bool, write func() error) error {
	for {
		if err := s.cfg.Disk.Failure(); err != nil {
			return err
		}
		err := s.cfg.Disk.Do(0, func() error {
			if s.cfg.BeforeWrite != nil {
				if err := s.cfg.BeforeWrite(); err != nil {
					return err
				}
			}
			return boltfile.Guard(s.cfg.Path, write)
		})
		if err == nil {
			return nil
		}
		switch err = fmt.Errorf("%s: %w", what, err); {
		case boltfile.IsFull(err):
			if !s.cfg.MakeRoom(wait) {
				return err
			}
		case boltfile.IsFault(err):
			s.cfg.Disk.Fail(err)
		default:
			s.die(err)
			return err
		}
	}
}

// Failed reports whether the disk has refused a write, so that the log takes no more.
func (s *Store) Failed() bool { return s.cfg.Disk.Failure() != nil }

func (s *Store) die(err error) {
	if s.cfg.Fatal != nil {
		s.once.Do(func() { s.cfg.Fatal(err) })
	}
}

// StoreLog writes one entry, durably.
func (s *Store) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs writes entries, durably. On a full disk it fails: a follower then refuses them, and a leader steps down.
func (s *Store) StoreLogs(l []*raft.Log) error {
	for _, entry := range l {
		if len(entry.Extensions) == 0 { // else the leader has added the checksum
			entry.Extensions = checksum(entry)
		}
	}
	err := s.write("write the raft log", false, func() error { return s.append(l) })
	if err != nil && s.tailDeleted.Load() && !s.Failed() {
		// Raft still counts the deleted entries as its last ones (hashicorp/raft v1.7.3, appendEntries).
		s.die(err)
	}
	if err != nil {
		return err
	}
	s.tailDeleted.Store(false)
	s.reportNew(l)
	return nil
}

func (s *Store) reportNew(l []*raft.Log) {
	for _, entry := range l {
		if s.cfg.Stored != nil {
			s.cfg.Stored(entry.Index, len(entry.Data))
		}
	}
}

// DeleteRange deletes entries from the front after a snapshot, or from the end when a leader replaces them. From the
// front, it deletes only entries that the state covers: Raft's snapshot index may be a few no-ops higher than the
// state's. Replacing applied entries is fatal, and returns ErrOverwritten.
func (s *Store) DeleteRange(first, last uint64) error {
	front, err := s.FirstIndex()
	end, endErr := s.LastIndex()
	if err := errors.Join(err, endErr); err != nil {
		return err
	}
	applied, _ := s.cfg.Snapshot()
	switch {
	case first > applied:
		s.tailDeleted.Store(last >= end)
	case first > front:
		err := fmt.Errorf("entry %d: %w", first, ErrOverwritten)
		s.die(err)
		return err
	default:
		last = min(last, applied)
	}
	return s.write("shorten the raft log", false, func() error {
		if last == end {
			if err := s.db.SetUint64([]byte(keyReplaced), applied); err != nil {
				return err
			}
		}
		return s.deleteRange(first, last)
	})
}

// Get reads a vote. It returns raftboltdb.ErrKeyNotFound if there is none.
func (s *Store) Get(k []byte) ([]byte, error) { return s.db.Get(k) }

// GetUint64 reads a term. It returns raftboltdb.ErrKeyNotFound if there is none.
func (s *Store) GetUint64(k []byte) (uint64, error) { return s.db.GetUint64(k) }

// Set writes a vote or a term, durably. Raft panics when that fails, so Set waits for room on a full disk.
func (s *Store) Set(k, v []byte) error {
	return s.write("write the raft vote", true, func() error { return s.db.Set(k, v) })
}

// SetUint64 writes a vote or a term, durably, as Set does. After the disk has failed, it drops Raft's current term
// without an error, at which Raft would panic. That is safe, since the node can store neither votes nor entries.
func (s *Store) SetUint64(k []byte, v uint64) error {
	err := s.write("write the raft term", true, func() error { return s.db.SetUint64(k, v) })
	if s.Failed() && s.cfg.Fatal != nil && string(k) == keyTerm {
		return nil
	}
	return err
}

// keyTerm is Raft's private key for its current term.
const keyTerm = "CurrentTerm"

// SetTerm writes the term with which Raft starts. The library has no call for that.
func (s *Store) SetTerm(term uint64) error { return s.SetUint64([]byte(keyTerm), term) }

// IsMonotonic makes Raft delete the whole log when it installs a snapshot, so that the log has no gaps. A follower
// that kept a conflicting entry would get snapshots for ever (hashicorp/raft issue 697).
func (s *Store) IsMonotonic() bool { return true }

func checksum(l *raft.Log) []byte {
	head := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64([]byte{byte(l.Type)}, l.Term), l.Index)
	table := crc32.MakeTable(crc32.Castagnoli)
	return binary.BigEndian.AppendUint32(nil, crc32.Update(crc32.Checksum(head, table), table, l.Data))
}

// read reads an entry. If it was changed, read returns a *boltfile.DamagedError.
func (s *Store) read(index uint64, l *raft.Log) error {
	err := boltfile.Guard(s.cfg.Path, func() error { return s.get(index, l) })
	if err == nil && !bytes.Equal(l.Extensions, checksum(l)) {
		err = errors.New("it has a wrong checksum")
	}
	if err == nil || errors.Is(err, raft.ErrLogNotFound) || errors.Is(err, bolterrors.ErrDatabaseNotOpen) {
		return err
	}
	return &boltfile.DamagedError{Path: s.cfg.Path, Reason: fmt.Errorf("entry %d: %w", index, err)}
}

// GetLog reads an entry. If the entry at the snapshot's index is gone, GetLog returns a no-op of the snapshot's term: a
// leader that doesn't know that term would send snapshots for ever (hashicorp/raft v1.7.3, setPreviousLog). It returns
// raft.ErrLogNotFound for any other missing entry. If Config.Fatal is nil, it returns a *boltfile.DamagedError for a
// damaged entry.
func (s *Store) GetLog(index uint64, l *raft.Log) error {
	err := s.read(index, l)
	if damaged := new(boltfile.DamagedError); errors.As(err, &damaged) && s.cfg.Fatal != nil {
		if applied, _ := s.cfg.Snapshot(); index <= applied && s.cfg.Leads != nil && s.cfg.Leads() {
			return raft.ErrLogNotFound // Raft then sends a snapshot, which includes the entry
		}
		s.die(err)
		select {} // Raft would panic at an error before the process reports the damage
	}
	if !errors.Is(err, raft.ErrLogNotFound) {
		return err
	}
	if applied, term := s.cfg.Snapshot(); index == applied && term > 0 {
		*l = raft.Log{Index: index, Term: term, Type: raft.LogNoop}
		return nil
	}
	return err
}

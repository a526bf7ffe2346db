package fsm

import (
	"cmp"
	"log/slog"
	"sync/atomic"
	"time"

	bolt "go.etcd.io/bbolt"

	"pier/internal/disk"
)

// Config configures a State. Only Path is required.
type Config struct {
	// Path is the location of the state file.
	Path string
	// Disk paces the writes to the disk that holds the file. If a write fails, the state calls Disk.Fail and stops
	// applying entries, but keeps serving queries. If Disk is nil, a failed write is reported to Fatal instead.
	Disk *disk.Disk
	// Fatal is called when the state stops applying entries. From then on, the result of every entry is ErrHalted. The
	// process should exit, unless State.Halted returns an error. Fatal may be called again with ErrUnreadable, after
	// which the process must exit in any case.
	Fatal func(error)
	// QueryPanicked is called after a query has panicked, and must not block. The cause is a bug or a damaged page, and
	// State.Verify tells which.
	QueryPanicked func()
	// LeaveOut lets disaster recovery skip the entries that can't be applied, such as a command that panics or that would
	// restore a damaged manifest. It receives the reason for each. If LeaveOut is nil, the state halts instead, because
	// it would otherwise diverge from any node that can apply the entry.
	LeaveOut func(error)
	// MakeRoom is called to free up space when the disk is full, and reports whether to retry the write. If wait is true,
	// it blocks until there may be free space, and returns false only if the process is shutting down.
	MakeRoom func(wait bool) bool
	// DeferCheckSize is the size in bytes from which a cleanly closed file is checked in the background, after
	// StartCheck, instead of by Open. Damage is then reported to Fatal. If it is 0, Open always checks the file.
	DeferCheckSize int64
	// DiskStats measures the disk of a directory, so that a compaction doesn't fill it.
	DiskStats func(dir string) (disk.Stats, error)
	// KnownDamage is the error with which an earlier Open has refused the file. If it is set, Open opens the file for
	// queries only, as after MarkDamaged.
	KnownDamage error
	// IgnoreChecksum makes Open and Check accept a wrong checksum, for a forced recovery. The checksum stays wrong until
	// Detach replaces it, so that such a state never passes for intact in its old cluster.
	IgnoreChecksum bool
	// Logger receives the errors that no caller would see.
	Logger *slog.Logger
}

func (cfg Config) withDefaults() Config {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Fatal == nil {
		cfg.Fatal = func(error) {}
	}
	if cfg.QueryPanicked == nil {
		cfg.QueryPanicked = func() {}
	}
	if cfg.MakeRoom == nil {
		cfg.MakeRoom = func(bool) bool { return false }
	}

	return cfg
}

// Machine is a State together with the methods that apply log entries to it, replace it and close it. Raft applies the
// entries from a single goroutine. Only the code that assembles or repairs a node holds a Machine, and passes its State
// to everything else.
type Machine struct {
	*State
	*applier
}

// State answers queries about one node's copy of the replicated state. It is safe for concurrent use, even while its
// Machine is applying entries.
//
// Every query fails if the state can't be read. The error is ErrHalted after Close, and a *boltfile.PanicError if
// the query has hit a bug or a damaged page.
type State struct {
	applier     *applier
	nodes       atomic.Pointer[cachedNodes]
	replication atomic.Pointer[cachedReplication]
	decoded     decodedDocuments
	scanRules   scanRulesCache
}

// Open opens the state file, and creates it if necessary. It returns a *boltfile.DamagedError if the file is damaged,
// and ErrNewerState if a newer version of Pier wrote it. If another process has locked the file, Open fails after five
// seconds.
func Open(cfg Config) (*Machine, error) {
	cfg = cfg.withDefaults()
	if err := removeLeftovers(cfg.Path); err != nil {
		return nil, err
	}

	a := &applier{
		cfg:      cfg,
		budget:   new(disk.Budget),
		writing:  make(writeLock, 1),
		changed:  make(chan struct{}),
		advanced: make(chan struct{}),
	}
	if cfg.Disk != nil {
		a.budget = &cfg.Disk.Budget
	}

	applied, accessVersion, err := a.load()
	if err != nil {
		return nil, err
	}

	a.tracked = disk.Track(cfg.Path)
	a.applied = applied
	a.from = applied
	a.removalsFrom = applied
	a.accessVersion.Store(accessVersion)
	a.commitTimer = time.AfterFunc(commitDelay, a.commitDue)
	a.recordChecksum()

	return &Machine{State: &State{applier: a}, applier: a}, nil
}

// Size returns the size of the state in bytes, including the free pages in its file. A snapshot for another node is
// just as large. Size returns 0 if the state can't be read.
func (s *State) Size() int64 {
	size, _ := s.query(func(tx *bolt.Tx) (int64, error) { return tx.Size(), nil })
	return size
}

// Time returns the leader's timestamp on the last applied command. Invites expire according to this time. Time fails
// only if the state can't be read.
func (s *State) Time() (time.Time, error) {
	return s.query(func(tx *bolt.Tx) (time.Time, error) {
		return time.UnixMilli(int64(readNumber(tx, keyTime))), nil
	})
}

// Term returns the Raft term of the last applied entry. It fails only if the state can't be read.
func (s *State) Term() (uint64, error) {
	return s.query(func(tx *bolt.Tx) (uint64, error) {
		return readNumber(tx, keyTerm), nil
	})
}

// record returns a decoded record of the state, or the zero value if the key doesn't exist.
func (s *State) record[T any](table, k []byte) (T, error) {
	return s.query(func(tx *bolt.Tx) (T, error) {
		rec, _, err := read[T](tx, table, k)
		return rec, err
	})
}

// query runs fn in a read transaction and returns its result.
func (s *State) query[T any](fn func(*bolt.Tx) (T, error)) (T, error) {
	var result T
	err := s.applier.view(func(tx *bolt.Tx) error {
		var err error
		result, err = fn(tx)
		return err
	})

	return result, err
}

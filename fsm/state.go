package fsm

import (
	"sync/atomic"
	"time"

	"pier/internal/disk"

	bolt "go.etcd.io/bbolt"
)

// Config holds the settings. Only Path is required.
type Config struct {
	Path string
	// Disk paces the writes. If the disk refuses a write, the state calls Disk.Fail. It then applies no more entries,
	// but still answers queries. Without a Disk, that is an error for Fatal.
	Disk *disk.Disk
	// Fatal is called once if the state can't apply an entry, for example at a damaged page. From then on Raft gets
	// ErrHalted in place of each answer, and the process should end.
	Fatal func(error)
	// LeaveOut is called for each command that restores a damaged manifest. The state then refuses the command. If
	// LeaveOut is nil, the state stops instead, because other nodes can apply the command.
	LeaveOut func(error)
	// MakeRoom is called when the disk is full, and reports whether to try again. If wait is true, it blocks until there
	// may be space (true), or until the process ends (false).
	MakeRoom func(wait bool) bool
}

// State is the replicated state. One goroutine, Raft's, applies entries; queries may run at the same time. Its own
// methods are the queries, each in the file of its noun. Besides the errors that they name, they return ErrHalted after
// Close, and a *boltfile.DamagedError, which stops the state.
type State struct {
	applier
	nodes       atomic.Pointer[cachedNodes]
	replication atomic.Pointer[cachedReplication]
}

// Open opens the state file, or makes it. If another process holds the file, it returns an error after five seconds. It
// returns a *boltfile.DamagedError if the file is damaged, and ErrNewerState if a newer version has written it.
func Open(cfg Config) (*State, error) {
	if cfg.Fatal == nil {
		cfg.Fatal = func(error) {}
	}
	if cfg.MakeRoom == nil {
		cfg.MakeRoom = func(bool) bool { return false }
	}
	if err := removeLeftovers(cfg.Path); err != nil {
		return nil, err
	}
	db, applied, access, err := openFile(cfg.Path)
	if err != nil {
		return nil, err
	}
	s := &State{applier: applier{
		stateFile: stateFile{cfg: cfg, db: db, budget: new(disk.Budget)},
		writing:   make(writeLock, 1),
		progress:  progress{applied: applied, from: applied, changed: make(chan struct{})},
	}}
	if cfg.Disk != nil {
		s.budget = &cfg.Disk.Budget
	}
	s.accessVersion.Store(access)
	s.commitTimer = time.AfterFunc(commitDelay, s.commitDue)
	return s, nil
}

// Size returns the size of the state in bytes, with the free pages of its file. A copy for another node has this size.
func (s *State) Size() int64 {
	size, _ := query(s, func(tx *bolt.Tx) (int64, error) { return tx.Size(), nil })
	return size
}

// Time returns the state's time: that of the leader's clock at the last command. Invites expire by it.
func (s *State) Time() (time.Time, error) {
	return query(s, func(tx *bolt.Tx) (time.Time, error) {
		return time.UnixMilli(int64(readNumber(tx, keyTime))), nil
	})
}

// Term returns the term of the last applied entry.
func (s *State) Term() (uint64, error) {
	return query(s, func(tx *bolt.Tx) (uint64, error) { return readNumber(tx, keyTerm), nil })
}

// query returns what read finds in a read transaction.
func query[T any](s *State, read func(*bolt.Tx) (T, error)) (out T, err error) {
	err = s.view(func(tx *bolt.Tx) error {
		var err error
		out, err = read(tx)
		return err
	})
	return out, err
}

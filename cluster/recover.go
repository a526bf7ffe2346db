package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"pier/cluster/raftlog"
	"pier/internal/boltfile"
	"pier/internal/model"
)

// DetachedState is the state of a stopped node.
type DetachedState interface {
	raft.BatchingFSM
	Commit() error
	AppliedIndex() uint64
	Term() (uint64, error)
	// Detach turns the state into that of a new cluster with one server. It returns the term of the last entry.
	Detach(server raft.Server) (term uint64, err error)
}

// LastEntry returns the term and index of the last entry that a stopped node would have after Replay. It changes
// nothing.
func LastEntry(dir string, state DetachedState) (term, index uint64, err error) {
	index = state.AppliedIndex()
	term, err = state.Term()
	if err != nil {
		return 0, 0, err
	}
	err = eachUnapplied(dir, state, func(entry *raft.Log) { term, index = entry.Term, entry.Index })
	return term, index, err
}

// StoredID returns the ID of a stopped node, or "" if its identity is missing or damaged.
func StoredID(dir string) model.NodeID {
	id, _ := loadIdentity(dir)
	return id.ID
}

// Replay applies the entries of a stopped node's log that its state lacks. Some may never have been committed.
func Replay(dir string, state DetachedState) error {
	var batch []*raft.Log // each call of ApplyBatch may wait for the disk
	err := eachUnapplied(dir, state, func(entry *raft.Log) {
		if entry.Type == raft.LogCommand || entry.Type == raft.LogConfiguration {
			batch = append(batch, entry)
		}
		if len(batch) == 64 {
			state.ApplyBatch(batch)
			batch = nil
		}
	})
	if err != nil {
		return err
	}
	state.ApplyBatch(batch)
	if err := state.Commit(); err != nil {
		return fmt.Errorf("apply the raft log: %w", err)
	}
	return nil
}

// eachUnapplied calls use for the entries of a stopped node's log that its state lacks, up to the first damaged one.
func eachUnapplied(dir string, state DetachedState, use func(*raft.Log)) (err error) {
	log, err := openOldLog(dir)
	if log == nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	last, err := log.LastIndex()
	if err != nil {
		return fmt.Errorf("read the raft log: %w", err)
	}
	for next := state.AppliedIndex() + 1; next <= last; next++ {
		entry := new(raft.Log)
		err := log.GetLog(next, entry)
		if _, damaged := errors.AsType[*boltfile.DamagedError](err); damaged {
			return nil // as if the log ended here, see openOldLog
		}
		if err != nil {
			return fmt.Errorf("read entry %d of the raft log: %w", next, err)
		}
		use(entry)
	}
	return nil
}

// openOldLog opens the log of a stopped node. It returns nil if the log is missing or damaged. The state is enough
// then: without the log, it lacks at most the manifests that were pushed in the last moment before a crash.
func openOldLog(dir string) (*raftlog.Store, error) {
	path := filepath.Join(dir, logFile)
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	log, err := openLog(path)
	if _, damaged := errors.AsType[*boltfile.DamagedError](err); damaged {
		return nil, nil
	}
	return log, err
}

func openLog(path string) (*raftlog.Store, error) {
	return raftlog.Open(raftlog.Config{Path: path, Snapshot: func() (uint64, uint64) { return 0, 0 }})
}

// Recover turns a stopped node into the only member of a new cluster. It first applies the log entries that the state
// lacks, though some may never have been committed. The node gets a new ID, so that it can neither lead the nodes of
// the old cluster nor follow them.
func Recover(dir string, state DetachedState) (err error) {
	if err := Replay(dir, state); err != nil {
		return err
	}
	if state.AppliedIndex() == 0 {
		return errors.New("this node is new and has nothing to recover; run this on a node that was in the cluster")
	}
	old, _ := loadIdentity(dir) // a damaged identity has no addresses
	next := old.successor(eventLeft)
	next.ID = model.NodeID(uuid.NewString())
	// If this is interrupted, the node must not start: with its old identity and the new state, it would tell the other
	// members that they were removed.
	if err := writeIdentity(dir, next); err != nil {
		return err
	}
	term, err := state.Detach(raft.Server{ID: raft.ServerID(next.ID), Address: "recovered.invalid:0"})
	if err == nil {
		err = removeLog(dir)
	}
	if err != nil {
		return err
	}
	log, err := openLog(filepath.Join(dir, logFile))
	if err != nil {
		return err
	}
	// Terms never decrease along a log, so the new log continues from the state's last term.
	if err := errors.Join(log.SetTerm(term), log.Close()); err != nil {
		return fmt.Errorf("begin a new raft log: %w", err)
	}
	// The caller may still have to rename the state. If the node starts without its state, its phase keeps it from
	// forming a new cluster.
	next.advance(eventRecovered)
	return writeIdentity(dir, next)
}

// Forget resets a stopped node, so that it joins its cluster as a new node at its next start. It keeps the cluster's
// secret and the addresses of the other nodes.
func Forget(dir string) error {
	old, _ := loadIdentity(dir) // a damaged identity has no addresses
	return errors.Join(removeLog(dir), writeIdentity(dir, old.successor(eventReset)))
}

// removeLog removes the Raft log, and the files of a join that has not been finished.
func removeLog(dir string) error {
	err := raftlog.Remove(filepath.Join(dir, logFile))
	if failed := os.Remove(filepath.Join(dir, stagedFile)); !errors.Is(failed, os.ErrNotExist) {
		err = errors.Join(err, failed)
	}
	return err
}

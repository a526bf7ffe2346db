package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"uuid"

	"github.com/hashicorp/raft"

	"pier/cluster/raftlog"
	"pier/internal/boltfile"
	"pier/internal/model"
)

// DetachedState is the state machine of a stopped node, opened without Raft.
type DetachedState interface {
	raft.BatchingFSM

	// Commit makes the applied entries durable.
	Commit() error
	// AppliedIndex returns the index of the last applied entry.
	AppliedIndex() uint64
	// Term returns the term of the last applied entry.
	Term() (uint64, error)
	// Detach turns the state into the state of a new cluster whose only member is server. It returns the term of the last
	// applied entry.
	Detach(server raft.Server) (term uint64, err error)
}

// LastEntry returns the term and index of the last entry that the stopped node in dir would have after Replay, without
// changing anything. A missing or damaged log isn't an error. LastEntry fails if the log can't be read for another
// reason, or if the state can't be read.
func LastEntry(dir string, state DetachedState) (term, index uint64, err error) {
	index = state.AppliedIndex()
	term, err = state.Term()
	if err != nil {
		return 0, 0, err
	}

	err = eachUnapplied(dir, state, func(entry *raft.Log) {
		term = entry.Term
		index = entry.Index
	})
	return term, index, err
}

// LogEnd returns the index of the last entry in a stopped node's log, even if earlier entries are damaged. It returns 0
// if the whole log is missing or damaged, and fails if it can't be read for another reason.
func LogEnd(dir string) (uint64, error) {
	log, err := openOldLog(dir)
	if err != nil || log == nil {
		return 0, err
	}

	last, err := log.LastIndex()
	return last, errors.Join(err, log.Close())
}

// MarkRestored records that the node which Recover has just created in dir comes from a backup. It fails if the
// identity file can't be read or written.
func MarkRestored(dir string) error {
	id, err := loadIdentity(dir)
	if err != nil {
		return err
	}

	id.Restored = true
	return writeIdentity(dir, id)
}

// IsUnusedRestore reports whether the node in dir comes from a backup and has never started, so that it has no data of
// its own.
func IsUnusedRestore(dir string) bool {
	id, _ := loadIdentity(dir)
	return id.Restored && id.Boot.Epoch == 0
}

// StoredID returns the ID of the stopped node in dir, or "" if its identity file is missing or damaged.
func StoredID(dir string) model.NodeID {
	id, _ := loadIdentity(dir)
	return id.ID
}

// replayBatchSize is the number of entries that Replay applies at once. Each batch may have to wait for the disk.
const replayBatchSize = 64

// Replay applies all entries in a stopped node's Raft log that its state hasn't applied yet, including entries that may
// never have been committed. It stops at the first damaged entry. It fails if the log can't be read for another reason,
// or if the state can't be written.
func Replay(dir string, state DetachedState) error {
	var batch []*raft.Log
	err := eachUnapplied(dir, state, func(entry *raft.Log) {
		if entry.Type == raft.LogCommand || entry.Type == raft.LogConfiguration {
			batch = append(batch, entry)
		}

		if len(batch) == replayBatchSize {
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

// eachUnapplied calls visit for each entry in a stopped node's log that its state hasn't applied yet. It treats the
// first damaged entry as the end of the log; openOldLog explains why that is acceptable.
func eachUnapplied(dir string, state DetachedState, visit func(*raft.Log)) (err error) {
	log, err := openOldLog(dir)
	if err != nil || log == nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()

	last, err := log.LastIndex()
	if err != nil {
		return fmt.Errorf("read the raft log: %w", err)
	}

	for index := state.AppliedIndex() + 1; index <= last; index++ {
		entry := new(raft.Log)
		err := log.GetLog(index, entry)
		if _, damaged := errors.AsType[*boltfile.DamagedError](err); damaged {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read entry %d of the raft log: %w", index, err)
		}

		visit(entry)
	}

	return nil
}

// openOldLog opens the Raft log of a stopped node. It returns nil and no error if the log is missing or damaged. A
// recovery can do without the log, because the state lacks at most the manifests pushed just before a crash.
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

// openLog opens or creates a Raft log for use while the node is stopped.
func openLog(path string) (*raftlog.Store, error) {
	noSnapshot := func() (index, term uint64) { return 0, 0 }
	return raftlog.Open(raftlog.Config{Path: path, Snapshot: noSnapshot})
}

// Recover turns the stopped node in dir into the only member of a new cluster. It first applies the rest of the node's
// log, including entries that may never have been committed. The node gets a new ID, so that it can neither lead nor
// follow the nodes of the old cluster.
//
// Recover fails if the node has never been in a cluster, or if its files can't be read or written.
func Recover(dir string, state DetachedState) error {
	if err := Replay(dir, state); err != nil {
		return err
	}
	if state.AppliedIndex() == 0 {
		return errors.New("this node is new and has nothing to recover; run this on a node that was in the cluster")
	}

	old, _ := loadIdentity(dir) // If the identity is damaged, only the peers' addresses are lost.

	// Keep the node from starting until the recovery is complete. With its old identity and the new state, it would tell
	// the other members that they had been removed.
	next := old.successor(eventLeft)
	next.ID = model.NodeID(uuid.New().String())
	if err := writeIdentity(dir, next); err != nil {
		return err
	}

	term, err := state.Detach(raft.Server{ID: raft.ServerID(next.ID), Address: "recovered.invalid:0"})
	if err != nil {
		return err
	}

	// Terms must never decrease, so the new log continues from the state's last term.
	if err := resetLog(dir, term); err != nil {
		return err
	}

	// The caller may still have to move the state file into place. If the node starts without that file, phaseRecovered
	// keeps it from forming a new cluster.
	next.advance(eventRecovered)
	return writeIdentity(dir, next)
}

// resetLog replaces the Raft log in dir with an empty log that starts in the given term.
func resetLog(dir string, term uint64) error {
	if err := removeLog(dir); err != nil {
		return err
	}

	log, err := openLog(filepath.Join(dir, logFile))
	if err != nil {
		return err
	}

	if err := errors.Join(log.SetTerm(term), log.Close()); err != nil {
		return fmt.Errorf("create a new raft log: %w", err)
	}

	return nil
}

// Forget resets the stopped node in dir, so that it joins its cluster as a new node at its next start. The node keeps
// the cluster's secret and its peers' addresses. Forget fails if it can't delete the log or write the identity file.
func Forget(dir string) error {
	old, _ := loadIdentity(dir) // If the identity is damaged, only the peers' addresses are lost.

	removeErr := removeLog(dir)
	writeErr := writeIdentity(dir, old.successor(eventReset))
	return errors.Join(removeErr, writeErr)
}

// removeLog deletes the Raft log in dir, and discards any join that is staged but not finished.
func removeLog(dir string) error {
	logErr := raftlog.Remove(filepath.Join(dir, logFile))

	stagedErr := os.Remove(filepath.Join(dir, stagedFile))
	if errors.Is(stagedErr, os.ErrNotExist) {
		return logErr
	}

	return errors.Join(logErr, stagedErr)
}

package fsm

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"

	"pier/internal/boltfile"
)

// A push of a layer or a manifest is answered once it is in the Raft logs of a majority, before it is in the state
// file. So several batches of log entries can share a transaction and its fsync. The transaction is committed when a
// caller waits for one of its changes, when it is large, or after a pause. All other commands are committed at once, so
// that nodes refuse disabled users without a delay.
//
// Queries see only what is committed, so a crash can't undo a change that a node has acted on.

const (
	commitDelay = 250 * time.Millisecond
	// uploadCommitDelay replaces commitDelay after an upload, since other nodes begin to copy a layer only after the
	// commit.
	uploadCommitDelay = 50 * time.Millisecond
	// eventCommitDelay does so after an event that a webhook waits for.
	eventCommitDelay = 20 * time.Millisecond
	// maxEntries and maxBytes limit an open transaction, so that queries don't see a state that is far behind the log.
	maxEntries = 256
	maxBytes   = 8 << 20
	// maxWrites limits the transaction's memory. bbolt keeps each changed page in memory, and each write can change
	// another page. A short command can cause thousands of writes.
	maxWrites = 10_000
	pageSize  = 4 << 10
)

// writeLock is a mutex that may be held during a wait for disk space. A goroutine that waits for a sync.Mutex would
// stop the fake clock of tests.
type writeLock chan struct{}

func (l writeLock) Lock()   { l <- struct{}{} }
func (l writeLock) Unlock() { <-l }

// applier is the state as Raft sees it: it applies entries, commits them, and makes and installs snapshots.
type applier struct {
	stateFile
	progress
	accessVersion atomic.Uint64 // see AccessVersion
	waitsForSpace atomic.Bool   // see WaitsForSpace

	writing        writeLock
	open           *uncommitted // nil: all that was applied can be read
	commitTimer    *time.Timer  // calls commitDue
	commitQueued   atomic.Bool  // a call of commitDue waits for the lock
	waitingReaders atomic.Int64 // callers of WaitApplied

	received atomic.Pointer[raft.SnapshotMeta] // the last snapshot from a leader
}

// uncommitted is an open transaction and what was applied in it.
type uncommitted struct {
	tx         *bolt.Tx
	began      time.Time
	change     *change
	logs       []*raft.Log
	size       int    // of logs, in bytes
	last, term uint64 // index and term of the last applied entry
}

// IsPush reports whether a command pushes a layer or a manifest. Queries see its result only after a pause, or after
// WaitApplied.
func IsPush(c Command) bool {
	switch c := c.(type) {
	case Guarded:
		return IsPush(c.Command)
	case LinkBlob, PutManifest:
		return true
	}
	return false
}

// Apply applies one entry, and commits it. Raft uses ApplyBatch instead.
func (a *applier) Apply(l *raft.Log) any {
	answer := a.ApplyBatch([]*raft.Log{l})[0]
	if err := a.Commit(); err != nil {
		return err
	}
	return answer
}

// ApplyBatch applies entries, and returns an encoded answer for each command. It skips entries that the state has
// already, since Raft replays its log after a restart. If the state has stopped, it returns ErrHalted in place of each
// answer. The log still has the commands: the proposing node sends them again to the next leader, which returns the
// answers.
func (a *applier) ApplyBatch(logs []*raft.Log) []any {
	answers := make([]any, len(logs))
	for i := range answers {
		answers[i] = ErrHalted
	}
	a.writing.Lock()
	defer a.writing.Unlock()
	for i := range logs {
		if a.stopped.Load() { // also after a failed commit, since the next entry depends on the lost changes
			return answers
		}
		answer, err := a.apply(logs[i : i+1])
		if err != nil {
			a.stop(err)
			return answers
		}
		answers[i] = answer[0]
		last := i == len(logs)-1
		if a.open.isFull() || last && a.open.change.urgent {
			a.commit()
		} else if last && a.waitingReaders.Load() > 0 {
			a.commitTimer.Reset(0)
		} else if last && a.open.change.hasWebhookEvent {
			a.commitTimer.Reset(time.Until(a.open.began.Add(eventCommitDelay)))
		} else if last && len(a.open.change.uploads) > 0 {
			a.commitTimer.Reset(time.Until(a.open.began.Add(uploadCommitDelay)))
		}
	}
	return answers
}

func (o *uncommitted) isFull() bool {
	return len(o.logs) >= maxEntries || o.size >= maxBytes || o.change.writes >= maxWrites
}

// apply applies entries in the open transaction, or in a new one. After an error it rolls the transaction back.
func (a *applier) apply(logs []*raft.Log) (answers [][]byte, err error) {
	defer func() {
		if err != nil && a.open != nil {
			_ = a.open.tx.Rollback()
			a.open = nil
		}
	}()
	if a.open == nil {
		tx, err := a.db.Begin(true)
		if err != nil {
			return nil, err
		}
		a.open = &uncommitted{tx: tx, began: time.Now(), last: a.AppliedIndex()}
		a.commitTimer.Reset(commitDelay)
	}
	o := a.open
	answers = make([][]byte, len(logs))
	return answers, boltfile.Guard(a.cfg.Path, func() error {
		if o.change == nil {
			o.change, o.term = newChange(o.tx), readNumber(o.tx, keyTerm)
			o.change.leaveOut = a.cfg.LeaveOut
		}
		for i, l := range logs {
			if l.Index <= o.last {
				if l.Term > o.term { // terms never decrease, so the log's entry at o.last isn't the applied one
					return fmt.Errorf("entry %d of term %d: %w", l.Index, l.Term, ErrOverwritten)
				}
				continue
			}
			answer, err := o.change.applyEntry(l)
			if err != nil {
				return fmt.Errorf("entry %d: %w", l.Index, err)
			}
			answers[i] = answer
			o.last, o.term = l.Index, l.Term
			o.logs, o.size = append(o.logs, l), o.size+len(l.Data)
		}
		return nil
	})
}

// Commit makes all applied entries readable and durable. It returns ErrHalted if the state has stopped.
func (a *applier) Commit() error {
	a.writing.Lock()
	defer a.writing.Unlock()
	a.commit()
	if a.stopped.Load() {
		return ErrHalted
	}
	return nil
}

// commitDue commits the open transaction, unless another call already waits to do so. Each waiting reader causes a
// call, and on a full disk, where a commit waits for space, the calls would pile up.
func (a *applier) commitDue() {
	if a.commitQueued.Swap(true) {
		return
	}
	a.writing.Lock()
	defer a.writing.Unlock()
	a.commitQueued.Store(false)
	a.commit()
}

// commit ends the open transaction. On a full disk it waits for space, while queries continue.
func (a *applier) commit() {
	if a.open == nil {
		return
	}
	o, err := a.commitOnce()
	if boltfile.IsFull(err) {
		a.waitsForSpace.Store(true)
		defer a.waitsForSpace.Store(false)
	}
	for boltfile.IsFull(err) && a.cfg.MakeRoom(true) {
		if _, err = a.apply(o.logs); err == nil {
			o, err = a.commitOnce()
		}
	}
	if err != nil {
		a.stop(err)
		return
	}
	a.advance(o.last, o.change.uploads)
}

// WaitsForSpace reports whether a commit waits for disk space.
func (a *applier) WaitsForSpace() bool { return a.waitsForSpace.Load() }

// commitOnce commits the open transaction, and returns it. After an error its changes are lost.
func (a *applier) commitOnce() (*uncommitted, error) {
	o := a.open
	a.open = nil
	defer func() { _ = o.tx.Rollback() }()
	return o, boltfile.Guard(a.cfg.Path, func() error {
		putNumber(o.tx, keyApplied, o.last)
		putNumber(o.tx, keyTerm, o.term)
		if err := o.change.store(); err != nil {
			return err
		}
		a.accessVersion.Store(readNumber(o.tx, keyAccess)) // before the commit: see AccessVersion
		return a.budget.Do(0, o.tx.Commit)
	})
}

// StoreConfiguration stores a Raft configuration. Raft itself passes its configurations to ApplyBatch instead.
func (a *applier) StoreConfiguration(index uint64, cfg raft.Configuration) {
	a.Apply(&raft.Log{Index: index, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(cfg)})
}

// WaitApplied waits until the command or configuration at index can be read. If ctx ends first, it returns the error of
// ctx.
func (a *applier) WaitApplied(ctx context.Context, index uint64) error {
	if a.AppliedIndex() >= index {
		return nil
	}
	a.waitingReaders.Add(1)
	defer a.waitingReaders.Add(-1)
	a.commitTimer.Reset(0)
	return a.waitFor(ctx, index)
}

// Close waits for running queries and closes the file.
func (a *applier) Close() error {
	a.writing.Lock()
	defer a.writing.Unlock()
	a.commitTimer.Stop()
	if a.open != nil {
		_, _ = a.commitOnce() // if it fails, Raft applies the entries again after the next start
	}
	a.swap.Lock()
	defer a.swap.Unlock()
	a.db.NoFreelistSync = false
	_ = a.db.Update(func(*bolt.Tx) error { return nil }) // writes the list of free pages, for a faster Open
	return a.db.Close()
}

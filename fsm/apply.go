package fsm

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"

	"pier/internal/boltfile"
)

// The push of a layer or a manifest is acknowledged as soon as a majority of nodes have the command in their Raft logs,
// before the change reaches the state file. This lets several batches of log entries share one transaction and one
// fsync. The transaction is committed when a reader waits for one of its changes, when it grows large, or after a short
// delay. All other commands are committed immediately, so that, for example, a disabled user is locked out at once.
//
// Queries see only committed transactions, so a crash can't undo a change that a node has acted on. The lookups of a
// push are the only exception; see apply_pending.go.

const (
	// commitDelay is how long a transaction stays open if nothing is waiting for its changes.
	commitDelay = 250 * time.Millisecond
	// uploadCommitDelay replaces commitDelay if the transaction contains an upload, because a node only starts to
	// replicate the blob after the commit.
	uploadCommitDelay = 50 * time.Millisecond
	// eventCommitDelay replaces commitDelay if the transaction contains an event that a webhook may have to deliver.
	eventCommitDelay = 20 * time.Millisecond

	// maxEntries and maxBytes limit the log entries in an open transaction, so that queries don't lag far behind the log.
	maxEntries = 256
	maxBytes   = 8 << 20
	// maxWrites limits the memory that a transaction uses. bbolt keeps every changed page in memory, each write can
	// change a different page, and even a short command can cause thousands of writes.
	maxWrites = 10_000
	pageSize  = 4 << 10
)

// writeLock is a mutex that may be held while waiting for disk space. It is a channel because a goroutine that blocks
// on a sync.Mutex stops the fake clock of testing/synctest.
type writeLock chan struct{}

func (l writeLock) Lock()   { l <- struct{}{} }
func (l writeLock) Unlock() { <-l }

// applier is the part of a Machine that Raft calls. It applies log entries, and creates and installs snapshots.
type applier struct {
	stateFile
	progress
	accessVersion atomic.Uint64
	waitsForSpace atomic.Bool
	forecasts     forecastCache
	contents      contentChanges
	checksums     checksumHistory

	// writing is held while entries are applied or committed.
	writing writeLock
	// open is the current write transaction. It is nil if all applied entries have been committed.
	open *uncommitted
	// applyNanos is the total time that applying entries has taken.
	applyNanos atomic.Int64
	// commitTimer calls commitDue when it is time to commit the open transaction.
	commitTimer *time.Timer
	// commitQueued is true while a call to commitDue is waiting for the write lock.
	commitQueued atomic.Bool
	// waitingReaders counts the goroutines that are blocked in WaitApplied.
	waitingReaders atomic.Int64

	// received describes the last snapshot that this node received from a leader.
	received atomic.Pointer[raft.SnapshotMeta]

	compaction compactionTracker
}

// uncommitted is an open write transaction, together with the log entries that were applied in it.
type uncommitted struct {
	tx         *bolt.Tx
	began      time.Time
	change     *change
	logs       []*raft.Log
	size       int    // total size of the log entries, in bytes
	last, term uint64 // index and term of the last applied entry
}

// Apply applies one log entry and commits it. It returns the encoded result, or ErrHalted if the state has stopped.
// Raft itself calls ApplyBatch instead.
func (a *applier) Apply(entry *raft.Log) any {
	result := a.ApplyBatch([]*raft.Log{entry})[0]
	if err := a.Commit(); err != nil {
		return err
	}

	return result
}

// ApplyBatch applies log entries and returns an encoded result for each command. It skips entries that were applied
// before, because Raft replays its log after a restart.
//
// Once the state has stopped, each result is ErrHalted. The commands are still in the log, so the proposing node gets
// their real results when it retries them with the next leader.
func (a *applier) ApplyBatch(logs []*raft.Log) []any {
	results := make([]any, len(logs))
	for i := range results {
		results[i] = ErrHalted
	}

	a.writing.Lock()
	defer a.writing.Unlock()

	for i, entry := range logs {
		// Check before every entry: if a commit fails in the middle of the batch, the rest depends on lost changes.
		if a.stopped.Load() {
			return results
		}

		began := time.Now()
		result, err := a.applyOrUndo(entry)
		a.applyNanos.Add(int64(time.Since(began)))
		if err != nil {
			a.stop(err)
			return results
		}
		results[i] = result

		if a.open.isFull() {
			a.commit()
		} else if i == len(logs)-1 {
			a.scheduleCommit()
		}
	}

	if a.open != nil {
		a.notePending(a.open.last, a.open.change.links)
	}

	return results
}

// scheduleCommit runs at the end of a batch. It commits an urgent transaction immediately. Otherwise it shortens the
// commit delay if a reader, a webhook or blob replication is waiting for the changes.
func (a *applier) scheduleCommit() {
	switch {
	case a.open.change.urgent:
		a.commit()
	case a.waitingReaders.Load() > 0:
		a.commitTimer.Reset(0)
	case a.open.change.hasWebhookEvent:
		a.commitTimer.Reset(time.Until(a.open.began.Add(eventCommitDelay)))
	case len(a.open.change.uploads) > 0:
		a.commitTimer.Reset(time.Until(a.open.began.Add(uploadCommitDelay)))
	}
}

func (u *uncommitted) isFull() bool {
	// Ending at fixed log indexes gives even busy nodes common points at which to compare their checksums.
	isAtBoundary := len(u.logs) > 0 && u.last%maxEntries == 0
	return isAtBoundary || len(u.logs) >= maxEntries || u.size >= maxBytes || u.change.writes >= maxWrites
}

// applyOrUndo is like apply, but if the entry fails, only its own changes are lost. The earlier entries of the
// transaction are pushes that have been acknowledged, so applyOrUndo applies them again and commits them.
func (a *applier) applyOrUndo(entry *raft.Log) ([]byte, error) {
	var earlier []*raft.Log
	if a.open != nil {
		earlier = a.open.logs
	}

	result, err := a.apply(entry)
	failed, ok := errors.AsType[*entryError](err)
	if !ok {
		return result, err
	}

	if a.cfg.LeaveOut != nil {
		a.cfg.LeaveOut(failed)
		placeholder := &raft.Log{Index: entry.Index, Term: entry.Term, Type: raft.LogNoop}
		return a.apply(append(earlier, placeholder)...)
	}

	if _, err := a.apply(earlier...); err == nil {
		a.commit()
	}
	return nil, failed
}

// apply applies log entries in the open transaction, which it begins if necessary, and returns the encoded result of
// the last one. On an error it rolls back the whole transaction.
func (a *applier) apply(logs ...*raft.Log) (result []byte, err error) {
	if a.open == nil {
		tx, err := a.begin(true)
		if err != nil {
			return nil, err
		}

		a.open = &uncommitted{tx: tx, began: time.Now(), last: a.appliedIndex()}
		a.commitTimer.Reset(commitDelay)
	}

	open := a.open
	err = boltfile.Catch(func() error {
		if open.change == nil {
			open.change = newChange(open.tx)
			open.change.logger = a.cfg.Logger
			open.term = readNumber(open.tx, keyTerm)
		}

		for _, entry := range logs {
			result, err = open.add(entry)
			if err != nil {
				return err
			}
		}

		// A recovery must also find the entry whose changes would make the commit fail.
		if a.cfg.LeaveOut != nil {
			return open.change.store()
		}
		return nil
	})
	if err != nil {
		_ = open.tx.Rollback()
		a.open = nil
		return nil, open.blame(err)
	}

	return result, nil
}

// blame attributes an error of the transaction to its current entry. The exceptions are the errors that say that this
// node doesn't belong with this log, and must exit.
func (u *uncommitted) blame(err error) error {
	_, isUnknown := errors.AsType[*UnknownCommandError](err)
	if isUnknown || errors.Is(err, ErrOverwritten) || u.change == nil {
		return err
	}

	return &entryError{index: u.change.index, command: fmt.Sprintf("%T", Unwrap(u.change.command)), cause: err}
}

// add applies one log entry in the transaction and returns its encoded result. It skips an entry that was applied
// before.
func (u *uncommitted) add(entry *raft.Log) ([]byte, error) {
	if entry.Index <= u.last {
		// Terms never decrease along a log. If a replayed entry has a higher term than the last applied entry, the log
		// has been overwritten.
		if entry.Term > u.term {
			return nil, fmt.Errorf("entry %d of term %d: %w", entry.Index, entry.Term, ErrOverwritten)
		}
		return nil, nil
	}

	result, err := u.change.applyEntry(entry)
	if err != nil {
		return nil, err
	}

	u.last = entry.Index
	u.term = entry.Term
	u.logs = append(u.logs, entry)
	u.size += len(entry.Data)

	return result, nil
}

// Commit makes all applied entries durable and visible to queries. It returns ErrHalted if the state has stopped.
func (a *applier) Commit() error {
	a.writing.Lock()
	defer a.writing.Unlock()

	a.commit()
	if a.stopped.Load() {
		return ErrHalted
	}

	return nil
}

// commitDue commits the open transaction, unless another call is already waiting to do so. Every waiting reader
// triggers a call, and the calls would pile up while a commit waits for space on a full disk.
func (a *applier) commitDue() {
	if a.commitQueued.Swap(true) {
		return
	}

	a.writing.Lock()
	defer a.writing.Unlock()

	a.commitQueued.Store(false)
	a.commit()
}

// commit commits the open transaction, if there is one, and stops the state if that fails. On a full disk it waits for
// free space, while queries keep working. The caller must hold the write lock.
func (a *applier) commit() {
	if a.open == nil {
		return
	}

	attempt, err := a.commitOnce()
	if boltfile.IsFull(err) {
		a.compaction.abandon(errNoSpaceForCopy)
		a.waitsForSpace.Store(true)
		defer a.waitsForSpace.Store(false)
	}

	// A failed commit discards the transaction, so each retry has to apply its log entries again.
	for boltfile.IsFull(err) && a.cfg.MakeRoom(true) {
		_, err = a.apply(attempt.logs...)
		if err != nil {
			continue
		}

		attempt, err = a.commitOnce()
	}
	if err != nil {
		a.stop(err)
		return
	}

	a.recordChecksum()
	a.noteRemovals(attempt.last, attempt.change.removedBlobs)
	a.compaction.record(attempt)
	a.advance(attempt.last, attempt.change.uploads)
}

// WaitsForSpace reports whether a commit is blocked because the disk is full.
func (a *applier) WaitsForSpace() bool { return a.waitsForSpace.Load() }

// commitOnce makes one attempt to commit the open transaction. If that fails, the changes are lost. commitOnce returns
// the finished transaction in either case, so that the caller can retry its log entries.
func (a *applier) commitOnce() (*uncommitted, error) {
	open := a.open
	a.open = nil
	defer func() { _ = open.tx.Rollback() }()

	err := boltfile.Catch(func() error {
		open.change.putNumber(keyApplied, open.last)
		open.change.putNumber(keyTerm, open.term)
		if err := open.change.store(); err != nil {
			return open.blame(err)
		}

		a.forecasts.invalidate(open.last, open.change.touched)
		a.contents.record(open.last, open.change.changed)

		// AccessVersion promises to change before queries can see the new permissions.
		a.accessVersion.Store(readNumber(open.tx, keyAccess))
		return a.budget.Do(0, open.tx.Commit)
	})
	if boltfile.StackOf(err) != "" {
		return open, open.blame(err)
	}

	return open, err
}

// StoreConfiguration stores a Raft configuration as the log entry at index. Raft itself passes its configurations to
// ApplyBatch instead.
func (a *applier) StoreConfiguration(index uint64, cfg raft.Configuration) {
	a.Apply(&raft.Log{Index: index, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(cfg)})
}

// WaitApplied blocks until queries can see the command or configuration at the given log index. It returns the
// context's error if ctx is done first, and ErrHalted if the state has already stopped. See AcceptPending for a cheaper
// way to wait.
func (a *applier) WaitApplied(ctx context.Context, index uint64) error {
	if a.appliedIndex() >= index {
		return nil
	}
	if a.stopped.Load() {
		return ErrHalted
	}

	if ctx.Value(acceptPendingKey{}) != nil {
		return a.waitFor(ctx, index, true)
	}

	a.waitingReaders.Add(1)
	defer a.waitingReaders.Add(-1)

	a.commitTimer.Reset(0)
	return a.waitFor(ctx, index, false)
}

// Close commits the open transaction, waits for running queries, and closes the state file. It returns an error only
// if the file can't be closed. A deferred check is interrupted, and left to the next Open.
func (a *applier) Close() error {
	if a.unreadable.Load() {
		return ErrUnreadable
	}

	a.check.cancel()
	<-a.check.done

	a.compaction.suspend(ErrHalted)

	a.writing.Lock()
	defer a.writing.Unlock()

	a.commitTimer.Stop()
	if a.open != nil {
		// If the commit fails, Raft applies the entries again after the next start.
		if _, err := a.commitOnce(); err != nil {
			a.stopped.Store(true)
		}
	}

	a.swap.Lock()
	defer a.swap.Unlock()

	return a.closeFile()
}

// ApplyTime returns how long this process has spent applying log entries, without committing them to the state file.
// All other changes wait during that time. ApplyTime is safe for concurrent use.
func (s *State) ApplyTime() time.Duration {
	return time.Duration(s.applier.applyNanos.Load())
}

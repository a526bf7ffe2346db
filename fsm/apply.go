package fsm

import (
	"errors"
	"fmt"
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
	commitPause = 250 * time.Millisecond
	// uploadPause replaces commitPause after an upload, since other nodes begin to copy a layer only after the commit.
	uploadPause = 50 * time.Millisecond
	// maxEntries and maxBytes limit an open transaction, so that queries don't see a state that is far behind the log.
	maxEntries = 256
	maxBytes   = 8 << 20
	// maxWrites limits the transaction's memory. bbolt keeps each changed page in memory, and each write can change
	// another page. A short command can cause thousands of writes.
	maxWrites = 10_000
	pageSize  = 4 << 10
)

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
func (s *State) Apply(l *raft.Log) any {
	answer := s.ApplyBatch([]*raft.Log{l})[0]
	if err := s.Commit(); err != nil {
		return err
	}
	return answer
}

// ApplyBatch applies entries, and returns an encoded answer for each command. It skips entries that the state has
// already, since Raft replays its log after a restart. If the state has stopped, it returns ErrHalted in place of each
// answer. The log still has the commands: the proposing node sends them again to the next leader, which returns the
// answers.
func (s *State) ApplyBatch(logs []*raft.Log) []any {
	answers := make([]any, len(logs))
	for i := range answers {
		answers[i] = ErrHalted
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	for i := range logs {
		if s.stopped.Load() { // also after a failed commit, since the next entry depends on the lost changes
			return answers
		}
		answer, err := s.apply(logs[i : i+1])
		if err != nil {
			s.stop(err)
			return answers
		}
		answers[i] = answer[0]
		last := i == len(logs)-1
		if s.open.isFull() || last && s.open.change.urgent {
			s.commit()
		} else if last && s.waiting.Load() > 0 {
			s.due.Reset(0)
		} else if last && len(s.open.change.uploads) > 0 {
			s.due.Reset(time.Until(s.open.began.Add(uploadPause)))
		}
	}
	return answers
}

func (o *uncommitted) isFull() bool {
	return len(o.logs) >= maxEntries || o.size >= maxBytes || o.change.writes >= maxWrites
}

// apply applies entries in the open transaction, or in a new one. After an error it rolls the transaction back.
func (s *State) apply(logs []*raft.Log) (answers [][]byte, err error) {
	defer func() {
		if err != nil && s.open != nil {
			_ = s.open.tx.Rollback()
			s.open = nil
		}
	}()
	if s.open == nil {
		tx, err := s.db.Begin(true)
		if err != nil {
			return nil, err
		}
		s.open = &uncommitted{tx: tx, began: time.Now(), last: s.AppliedIndex()}
		s.due.Reset(commitPause)
	}
	o := s.open
	answers = make([][]byte, len(logs))
	return answers, boltfile.Guard(s.cfg.Path, func() error {
		if o.change == nil {
			o.change, o.term = newChange(o.tx), readNumber(o.tx, keyTerm)
			o.change.leaveOut = s.cfg.LeaveOut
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
func (s *State) Commit() error {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.commit()
	if s.stopped.Load() {
		return ErrHalted
	}
	return nil
}

// commitDue commits the open transaction, unless another call already waits to do so. Each waiting reader causes a
// call, and on a full disk, where a commit waits for space, the calls would pile up.
func (s *State) commitDue() {
	if s.queued.Swap(true) {
		return
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	s.queued.Store(false)
	s.commit()
}

// commit ends the open transaction. On a full disk it waits for space, while queries continue.
func (s *State) commit() {
	if s.open == nil {
		return
	}
	o, err := s.commitOnce()
	if boltfile.IsFull(err) {
		s.waits.Store(true)
		defer s.waits.Store(false)
	}
	for boltfile.IsFull(err) && s.cfg.MakeRoom(true) {
		if _, err = s.apply(o.logs); err == nil {
			o, err = s.commitOnce()
		}
	}
	if err != nil {
		s.stop(err)
		return
	}
	s.advance(o.last, o.change.uploads)
}

// WaitsForSpace reports whether a commit waits for disk space.
func (s *State) WaitsForSpace() bool { return s.waits.Load() }

// commitOnce commits the open transaction, and returns it. After an error its changes are lost.
func (s *State) commitOnce() (*uncommitted, error) {
	o := s.open
	s.open = nil
	defer func() { _ = o.tx.Rollback() }()
	return o, boltfile.Guard(s.cfg.Path, func() error {
		putNumber(o.tx, keyApplied, o.last)
		putNumber(o.tx, keyTerm, o.term)
		if err := o.change.store(); err != nil {
			return err
		}
		s.access.Store(readNumber(o.tx, keyAccess)) // before the commit: see AccessVersion
		return o.tx.Commit()
	})
}

// applyEntry applies one log entry and returns its encoded answer, also for a refused command. After an error the
// state has to stop.
func (c *change) applyEntry(l *raft.Log) ([]byte, error) {
	c.index, c.by = l.Index, ""
	if l.Type == raft.LogConfiguration {
		c.urgent = true
		return nil, c.tx.Bucket(bucketMeta).Put(keyConfiguration, append(number(l.Index), l.Data...))
	}
	if l.Type != raft.LogCommand {
		return nil, nil
	}
	id, cmd, err := Decode(l.Data)
	if unknown := new(UnknownCommandError); errors.As(err, &unknown) {
		return nil, err
	}
	if err != nil {
		return encodeAnswer(nil, err), nil
	}
	if !l.AppendedAt.IsZero() { // the clocks of leaders differ, but the state's time never goes back
		c.now = max(c.now, uint64(max(l.AppendedAt.UnixMilli(), 0)))
	}
	known, err := c.rememberedAnswer(id)
	if err != nil {
		return encodeAnswer(nil, err), nil
	}
	if known != nil {
		return known, nil
	}
	c.urgent = c.urgent || !IsPush(cmd)
	answer := encodeAnswer(cmd.apply(c))
	c.closeRepos()
	return answer, errors.Join(c.err, c.rememberAnswer(id, answer))
}

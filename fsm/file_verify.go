package fsm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	bolt "go.etcd.io/bbolt"

	"pier/internal/boltfile"
	"pier/internal/wait"
)

// Open normally checks the whole state file, which takes long in a large registry. If the file was intact when
// it was closed, and nothing has touched it since, damage is no more likely than if the node had kept running. The
// state is then usable at once, and the check runs in the background. Whatever would spread damage or make it
// permanent, such as sending a snapshot or removing blobs, must wait for the check.

// maxCheckDelay is how long a deferred check waits for StartCheck. The limit is needed because a write that outgrows
// the file's memory mapping blocks until the check has ended.
const maxCheckDelay = 10 * time.Second

// fileCheck tracks the check of the file that Open found.
type fileCheck struct {
	start  func()
	cancel func()
	done   chan struct{}
	err    error // the result, which is valid once done is closed

	recorded sync.Once // keeps a repeated Close from writing the file's marker again
}

// load opens the state file, and either checks it or defers the check. Its results are those of prepareFile.
func (f *stateFile) load() (applied, accessVersion uint64, err error) {
	f.check = &fileCheck{start: func() {}, cancel: func() {}, done: make(chan struct{})}

	if f.cfg.KnownDamage != nil {
		close(f.check.done)
		return f.loadDamaged()
	}

	mayDefer := f.cfg.DeferCheckSize > 0 && boltfile.TakeClean(f.cfg.Path)
	if !mayDefer {
		close(f.check.done)
		f.db, applied, accessVersion, err = openFile(f.cfg.Path, f.cfg.IgnoreChecksum)
		return applied, accessVersion, err
	}

	f.db, err = openBolt(f.cfg.Path, boltfile.OpenUnchecked)
	if err != nil {
		return 0, 0, fmt.Errorf("open the state file %s: %w", f.cfg.Path, err)
	}

	if err := f.deferCheck(); err != nil {
		return 0, 0, errors.Join(err, f.db.Close())
	}

	applied, accessVersion, err = prepareFile(f.db)
	if err != nil {
		f.check.cancel()
		return 0, 0, errors.Join(err, f.db.Close())
	}

	return applied, accessVersion, nil
}

// deferCheck starts the goroutine that checks the file after StartCheck, and that stops the state if it finds damage.
func (f *stateFile) deferCheck() error {
	deferred, err := boltfile.DeferCheck(f.db)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(context.Background())
	delay, endDelay := context.WithCancel(ctx)
	f.check.cancel = cancel
	f.check.start = endDelay

	go func() {
		defer close(f.check.done)

		_ = wait.Sleep(delay, maxCheckDelay)
		f.check.err = deferred.Run(ctx)
		if f.check.err == nil {
			f.check.err = checkRecords(ctx, f.db)
		}

		if errors.Is(f.check.err, context.Canceled) {
			f.check.err = fmt.Errorf("%w: the file was closed before its check ended", ErrHalted)
		} else if f.check.err != nil {
			f.MarkDamaged(f.check.err)
			f.stop(f.check.err)
		}
	}()

	return nil
}

// StartCheck lets a deferred check of the state file begin, and doesn't wait for it. See Config.DeferCheckSize.
func (m *Machine) StartCheck() { m.check.start() }

// Checked reports whether the state file has been checked since Open, and no damage has been found.
func (s *State) Checked() bool {
	select {
	case <-s.applier.check.done:
		return s.applier.check.err == nil && s.Damage() == nil
	default:
		return false
	}
}

// WaitChecked blocks until the first check of the file has ended, and returns nil if the state can be trusted to decide
// what to delete. Otherwise it returns the error of Damage or Dispute, ErrHalted if the state was closed first, or the
// context's error if ctx ends first.
func (s *State) WaitChecked(ctx context.Context) error {
	if s.Checked() {
		return s.Dispute()
	}

	select {
	case <-s.applier.check.done:
		return cmp.Or(s.Damage(), s.applier.check.err, s.Dispute())
	case <-ctx.Done():
		return fmt.Errorf("this node is still checking its state file; try again shortly: %w", ctx.Err())
	}
}

// Verify checks the file's pages and its checksum again, and calls MarkDamaged if they are wrong. It reads the whole
// file, but holds up neither queries nor commands. It returns the same errors as WaitChecked.
func (s *State) Verify(ctx context.Context) error {
	if err := s.WaitChecked(ctx); !s.Checked() {
		return err
	}

	return s.applier.viewVerified(ctx, func(*bolt.Tx) error { return nil })
}

// viewVerified runs fn in a read transaction whose pages and records have just been checked. It is for work that would
// spread damage or hide it. Instead of calling fn, it returns the error of Damage or Dispute if there is one.
func (f *stateFile) viewVerified(ctx context.Context, fn func(*bolt.Tx) error) error {
	return f.view(func(tx *bolt.Tx) error {
		err := boltfile.Guard(f.cfg.Path, func() error {
			if err := boltfile.CheckTree(ctx, f.cfg.Path, tx); err != nil {
				return err
			}
			return checkChecksum(ctx, f.cfg.Path, tx)
		})
		if _, damaged := errors.AsType[*boltfile.DamagedError](err); damaged {
			f.MarkDamaged(err)
		}

		if err := cmp.Or(f.damageError(), f.disputeError(), context.Cause(ctx), err); err != nil {
			return err
		}
		return fn(tx)
	})
}

// finish starts the check if necessary, and waits for its result.
func (c *fileCheck) finish() error {
	c.start()
	<-c.done
	return c.err
}

// closeFile closes the file, and records its condition for the next Open. The check must have ended.
func (f *stateFile) closeFile() error {
	writeErr := f.damageError()
	if writeErr == nil {
		// This empty transaction writes bbolt's list of free pages. Without the list, the next Open reads all pages.
		f.db.NoFreelistSync = false
		writeErr = f.db.Update(func(*bolt.Tx) error { return nil })
	}

	if err := f.db.Close(); err != nil {
		return err
	}

	diskFailed := f.cfg.Disk != nil && f.cfg.Disk.Failure() != nil
	clean := f.check.err == nil && writeErr == nil && !diskFailed && !f.stopped.Load()

	// If a marker can't be written, the next Open checks the whole file.
	f.check.recorded.Do(func() {
		// Writes may have hidden damaged pages in the meantime, but they can't hide a wrong checksum.
		if damage, ok := errors.AsType[*boltfile.DamagedError](f.check.err); ok && !errors.Is(damage, ErrChecksum) {
			_ = boltfile.MarkDamaged(damage)
		} else if clean && f.cfg.DeferCheckSize > 0 {
			_ = boltfile.MarkClean(f.cfg.Path, f.cfg.DeferCheckSize)
		}
	})

	return nil
}

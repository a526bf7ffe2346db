package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	bolt "go.etcd.io/bbolt"

	"pier/internal/boltfile"
	"pier/test/kit/tier"
)

// closedFile is a cleanly closed state file, for tests of the integrity check that Open defers to the background.
type closedFile struct {
	*testing.T
	path string
}

// newClosedFile writes a state file with the given number of extra keys, and closes it cleanly.
func newClosedFile(t *testing.T, keys int) closedFile {
	f := closedFile{T: t, path: filepath.Join(t.TempDir(), "state.db")}

	s := f.open()
	f.must(s.db.Update(func(tx *bolt.Tx) error {
		table, err := tx.CreateBucket([]byte("filler"))
		f.must(err)

		for i := range keys {
			f.must(table.Put(fmt.Appendf(nil, "filler-%04d", i), make([]byte, 100)))
		}
		return nil
	}))
	f.must(s.Close())

	return f
}

func (f closedFile) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f closedFile) open() *Machine {
	s, err := Open(Config{Path: f.path, DeferCheckSize: 1})
	f.must(err)
	f.Cleanup(func() { _ = s.Close() })
	return s
}

func (f closedFile) read() []byte {
	data, err := os.ReadFile(f.path)
	f.must(err)
	return data
}

func (f closedFile) expectDamage(operation string, err error) {
	f.Helper()
	if _, damaged := errors.AsType[*boltfile.DamagedError](err); !damaged {
		f.Errorf("%s: got %v, want a report of damage", operation, err)
	}
}

func TestCheckIsDeferredOnlyAfterACleanStop(t *testing.T) {
	cases := map[string]struct {
		between  func(closedFile)
		deferred bool
	}{
		"nothing happens": {deferred: true, between: func(closedFile) {}},
		"a stop after the check": {deferred: true, between: func(f closedFile) {
			s := f.open()
			s.StartCheck()
			f.must(s.WaitChecked(f.Context()))
			f.must(s.Close())
		}},
		"a stop before the check": {between: func(f closedFile) { f.must(f.open().Close()) }},
		"a crash": {between: func(f closedFile) {
			s := f.open()
			f.must(s.check.finish())
			f.must(s.db.Close())
		}},
		"a program that ignores the marker": {between: func(f closedFile) {
			s, err := Open(Config{Path: f.path})
			f.must(err)
			f.must(s.Close())
		}},
		"a copy": {between: func(f closedFile) {
			f.must(os.WriteFile(f.path+".copy", f.read(), 0o600))
			f.must(os.Rename(f.path+".copy", f.path))
		}},
	}

	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newClosedFile(t, 1)
				c.between(f)

				if deferred := !f.open().Checked(); deferred != c.deferred {
					t.Errorf("reopening the state file: verification deferred = %t, want %t", deferred, c.deferred)
				}
			})
		})
	}
}

// Open must succeed on a cleanly closed file with a damaged key, because it defers the integrity check. The deferred
// check must then find the damage, even after a write has removed the key.
func TestDeferredCheckFindsDamage(t *testing.T) {
	tier.Full(t)

	for _, keys := range []int{100, 1000} {
		synctest.Test(t, func(t *testing.T) {
			f := newClosedFile(t, keys)

			// Damage a key, and mark the file as cleanly closed again, because real disk corruption wouldn't update the file's
			// change time.
			damaged := bytes.ReplaceAll(f.read(), []byte("filler-0003"), []byte("filler-9999"))
			f.must(os.WriteFile(f.path, damaged, 0o600))
			f.must(boltfile.MarkClean(f.path, 1))

			s := f.open()
			f.must(s.db.Update(func(tx *bolt.Tx) error { return tx.DeleteBucket([]byte("filler")) }))

			_, _, err := s.Snapshots().Open(ownSnapshot)
			f.expectDamage("send a snapshot", err)
			f.expectDamage("install a snapshot", s.Restore(nil))
			f.expectDamage("wait for the check", s.WaitChecked(t.Context()))

			if s.Checked() || !errors.Is(s.Commit(), ErrHalted) {
				t.Error("the damaged state passed its check or isn't halted, want Checked = false and ErrHalted from Commit")
			}
			f.must(s.Close())

			_, err = Open(s.cfg)
			f.expectDamage("start again", err)
		})
	}
}

func TestCompactionDoesNotHideNewDamage(t *testing.T) {
	f := newClosedFile(t, 100)
	s := f.open()
	f.must(s.check.finish())

	file, err := os.OpenFile(f.path, os.O_WRONLY, 0)
	f.must(err)

	offset := bytes.Index(f.read(), []byte("filler-0003"))
	_, err = file.WriteAt([]byte("filler-9999"), int64(offset))
	f.must(errors.Join(err, file.Close()))

	f.expectDamage("compact", s.CompactOnline(t.Context()))
	f.must(s.Close())

	_, err = Open(s.cfg)
	f.expectDamage("start again", err)
}

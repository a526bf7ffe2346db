package fsm

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"pier/internal/boltfile"
	"pier/test/kit/statefile"
)

// The checksum is stored and compared between versions, so its definition must never change.
func TestChecksumIsPinned(t *testing.T) {
	got := [2]uint64{
		hashRecord(tableTags, []byte("key"), []byte("value")),
		hashRecord(tableBodies, []byte("key"), []byte("value")),
	}

	if want := [2]uint64{0xcdeca6db21fd4310, 0xaf350618dbd3404a}; got != want {
		t.Errorf("the records have the hashes %#x, want %#x", got, want)
	}
}

// openFinalized returns a state with a checksum, an image, a large README, and a setting whose value is "intact".
func openFinalized(t *testing.T) *Machine {
	s := openAtLevel(t, filepath.Join(t.TempDir(), "state.db"), levelAccounting-1)
	configure(s)
	push(t, s, "app", []int{1}, "", "latest")

	must(t, s, Finalize{To: Level})
	must(t, s, DescribeRepository{Repo: "app", Readme: new(strings.Repeat("large", largeSize/4))})
	must(t, s, SetSetting{Key: "key", Value: "intact"})

	succeed(t, s.Verify(t.Context()))
	return s
}

func TestVerifyFindsDamage(t *testing.T) {
	cases := map[string]func(*testing.T, *Machine){
		"in a large value": func(t *testing.T, s *Machine) {
			statefile.Flip(t, s.cfg.Path, "large", "largelarge", 1)
		},
		"in the key of the checksum": func(t *testing.T, s *Machine) { statefile.Flip(t, s.cfg.Path, "meta", "checksum", 1) },
		"that lowers the level": func(t *testing.T, s *Machine) {
			statefile.Flip(t, s.cfg.Path, "meta", "format"+string(number(Level)), Level)
		},
		"that raises the level": func(t *testing.T, s *Machine) {
			statefile.Flip(t, s.cfg.Path, "meta", "format"+string(number(Level)), 0x80)
		},
		"that was overwritten": func(t *testing.T, s *Machine) {
			statefile.Flip(t, s.cfg.Path, "settings", "intact", 1)
			must(t, s, SetSetting{Key: "key", Value: "new"})
		},
		"before a repeated finalization": func(t *testing.T, s *Machine) {
			statefile.Flip(t, s.cfg.Path, "settings", "intact", 1)
			must(t, s, Finalize{To: Level})
		},
	}

	for name, damage := range cases {
		t.Run(name, func(t *testing.T) {
			s := openFinalized(t)
			damage(t, s)

			if err := s.Verify(t.Context()); !errors.Is(err, ErrChecksum) {
				t.Errorf("Verify of the damaged state = %v, want ErrChecksum", err)
			}
			if !errors.Is(s.Commit(), ErrHalted) || len(s.Checksums(0)) > 0 {
				t.Error("the damaged state isn't halted or still reports checksums, want ErrHalted from Commit and no checksums")
			}

			succeed(t, s.Close())
			if _, err := Open(s.cfg); !errors.Is(err, ErrChecksum) {
				t.Errorf("Open of the damaged state = %v, want ErrChecksum", err)
			}
		})
	}
}

func TestFinalizeHidesNoDamage(t *testing.T) {
	cases := map[string]struct{ table, text string }{
		"in a setting":               {"settings", "intact"},
		"in the key of the checksum": {"meta", "checksum"},
		"that lowers the level":      {"meta", "format" + string(number(levelAccounting))},
	}

	for name, damage := range cases {
		t.Run(name, func(t *testing.T) {
			s := openAtLevel(t, filepath.Join(t.TempDir(), "state.db"), levelAccounting)
			must(t, s, SetSetting{Key: "key", Value: "intact"})

			statefile.Flip(t, s.cfg.Path, damage.table, damage.text, 1)
			must(t, s, Finalize{To: Level})

			if err := s.Verify(t.Context()); !errors.Is(err, ErrChecksum) {
				t.Errorf("Verify after finalizing a damaged state = %v, want ErrChecksum", err)
			}
		})
	}
}

func TestDeferredCheckFindsADamagedRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openFinalized(t)
		succeed(t, s.Close())

		statefile.Flip(t, s.cfg.Path, "settings", "intact", 1)
		succeed(t, boltfile.MarkClean(s.cfg.Path, 1))

		s = closedFile{T: t, path: s.cfg.Path}.open()
		if err := s.WaitChecked(t.Context()); !errors.Is(err, ErrChecksum) {
			t.Errorf("WaitChecked with a damaged setting = %v, want ErrChecksum", err)
		}
	})
}

func TestIncompleteRepairLeavesNoFile(t *testing.T) {
	source, err := openFinalized(t).OpenSnapshot()
	succeed(t, err)

	snapshot, err := io.ReadAll(source)
	succeed(t, errors.Join(err, source.Close()))

	for _, size := range []int{0, 10, len(snapshot) - 1} {
		dir := t.TempDir()
		err := StageRepair(filepath.Join(dir, "state.db"), bytes.NewReader(snapshot[:size]))

		if files, _ := os.ReadDir(dir); err == nil || len(files) > 0 {
			t.Errorf("StageRepair with a snapshot truncated to %d bytes = %v and left %v, want an error and no files",
				size, err, files)
		}
	}
}

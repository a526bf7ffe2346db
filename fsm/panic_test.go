package fsm

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// openWithBug returns an intact state and three log entries, of which the middle one panics. The other two set the tags
// "before" and "after". The bug is that the table of invites doesn't exist.
func openWithBug(t *testing.T, cfg Config) (*Machine, []*raft.Log) {
	cfg.Path = filepath.Join(t.TempDir(), "s")
	s, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })

	must(t, s, Finalize{To: Level})
	push(t, s, "a", []int{0}, "")
	if err := s.db.Update(func(tx *bolt.Tx) error { return tx.DeleteBucket(tableInvites) }); err != nil {
		t.Fatal(err)
	}

	blobs := []digest.Digest{blobDigest(0)}
	commands := []Command{
		image("a", blobs, "", "before"),
		RedeemInvite{Hash: make([]byte, 32)},
		image("a", blobs, "", "after"),
	}

	var entries []*raft.Log
	for i, command := range commands {
		data, err := Encode(CommandID{}, command)
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, &raft.Log{Index: s.AppliedIndex() + uint64(i+1), Term: 1, Data: data})
	}

	return s, entries
}

// wantTagsOfA checks the tags of repository a, and that the state file is intact.
func wantTagsOfA(t *testing.T, s *Machine, want ...oci.Tag) {
	t.Helper()

	if got, _, err := s.Tags("a", "", 10); err != nil || !slices.Equal(got, want) {
		t.Errorf("tags = %v, %v; want %v", got, err, want)
	}
	if err := s.Verify(t.Context()); err != nil {
		t.Errorf("Verify = %v, want an intact file", err)
	}
}

func TestCommandThatPanicsHaltsTheState(t *testing.T) {
	var log strings.Builder
	s, entries := openWithBug(t, Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})

	results := s.ApplyBatch(entries)
	if results[0] == any(ErrHalted) || results[1] != any(ErrHalted) || results[2] != any(ErrHalted) {
		t.Errorf("results = %v, want ErrHalted from the second entry on", results)
	}
	if s.Halted() == nil {
		t.Error("Halted = nil, want an error")
	}

	// The push before the panic has been acknowledged, so its tag must exist although it shared the failed transaction.
	wantTagsOfA(t, s, "before")

	for _, want := range []string{fmt.Sprint("index=", entries[1].Index), "command=fsm.RedeemInvite", "invites.go:"} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("the log lacks %q: %s", want, &log)
		}
	}
}

func TestRecoveryLeavesOutOnlyTheCommandThatPanics(t *testing.T) {
	var leftOut []error
	s, entries := openWithBug(t, Config{LeaveOut: func(err error) { leftOut = append(leftOut, err) }})

	s.ApplyBatch(entries)
	if err := s.Commit(); err != nil || len(leftOut) != 1 {
		t.Errorf("Commit = %v after leaving out %v, want success and one entry", err, leftOut)
	}

	wantTagsOfA(t, s, "after", "before")
}

func TestPanickingQueryFailsWithoutHaltingTheState(t *testing.T) {
	var log strings.Builder
	panics := 0
	s, entries := openWithBug(t, Config{
		Logger:        slog.New(slog.NewTextHandler(&log, nil)),
		QueryPanicked: func() { panics++ },
	})

	if _, err := s.Invites(); err == nil || strings.Contains(err.Error(), "damaged") || panics != 1 {
		t.Errorf("Invites = %v with %d reported panics, want one panic and an error that doesn't mention damage", err, panics)
	}
	if !strings.Contains(log.String(), "Invites") {
		t.Errorf("log after the panic = %s, want a stack trace that includes Invites", &log)
	}

	s.Apply(entries[0])
	wantTagsOfA(t, s, "before")
}

// If the state file is emptied or zeroed, every query and Close must return ErrUnreadable. They could otherwise block
// forever, because bbolt keeps a lock when it finds no meta page.
func TestUnreadableFileIsFatal(t *testing.T) {
	for name, content := range map[string][]byte{"empty": nil, "zeroed": make([]byte, 1<<20)} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "s")
			s, fatal := openExpectingHalt(t, path)
			if err := os.WriteFile(path, content, 0o600); err != nil {
				t.Fatal(err)
			}

			read := func() error { return s.view(func(*bolt.Tx) error { return nil }) }
			for _, use := range []func() error{read, read, s.Close} {
				if err := use(); !errors.Is(err, ErrUnreadable) || !errors.Is(*fatal, ErrUnreadable) {
					t.Errorf("reading or closing the destroyed file = %v, fatal error = %v; want ErrUnreadable for both", err, *fatal)
				}
			}
		})
	}
}

// An entry that makes the commit fail halts the state, but is skipped in recovery mode. To cause the failure, the test
// puts a nested table at the key of the sender's record, which is written at the end of the transaction.
func TestFailingCommitHaltsTheStateUnlessRecoverySkipsItsEntry(t *testing.T) {
	for _, recovering := range []bool{false, true} {
		var cfg Config
		leftOut := 0
		if recovering {
			cfg.LeaveOut = func(error) { leftOut++ }
		}

		s, entries := openWithBug(t, cfg)
		err := s.db.Update(func(tx *bolt.Tx) error {
			_, err := tx.Bucket(tableSenders).CreateBucket([]byte("node"))
			return err
		})
		if err != nil {
			t.Fatal(err)
		}

		entries[1].Data, err = Encode(CommandID{Node: "node", Epoch: 1, Seq: 1}, SetSetting{Key: "k", Value: "v"})
		if err != nil {
			t.Fatal(err)
		}

		s.ApplyBatch(entries)
		err = s.Commit()
		if halted := s.Halted() != nil; halted == recovering || (leftOut == 1) != recovering {
			t.Errorf("recovering=%t: Commit = %v with %d entries skipped, want 1 skipped if recovering, and a halt otherwise",
				recovering, err, leftOut)
		}
	}
}

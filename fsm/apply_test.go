package fsm

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/oci"
)

// entries returns the log entries of commands, beginning behind the one of configure.
func entries(t *testing.T, commands ...Command) (log []*raft.Log) {
	t.Helper()
	for i, c := range commands {
		data, err := Encode(CommandID{Node: "n", Epoch: 1, Seq: uint64(i) + 1}, c)
		if err != nil {
			t.Fatal(err)
		}
		log = append(log, &raft.Log{
			Index: uint64(i) + 2, Term: 1, Type: raft.LogCommand, Data: data, AppendedAt: time.Unix(1, 0),
		})
	}
	return log
}

// Pushes have their answers before they can be read. A crash in between loses nothing, since the log has them.
func TestAnswersBeforeTheCommit(t *testing.T) {
	dir := t.TempDir()
	s := open(t, filepath.Join(dir, "s"))
	configure(s)
	s.commitQueued.Store(true) // so the timer commits nothing
	one, two := image("a", []digest.Digest{blobDigest(0)}, "", "1"), image("a", []digest.Digest{blobDigest(0)}, "", "2")
	log := entries(t, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1}, one, two)
	s.ApplyBatch(log[:1])
	for i := range log[1:] {
		answer, _ := s.ApplyBatch(log[i+1 : i+2])[0].([]byte)
		if got, err := DecodeResult(answer); got != (PutManifestResult{Digest: one.Digest}) || err != nil {
			t.Fatalf("the answer is %v, %v", got, err)
		}
	}
	if c, err := s.Counts(); c.Tags != 0 || err != nil || s.AppliedIndex() != 1 {
		t.Errorf("%d tags can be read before the commit, up to entry %d: %v", c.Tags, s.AppliedIndex(), err)
	}
	file, err := os.ReadFile(filepath.Join(dir, "s"))
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "crashed"), file, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	crashed := open(t, filepath.Join(dir, "crashed"))
	crashed.ApplyBatch(log)

	s.commitQueued.Store(false)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := s.WaitApplied(ctx, 4); err != nil {
		t.Fatal(err)
	}
	if c, err := s.Counts(); c.Tags != 2 || err != nil {
		t.Errorf("%d tags can be read after the commit: %v", c.Tags, err)
	}
	compare(t, "applied after a crash", content(t, s), content(t, crashed))
}

// What isn't a push must work on every node at once. Raft shortens its log after a snapshot. And a node that lags far
// behind isn't healthy.
func TestCommitsWithoutAReader(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	configure(s)
	s.commitQueued.Store(true)

	manifest := image("a", []digest.Digest{blobDigest(0)}, "", "1")
	commands := []Command{
		LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1}, manifest, manifest, SetSetting{Key: "k", Value: "v"},
	}
	for range maxEntries {
		commands = append(commands, manifest)
	}
	log := entries(t, commands...)

	for _, step := range []struct {
		what  string
		upTo  int // in log
		wants uint64
	}{
		{"a layer", 1, 1}, {"a manifest", 2, 1}, {"a snapshot", 2, 3}, {"another manifest", 3, 3}, {"a setting", 4, 5},
		{"many manifests", maxEntries - 2, 5}, {"too many manifests", maxEntries + 4, maxEntries},
	} {
		if step.what == "a snapshot" {
			_, err := s.Snapshot()
			if err != nil {
				t.Error(err)
			}
		} else {
			s.ApplyBatch(log[:step.upTo]) // it skips what it has
		}

		if at := s.AppliedIndex(); at != step.wants {
			t.Errorf("after %s, entry %d is the last that can be read, not %d", step.what, at, step.wants)
		}
	}
}

// One deletion can change thousands of records. A transaction with hundreds of deletions would take gigabytes of
// memory.
func TestHeavyEntriesAreCommittedSooner(t *testing.T) {
	t.Parallel()

	s := open(t, filepath.Join(t.TempDir(), "s"))
	var deletions []Command
	for i := range 20 {
		body := []byte("{")
		for j := range 1000 * (i % 2) {
			body = fmt.Appendf(body, `"%d":%q,`, j, digest.FromString(fmt.Sprint(i, j)))
		}
		body = fmt.Appendf(body, `"":%d}`, i)
		if i%2 == 0 {
			body = fmt.Appendf(nil, `{"%d":%q}`, i, strings.Repeat("x", oci.MaxManifest-20))
		}
		put := PutManifest{Repo: "a", Digest: digest.FromBytes(body), MediaType: "x/y", Body: body}
		must(t, s, put)
		deletions = append(deletions, DeleteManifest{Repo: "a", Digest: put.Digest})
	}

	transactions := func() (id int) {
		_ = s.db.View(func(tx *bolt.Tx) error {
			id = tx.ID()
			return nil
		})
		return id
	}

	before := transactions()
	log := entries(t, deletions...)
	for i := range log {
		log[i].Index += s.AppliedIndex()
	}

	s.ApplyBatch(log)
	if n := transactions() - before; n < 3 { // the large ones alone need one, and so do those with many references
		t.Errorf("20 deletions took %d transactions", n)
	}
	if c, err := s.Counts(); err != nil || c.Manifests != 0 {
		t.Errorf("%+v, %v", c, err)
	}
}

// After a failed commit its changes are lost until a restart, so nothing may be applied or stored without them.
func TestNothingIsAppliedAfterAFailedCommit(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	s, err := Open(Config{Path: path, MakeRoom: func(bool) bool { return false }})
	if err != nil {
		t.Fatal(err)
	}
	configure(s)
	s.commitQueued.Store(true)

	var puts []Command
	for i := range maxEntries + 1 {
		body := fmt.Appendf(nil, `{"n":%d}`, i)
		puts = append(puts, PutManifest{Repo: "a", Digest: digest.FromBytes(body), MediaType: "x/y", Body: body})
	}

	s.db.MaxSize = 1 // the file can't grow
	s.ApplyBatch(entries(t, puts...))
	s.db.MaxSize = 0
	_ = s.Close()

	s = open(t, path)
	if c, err := s.Counts(); err != nil || s.AppliedIndex() != 1 {
		t.Errorf("the state is at entry %d with %d manifests, %v", s.AppliedIndex(), c.Manifests, err)
	}
}

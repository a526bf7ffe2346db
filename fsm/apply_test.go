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
	"pier/test/kit/tier"
)

// entries encodes commands as log entries. They start at index 2, after the entry that configure stores.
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

// A push gets its result before its transaction is committed. A crash in between loses nothing, because the entry is
// still in the Raft log.
func TestPushGetsItsResultBeforeTheCommit(t *testing.T) {
	dir := t.TempDir()
	s := open(t, filepath.Join(dir, "s"))
	configure(s)
	s.commitQueued.Store(true) // This keeps the timer from committing.
	one, two := image("a", []digest.Digest{blobDigest(0)}, "", "1"), image("a", []digest.Digest{blobDigest(0)}, "", "2")
	log := entries(t, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1}, one, two)
	s.ApplyBatch(log[:1])
	for i := range log[1:] {
		answer, _ := s.ApplyBatch(log[i+1 : i+2])[0].([]byte)
		if got, err := DecodeResult(answer); got != (PutManifestResult{Digest: one.Digest}) || err != nil {
			t.Fatalf("result of the push = %v, %v; want the manifest's digest", got, err)
		}
	}
	if c, err := s.Counts(); c.Tags != 0 || err != nil || s.AppliedIndex() != 1 {
		t.Errorf("before the commit: %d tags at entry %d, error %v; want 0 tags at entry 1", c.Tags, s.AppliedIndex(), err)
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
		t.Errorf("tags after the commit = %d, %v; want 2", c.Tags, err)
	}
	compare(t, "applied after a crash", content(t, s), content(t, crashed))
}

// The state commits without waiting for a reader in three cases: after a command other than a push, which must take
// effect at once; for a snapshot, because Raft then truncates its log; and when too many entries are pending.
func TestSnapshotsSettingsAndLongBatchesForceACommit(t *testing.T) {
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
		upTo  int // the number of log entries to apply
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
			s.ApplyBatch(log[:step.upTo]) // Entries that were already applied are skipped.
		}

		if at := s.AppliedIndex(); at != step.wants {
			t.Errorf("committed index after %s = %d, want %d", step.what, at, step.wants)
		}
	}
}

// A batch of expensive deletions must be split into several transactions. One deletion can change thousands of records,
// so hundreds of them in one transaction would take gigabytes of memory.
func TestHeavyEntriesAreCommittedSooner(t *testing.T) {
	tier.Full(t)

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
	if n := transactions() - before; n < 3 { // The large manifests fill one transaction, and the references another.
		t.Errorf("20 deletions took %d transactions, want at least 3", n)
	}
	if c, err := s.Counts(); err != nil || c.Manifests != 0 {
		t.Errorf("counts after the deletions = %+v, %v; want no manifests", c, err)
	}
}

// After a commit fails, no later log entry may be applied or stored, because the failed transaction's changes are
// missing until a restart replays them.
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
		t.Errorf("the state is at entry %d with %d manifests, %v; want entry 1", s.AppliedIndex(), c.Manifests, err)
	}
}

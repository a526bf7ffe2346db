package fsm

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"

	"pier/internal/disk"
	"pier/internal/oci"
)

// duringCompaction calls fn once, in the middle of the next compaction's read transaction.
func duringCompaction(s *Machine, fn func()) {
	calls := 0
	s.cfg.DiskStats = func(string) (disk.Stats, error) {
		calls++
		if calls == 2 {
			fn()
		}
		return disk.Stats{Free: 1 << 40}, nil
	}
}

// succeed ends the test if err isn't nil.
func succeed(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestCompactionKeepsConcurrentChanges(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	twin := open(t, filepath.Join(t.TempDir(), "state.db"))
	for _, state := range []*Machine{s, twin} {
		configure(state)
		push(t, state, "app", make([]int, 100), "", "large")
	}

	write := func(state *Machine) {
		push(t, state, "app", []int{1, 2}, "", "committed")

		// This entry stays in the open transaction.
		data, err := Encode(CommandID{}, LinkBlob{Repo: "app", Digest: blobDigest(3), Size: 1})
		succeed(t, err)
		state.ApplyBatch([]*raft.Log{{Index: state.AppliedIndex() + 1, Term: 1, Data: data}})
	}
	write(twin)
	duringCompaction(s, func() { write(s) })

	succeed(t, os.Chmod(s.cfg.Path, 0o640))
	succeed(t, s.CompactOnline(t.Context()))
	compare(t, "after the compaction", content(t, twin), content(t, s))

	info, err := os.Stat(s.cfg.Path)
	succeed(t, err)
	if info.Mode() != 0o640 {
		t.Errorf("mode of the compacted file = %v, want 0640", info.Mode())
	}

	_, snapshot := snapshotOf(t, s)
	succeed(t, install(twin, snapshot))
	succeed(t, s.Close())
	succeed(t, os.WriteFile(s.cfg.Path+compactingSuffix, nil, 0o600))

	compare(t, "after a restart", content(t, twin), content(t, open(t, s.cfg.Path)))
	if _, err := os.Stat(s.cfg.Path + compactingSuffix); err == nil {
		t.Error("the compaction's temporary file still exists after a restart, want it removed")
	}
}

func TestAbandonedCompactionChangesNothing(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	configure(s)
	manifest := push(t, s, "app", []int{1, 2}, "", "v1")
	body, err := s.ManifestBody("app", manifest)
	succeed(t, err)
	_, snapshot := snapshotOf(t, s)
	want := content(t, s)

	// interruptWith runs call in the background, and returns once call has canceled the running compaction.
	results := make(chan error, 2)
	interruptWith := func(call func() error) {
		abandoned := make(chan struct{})
		cancel := s.compaction.cancel
		s.compaction.cancel = func(reason error) {
			cancel(reason)
			close(abandoned)
		}

		go func() { results <- call() }()
		<-abandoned
	}
	expect := func(reason error, fault func()) {
		t.Helper()
		duringCompaction(s, fault)
		if err := s.CompactOnline(t.Context()); !errors.Is(err, reason) {
			t.Errorf("CompactOnline = %v, want %v", err, reason)
		}
		if _, err := os.Stat(s.cfg.Path + compactingSuffix); err == nil {
			t.Error("the abandoned compaction left its temporary file behind")
		}
	}

	fullDisk := func(string) (disk.Stats, error) { return disk.Stats{}, nil }
	expect(errNoSpaceForCopy, func() { s.cfg.DiskStats = fullDisk })
	expect(context.Canceled, func() { s.compaction.cancel(nil) })
	expect(errCopyTooSlow, func() { s.compaction.record(&uncommitted{size: maxBacklogBytes + 1}) })
	expect(errCopyOutdated, func() { succeed(t, s.RepairManifest(manifest, body)) })

	expect(errCopyOutdated, func() { interruptWith(func() error { return install(s, snapshot) }) })
	succeed(t, <-results)
	expect(ErrHalted, func() { interruptWith(s.Close) })
	succeed(t, <-results)

	compare(t, "after the failures", want, content(t, open(t, s.cfg.Path)))
}

func TestCompactorRunsOnceAfterDeletions(t *testing.T) {
	for _, restart := range []bool{false, true} {
		s := open(t, filepath.Join(t.TempDir(), "state.db"))
		compactor := NewCompactor(s.State, slog.New(slog.DiscardHandler), nil)
		compactor.minSize = 0

		const keys, valueSize = 4000, 200
		edit := func(from, to int, change func(w *writer, key []byte)) {
			succeed(t, s.db.Update(func(tx *bolt.Tx) error {
				w := &writer{tx: tx}
				for i := from; i < to; i++ {
					change(w, []byte(blobDigest(i)))
				}
				return w.storeChecksum()
			}))
			must(t, s, LinkBlob{Repo: oci.Repo(fmt.Sprint("app", to)), Digest: blobDigest(0), Size: 1})
		}
		expect := func(want uint64) {
			t.Helper()
			for range 4 {
				succeed(t, compactor.compactIfDue(t.Context()))
			}
			if got := s.CompactionStats().Count; got != want {
				t.Fatalf("restart %t: %d compactions, want %d", restart, got, want)
			}
		}

		for i := 0; i < keys; i += keys / 2 {
			edit(i, i+keys/2, func(w *writer, key []byte) { w.put(tableBodies, key, make([]byte, valueSize)) })
			expect(0)
		}

		edit(0, keys*3/4, func(w *writer, key []byte) { w.del(tableBodies, key) })
		if restart {
			succeed(t, s.Close())
			s = open(t, s.cfg.Path)
			succeed(t, s.WaitChecked(t.Context()))
			compactor = &Compactor{state: s.State, logger: compactor.logger}
		}
		expect(1)

		if remaining := int64(keys / 4 * (valueSize + len(blobDigest(0)))); s.Size() > 2*remaining {
			t.Errorf("the file has %d bytes for %d bytes of content, want at most twice as many", s.Size(), remaining)
		}
	}
}

func TestCompactionTakesNoSpaceFromPushes(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	configure(s)

	// Simulate a disk that has exactly one byte available, not counting the compaction's temporary file.
	const reserve = 1 << 30
	space := disk.NewSpace("", disk.Reserve{Bytes: reserve}, nil)
	space.Borrowed = s.CompactionSpace
	space.Stat = func(string) (disk.Stats, error) {
		stats := disk.Stats{Free: reserve + 1}
		if info, err := os.Stat(s.cfg.Path + compactingSuffix); err == nil {
			stats.Free -= info.Size()
		}
		return stats, nil
	}

	expectOneByte := func() {
		if one, two := space.Check(1), space.Check(2); one != nil || two == nil {
			t.Errorf("space check for one byte = %v, for two bytes = %v; want only the second to fail", one, two)
		}
	}

	duringCompaction(s, expectOneByte)
	succeed(t, s.CompactOnline(t.Context()))
	expectOneByte()
}

package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/internal/boltfile"
)

// zeroPages overwrites a state file except its first two pages, which point to the others.
func zeroPages(t *testing.T, path string) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	info, err := f.Stat()
	if err == nil {
		start := int64(2 * os.Getpagesize())
		_, err = f.WriteAt(make([]byte, info.Size()-start), start)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
}

// fillManyPages fills a state with many pages.
func fillManyPages(t *testing.T, s *Machine) {
	t.Helper()
	configure(s)
	for i := range 50 {
		must(t, s, SetSetting{Key: fmt.Sprint("k", i), Value: string(make([]byte, 20_000))})
	}
}

func TestDamagedFileIsRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	s := open(t, path)
	fillManyPages(t, s)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	zeroPages(t, path)
	var damaged *boltfile.DamagedError
	if _, err := Open(Config{Path: path}); !errors.As(err, &damaged) || damaged.Path != path {
		t.Errorf("Open with damaged pages = %v, want a DamagedError that names the file", err)
	}
}

func TestDamageAfterOpeningFailsReadsAndWrites(t *testing.T) {
	for name, use := range map[string]func(s *Machine) error{
		"read": func(s *Machine) error { _, err := s.Setting("k7"); return err },
		"apply": func(s *Machine) error {
			err, _ := s.Apply(&raft.Log{Index: s.AppliedIndex() + 1, Term: 1, Type: raft.LogConfiguration}).(error)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "s")
			s, _ := openExpectingHalt(t, path)
			fillManyPages(t, s)

			zeroPages(t, path)
			if err := use(s); err == nil {
				t.Error("the operation succeeded although the file's pages were zeroed, want an error")
			}
			if err := s.Verify(t.Context()); s.Damage() == nil {
				t.Errorf("Verify = %v, want it to mark the state as damaged", err)
			}
		})
	}
}

// damageBody changes the first byte of a manifest.
func damageBody(t *testing.T, s *Machine, d digest.Digest, trash bool) {
	t.Helper()
	err := s.db.Update(func(tx *bolt.Tx) error {
		r := findRepo(tx, "a")
		if trash {
			r = r.trash()
		}
		k := r.key(string(hashOf(d)))
		return putLarge(tx, tableBodies, k, append([]byte("x"), valueOf(tx, tableBodies, k)[1:]...))
	})
	if err != nil {
		t.Fatal(err)
	}
}

// A node must stop if it has to restore a manifest whose local copy is damaged, and the command doesn't carry the
// manifest's body. Its state would otherwise differ from that of the other nodes.
func TestRestoringADamagedManifestIsFatal(t *testing.T) {
	s, fatal := openExpectingHalt(t, filepath.Join(t.TempDir(), "s"))
	d := push(t, s, "a", []int{0}, "")
	must(t, s, DeleteManifest{Repo: "a", Digest: d})
	damageBody(t, s, d, true)
	data, err := Encode(CommandID{}, RestoreManifest{Repo: "a", Digest: d})
	if err != nil {
		t.Fatal(err)
	}
	s.Apply(&raft.Log{Index: s.AppliedIndex() + 1, Term: 1, Type: raft.LogCommand, Data: data})
	var damaged *DamagedManifestError
	if !errors.As(*fatal, &damaged) || damaged.Digest != d {
		t.Errorf("fatal error = %v, want a DamagedManifestError for the restored manifest", *fatal)
	}
}

// pushUnreadableManifest pushes a manifest that the disk can't read to its end.
func pushUnreadableManifest(t *testing.T, s *Machine, path string) PutManifest {
	t.Helper()
	m := attachment(1, 100<<10)
	must(t, s, m)
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	at := bytes.Index(data, m.Body) - len(largeKey) - 4 // The body's size precedes the key. Make it exceed the file.
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteAt(binary.NativeEndian.AppendUint32(nil, uint32(len(data)+1<<20)), int64(at))
	}
	if err = errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	return m
}

// An image can be deleted though the disk can't read its manifest.
func TestUnreadableManifestCanBeDeleted(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	s, fatal := openExpectingHalt(t, path)
	m := pushUnreadableManifest(t, s, path)
	must(t, s, DeleteManifest{Repo: m.Repo, Digest: m.Digest})
	if _, err := s.StatManifest(m.Repo, m.Digest); !errors.Is(err, ErrManifestUnknown) || *fatal != nil {
		t.Errorf("StatManifest after the deletion = %v, fatal error = %v; want ErrManifestUnknown and no fatal error",
			err, *fatal)
	}
}

// DamagedManifests must report a manifest that can't be read completely, and RepairManifest must be able to replace it.
func TestUnreadableManifestIsReplaced(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	s, fatal := openExpectingHalt(t, path)
	m := pushUnreadableManifest(t, s, path)
	found := 0
	err := s.DamagedManifests(t.Context(), true, func(damaged *DamagedManifestError) error {
		found++
		return s.RepairManifest(damaged.Digest, m.Body)
	})
	if _, failed := s.Manifest(m.Repo, m.Digest); found != 1 || errors.Join(err, failed, *fatal) != nil {
		t.Errorf("found %d damaged manifests (check: %v, read: %v, fatal: %v), want 1 and no errors",
			found, err, failed, *fatal)
	}
	checkConsistent(t, s)
}

// If DamagedManifests runs into damaged pages, it must return an error without stopping the node.
func TestCheckOfManifestsIsNotFatal(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	s, fatal := openExpectingHalt(t, path)
	must(t, s, attachment(1, 1))
	zeroPages(t, path)
	err := s.DamagedManifests(t.Context(), true, func(*DamagedManifestError) error { return nil })
	if err == nil || *fatal != nil {
		t.Errorf("DamagedManifests = %v, fatal error = %v; want an error that isn't fatal", err, *fatal)
	}
}

// The node must stop if it receives an entry with an already applied index but a higher term. Raft terms never decrease
// along a log, so such an entry would overwrite an applied one.
func TestOverwritingAnAppliedEntryIsFatal(t *testing.T) {
	s, fatal := openExpectingHalt(t, filepath.Join(t.TempDir(), "s"))
	for i := range uint64(5) {
		s.Apply(&raft.Log{Index: i + 1, Term: 2, Type: raft.LogConfiguration})
	}
	s.Apply(&raft.Log{Index: 3, Term: 2, Type: raft.LogConfiguration}) // Raft replays its log after a start
	if *fatal != nil {
		t.Fatalf("replaying an applied entry stopped the state: %v", *fatal)
	}
	if _, ok := s.Apply(&raft.Log{Index: 4, Term: 3, Type: raft.LogConfiguration}).(error); !ok ||
		!errors.Is(*fatal, ErrOverwritten) {
		t.Errorf("replacing an applied entry: fatal error = %v, want a refusal and ErrOverwritten", *fatal)
	}
}

// Installing a snapshot that is older than the node's state must stop the node, because it means that the leader has
// lost committed entries.
func TestOlderSnapshotIsFatal(t *testing.T) {
	dir := t.TempDir()
	old := open(t, filepath.Join(dir, "old"))
	configure(old)
	_, data := snapshotOf(t, old)
	s, fatal := openExpectingHalt(t, filepath.Join(dir, "s"))
	for i := range old.AppliedIndex() + 1 {
		s.Apply(&raft.Log{Index: i + 1, Term: 1, Type: raft.LogConfiguration})
	}
	if err := install(s, data); !errors.Is(err, ErrOverwritten) || !errors.Is(*fatal, ErrOverwritten) {
		t.Errorf("installing an older snapshot = %v, fatal error = %v; want ErrOverwritten for both", err, *fatal)
	}
}

// Check must report a damaged key in the index of references, because garbage collection could otherwise remove a layer
// that an image still needs.
func TestCheckFindsALostReference(t *testing.T) {
	s, _ := openExpectingHalt(t, filepath.Join(t.TempDir(), "s"))
	push(t, s, "a", []int{0}, "", "1")
	err := s.db.Update(func(tx *bolt.Tx) error {
		k, _ := tx.Bucket(tableNeeds).Cursor().First()
		damaged := bytes.Clone(k)
		damaged[len(damaged)-1]++

		// Change the key through a writer, so that the state's checksum stays valid, as it would after a bug.
		w := &writer{tx: tx}
		w.del(tableNeeds, k)
		w.put(tableNeeds, damaged, nil)
		return w.storeChecksum()
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Check(); !strings.Contains(fmt.Sprint(err), "the index of references lacks") {
		t.Errorf("Check = %v, want it to report the missing reference", err)
	}
}

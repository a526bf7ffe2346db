package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"uuid"

	"github.com/hashicorp/raft"
	"github.com/opencontainers/go-digest"
	bolt "go.etcd.io/bbolt"

	"pier/test/kit/stranger"
)

func TestInstalledSnapshotReplacesTheState(t *testing.T) {
	dir := t.TempDir()
	leader, follower := open(t, filepath.Join(dir, "l")), open(t, filepath.Join(dir, "f"))
	configure(leader)
	must(t, leader, SetSetting{Key: "k", Value: "v"})
	meta, data := snapshotOf(t, leader)
	if int64(len(data)) != meta.Size {
		t.Errorf("the snapshot has %d bytes, want %d as in its metadata", len(data), meta.Size)
	}

	before := follower.Installs()
	if err := install(follower, data); err != nil {
		t.Fatal(err)
	}
	if v, _ := follower.Setting("k"); v != "v" || follower.Installs() != before+1 ||
		follower.AppliedIndex() != meta.Index {
		t.Errorf("setting = %q at index %d, want v at index %d after exactly one install",
			v, follower.AppliedIndex(), meta.Index)
	}
	if info, err := os.Stat(filepath.Join(dir, "f")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode of the installed file = %v, %v; want 0600, because it contains password hashes", info.Mode(), err)
	}
}

func TestReopenKeepsEverything(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	s := open(t, path)
	configure(s)
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 5, Origin: "n1"})
	want := content(t, s)
	index := s.AppliedIndex()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	again := open(t, path)
	compare(t, "reopened", want, content(t, again))
	if again.AppliedIndex() != index {
		t.Errorf("applied index after reopening = %d, want %d", again.AppliedIndex(), index)
	}
	blobs, _, err := again.Blobs("", 10)
	if err != nil || len(blobs) != 1 || blobs[0].Size != 5 || blobs[0].Since != index {
		t.Errorf("blobs after reopening = %v, %v; want one of 5 bytes from entry %d", blobs, err, index)
	}
}

// files lists the folder of the state file.
func files(t *testing.T, dir string) []string {
	t.Helper()
	all, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// snapshotOf returns a snapshot's description and bytes.
func snapshotOf(t *testing.T, s *Machine) (*raft.SnapshotMeta, []byte) {
	t.Helper()
	meta, src, err := s.Snapshots().Open(ownSnapshot)
	if err != nil {
		t.Fatal(err)
	}
	all, err := io.ReadAll(src)
	if err := errors.Join(err, src.Close()); err != nil {
		t.Fatal(err)
	}
	return meta, all
}

// receive writes a snapshot as Raft does when it arrives from a leader.
func receive(s *Machine, data []byte) (id string, err error) {
	sink, err := s.Snapshots().Create(1, 1, 1, raft.Configuration{}, 1, nil)
	if err != nil {
		return "", err
	}
	for part := range slices.Chunk(data, 20) {
		if _, err := sink.Write(part); err != nil {
			return "", errors.Join(err, sink.Cancel())
		}
	}
	return sink.ID(), sink.Close()
}

// install receives a snapshot and restores it.
func install(s *Machine, data []byte) error {
	id, err := receive(s, data)
	if err != nil {
		return err
	}
	_, src, err := s.Snapshots().Open(id)
	if err != nil {
		return err
	}
	return errors.Join(s.Restore(src), src.Close())
}

// Installing a snapshot must rename the received file instead of copying it, because a nearly full disk has space for
// only one extra copy of the state.
func TestSnapshotInstallReusesTheReceivedFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	leader, s := open(t, filepath.Join(t.TempDir(), "l")), open(t, path)
	configure(leader)
	_, data := snapshotOf(t, leader)
	id, err := receive(s, data)
	if err != nil {
		t.Fatal(err)
	}

	_, src, err := s.Snapshots().Open(id)
	if err != nil {
		t.Fatal(err)
	}
	received, err := src.(*os.File).Stat()
	if err := errors.Join(err, s.Restore(src), src.Close()); err != nil {
		t.Fatal(err)
	}

	if now, err := os.Stat(path); err != nil || !os.SameFile(received, now) {
		t.Errorf("the state file isn't the received snapshot file (Stat: %v), want the same file rather than a copy", err)
	}
}

// A failed snapshot installation must remove its temporary files, and leave the old state unchanged.
func TestFailedInstallsLeaveNothing(t *testing.T) {
	dir := t.TempDir()
	leader, follower := open(t, filepath.Join(t.TempDir(), "l")), open(t, filepath.Join(dir, "f"))
	configure(leader)
	must(t, leader, SetSetting{Key: "k", Value: "v"})
	must(t, follower, SetSetting{Key: "k", Value: "old"})
	_, data := snapshotOf(t, leader)

	damaged := bytes.Clone(data)
	damaged[len(damaged)/2] ^= 1
	for range 3 {
		if err := install(follower, damaged); err == nil {
			t.Fatal("installing a damaged snapshot succeeded, want an error")
		}
		if all := files(t, dir); len(all) != 1 {
			t.Fatalf("files after a failed install = %v, want only the state file", all)
		}
	}
	if v, err := follower.Setting("k"); err != nil || v != "old" {
		t.Errorf("setting after the failed installs = %q, %v; want old", v, err)
	}

	if err := install(follower, data); err != nil {
		t.Fatal(err)
	}
	if all := files(t, dir); len(all) != 1 {
		t.Errorf("files after an install = %v, want only the state file", all)
	}
}

// A snapshot must work on a full disk: without it Raft can't shorten its log.
func TestOwnSnapshotWritesNothing(t *testing.T) {
	dir := t.TempDir()
	s := open(t, filepath.Join(dir, "s"))
	configure(s)
	sink, err := s.Snapshots().Create(1, 1, 1, raft.Configuration{}, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if all := files(t, dir); len(all) != 1 {
		t.Errorf("files during a local snapshot = %v, want only the state file", all)
	}
	snap, err := s.Snapshot()
	if err := errors.Join(err, snap.Persist(sink), sink.Close()); err != nil {
		t.Error(err)
	}
}

func TestRunningQueryKeepsTheOldStateDuringAnInstall(t *testing.T) {
	leader, follower := open(t, filepath.Join(t.TempDir(), "l")), open(t, filepath.Join(t.TempDir(), "f"))
	configure(leader)
	must(t, leader, SetSetting{Key: "k", Value: "new"})
	must(t, follower, SetSetting{Key: "k", Value: "old"})
	_, data := snapshotOf(t, leader)

	installed := make(chan error, 1)
	err := follower.view(func(tx *bolt.Tx) error {
		next := follower.Changed()
		go func() { installed <- install(follower, data) }()
		<-next
		if v, err := follower.Setting("k"); err != nil || v != "new" {
			t.Errorf("setting after the install = %q, %v; want new", v, err)
		}
		if v := tx.Bucket(tableSettings).Get([]byte("k")); string(v) != "old" {
			t.Errorf("the running query sees %q, want old", v)
		}
		return nil
	})
	if err := errors.Join(err, <-installed); err != nil {
		t.Error(err)
	}
}

// Log entries must be applied while a long read transaction is open, such as the one that copies the state for a
// follower.
func TestLongReadDoesNotBlockApply(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "s"))
	must(t, s, LinkBlob{Repo: "a", Digest: blobDigest(0), Size: 1})
	err := s.view(func(*bolt.Tx) error {
		for i := range 8 {
			body := fmt.Appendf(nil, `{"n":%d,"x":%q}`, i, bytes.Repeat([]byte("x"), 100<<10))
			must(t, s, PutManifest{Repo: "a", Digest: digest.FromBytes(body), MediaType: "x/y", Body: body})
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

func TestCrashLeftoversAreRemoved(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "s")
	s, err := Open(Config{Path: path})
	if err != nil {
		t.Fatal(err)
	}

	configure(s)
	must(t, s, SetSetting{Key: "k", Value: "v"})
	_, data := snapshotOf(t, s)
	if _, err := receive(s, data); err != nil {
		t.Fatal(err)
	}

	// Create the files that a crash during a snapshot transfer leaves behind.
	left, err := os.ReadFile(path)
	if err := errors.Join(err, s.Close(), os.WriteFile(path, left, 0o600),
		os.WriteFile(path+nextSuffix, data[:100], 0o600),
		os.WriteFile(path+sentSuffix+uuid.New().String(), data, 0o600)); err != nil {
		t.Fatal(err)
	}

	again := open(t, path)
	if v, err := again.Setting("k"); err != nil || v != "v" {
		t.Errorf("setting after the crash = %q, %v; want v", v, err)
	}
	if all := files(t, dir); len(all) != 1 {
		t.Errorf("files after reopening = %v, want only the state file", all)
	}
}

func TestSnapshotsKeepOtherFiles(t *testing.T) {
	leader := open(t, filepath.Join(t.TempDir(), "s"))
	configure(leader)
	_, data := snapshotOf(t, leader)
	for _, link := range stranger.Links() {
		dir := filepath.Join(t.TempDir(), "x[1") // The name must not be treated as a glob pattern.
		stranger.Files(t, dir, "s.received-by-mail", "s"+nextSuffix+".bak", "s"+sentSuffix+"monday")
		follower := open(t, filepath.Join(dir, "s"))
		link(t, filepath.Join(dir, "s"+nextSuffix))
		if err := install(follower, data); err != nil {
			t.Error(err)
		}
	}
}

func TestOnlyForeignReplacementsOfTheFileAreReported(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "state.db"))
	configure(s)

	succeed(t, s.CompactOnline(t.Context()))
	if err := s.CheckFileInPlace(); err != nil {
		t.Errorf("CheckFileInPlace after a compaction = %v, want nil", err)
	}

	_, snapshot := snapshotOf(t, s)
	succeed(t, install(s, snapshot))
	if err := s.CheckFileInPlace(); err != nil {
		t.Errorf("CheckFileInPlace after installing a snapshot = %v, want nil", err)
	}

	old, err := os.ReadFile(s.cfg.Path)
	succeed(t, err)
	must(t, s, SetSetting{Key: "k", Value: "v"})
	succeed(t, os.WriteFile(s.cfg.Path, old, 0o600))
	if err := s.CheckFileInPlace(); err == nil {
		t.Error("CheckFileInPlace after overwriting the file with an older copy = nil, want an error")
	}
}

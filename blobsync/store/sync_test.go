package store

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"github.com/opencontainers/go-digest"
)

// countSyncs makes a store count its fsyncs. The returned function returns their number by path.
func countSyncs(s *Store) func() map[string]int {
	var mu sync.Mutex
	counts := make(map[string]int)
	s.fsync = func(f *os.File) error {
		mu.Lock()
		defer mu.Unlock()
		counts[f.Name()]++
		return nil
	}
	return func() map[string]int {
		mu.Lock()
		defer mu.Unlock()
		return maps.Clone(counts)
	}
}

func TestNewBlobsAreSyncedTogether(t *testing.T) {
	s := open(t, t.TempDir())
	syncs := countSyncs(s)
	a, b := upload(t, s, []byte("hello")), upload(t, s, []byte("world"))
	if got := read(t, s, a); string(got) != "hello" || len(syncs()) != 0 || countFiles(t, s, "unsynced") != 2 {
		t.Fatalf("before a replica is needed: content %q, fsyncs %v; want hello, no fsyncs and two unsynced blobs",
			got, syncs())
	}
	if !s.HasReplica(a, 5) || !s.HasReplica(b, 5) || countFiles(t, s, "unsynced") != 0 {
		t.Fatal("HasReplica returned false or left files in unsynced/, want true for both blobs and no such files")
	}
	want := map[string]int{s.path("blobs", "sha256"): 1}
	for _, d := range []digest.Digest{a, b} {
		want[s.blobPath(d)], want[filepath.Dir(s.blobPath(d))] = 1, 1
	}
	if !maps.Equal(syncs(), want) {
		t.Errorf("fsyncs %v, want %v", syncs(), want)
	}
}

// The data of a large blob is fsynced at once. Its directories wait until the blob has to count as a replica.
func TestLargeBlobDefersTheFsyncOfItsDirectories(t *testing.T) {
	s := open(t, t.TempDir())
	syncs := countSyncs(s)

	d := upload(t, s, make([]byte, maxUnsyncedSize+1))
	if len(syncs()) != 1 || countFiles(t, s, "unsynced") != 1 {
		t.Errorf("fsyncs before a replica is needed = %v, want one, with the blob still marked as unsynced", syncs())
	}

	isReplica := s.HasReplica(d, maxUnsyncedSize+1)
	if !isReplica || syncs()[filepath.Dir(s.blobPath(d))] != 1 || syncs()[s.path("blobs", "sha256")] != 1 {
		t.Errorf("HasReplica = %t with the fsyncs %v, want true and one fsync of each parent directory", isReplica, syncs())
	}
}

func TestUnsyncedBlobsAreBounded(t *testing.T) {
	s := open(t, t.TempDir())
	countSyncs(s)
	for i := range maxUnsynced + 1 {
		upload(t, s, fmt.Append(nil, i))
	}
	if n := countFiles(t, s, "unsynced"); n != 0 {
		t.Errorf("%d blobs are unsynced after the limit was exceeded, want 0", n)
	}
}

// If a blob's file is replaced during its fsync, the new file needs another fsync.
func TestReplacedFileIsSyncedAgain(t *testing.T) {
	s := open(t, t.TempDir())
	d := upload(t, s, []byte("hello"))
	s.fsync = func(f *os.File) error {
		if f.Name() == s.blobPath(d) {
			if err := os.Remove(f.Name()); err != nil {
				t.Error(err)
			}
			upload(t, s, []byte("hello"))
		}
		return nil
	}
	if s.syncAll(); !s.isUnsynced(d) {
		t.Error("the file that replaced the blob during its fsync is marked as synced, want it unsynced")
	}
}

func TestPowerCutLosesOnlyUnsyncedBytes(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	kept, lost, gone := upload(t, s, []byte("hello")), upload(t, s, []byte("world")), upload(t, s, []byte("again"))
	err := errors.Join(os.WriteFile(s.blobPath(lost), make([]byte, 5), 0o600), os.Remove(s.blobPath(gone)))
	if err != nil {
		t.Fatal(err)
	}
	s = open(t, dir)
	if !s.HasReplica(kept, 5) || s.Has(lost, 5) || s.Has(gone, 5) || countFiles(t, s, "unsynced") != 0 {
		t.Errorf("the store has the intact blob: %v, the zeroed one: %v, the deleted one: %v; want only the first, synced",
			s.Has(kept, 5), s.Has(lost, 5), s.Has(gone, 5))
	}
	if blobs, size := s.Count(); blobs != 1 || size != 5 {
		t.Errorf("Count = %d blobs, %d bytes; want 1, 5", blobs, size)
	}
}

func TestFailedFsyncLosesASmallBlob(t *testing.T) {
	for above := range 3 { // Fail the fsync of the file, of its directory, or of that directory's parent.
		s := open(t, t.TempDir())
		d := upload(t, s, []byte("hello"))
		broken := s.blobPath(d)
		for range above {
			broken = filepath.Dir(broken)
		}

		s.fsync = func(f *os.File) error {
			if f.Name() == broken {
				return syscall.EIO
			}
			return nil
		}

		if s.HasReplica(d, 5) {
			t.Errorf("the blob counts as a replica although the fsync of %s failed", broken)
		}

		countSyncs(s) // Later fsyncs succeed, because the kernel reports a failed write only once.
		if s.HasReplica(d, 5) || s.Has(d, 5) {
			t.Errorf("the store still has the blob after the fsync of %s failed, want it removed", broken)
		}

		if upload(t, s, []byte("hello")); !s.HasReplica(d, 5) {
			t.Errorf("HasReplica = false for a new upload after an earlier fsync of %s failed, want true", broken)
		}
	}
}

// A blob whose fsync has failed must not count as a replica, even if it can't be moved to quarantine and a later fsync
// succeeds. The kernel reports a failed write only once.
func TestFailedFsyncIsRemembered(t *testing.T) {
	s := open(t, t.TempDir())
	d := upload(t, s, []byte("hello"))
	s.fsync = func(*os.File) error { return syscall.EIO }
	if err := os.Remove(s.path("quarantine")); err != nil {
		t.Fatal(err)
	}
	s.syncAll()
	if countSyncs(s); s.HasReplica(d, 5) {
		t.Error("the blob counts as a replica after a second fsync, although the first one failed")
	}
	if err := s.makeFolders(); err != nil {
		t.Fatal(err)
	}
	if s.syncAll(); s.Has(d, 5) || s.isUnsynced(d) {
		t.Error("the blob whose fsync failed is still stored or marked as unsynced, want it quarantined")
	}
}

func TestFailedFsyncLosesALargeBlob(t *testing.T) {
	s := open(t, t.TempDir())
	data := make([]byte, maxUnsyncedSize+1)
	d := digest.FromBytes(data)

	u, err := s.Uploads.New("r", "")
	if err != nil {
		t.Fatal(err)
	}
	p, err := s.Partials.New(d, int64(len(data)))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = p.Close() }()

	_, appended := u.Append(-1, bytes.NewReader(data))
	if _, err := p.Write(data); err != nil || appended != nil {
		t.Fatalf("Write = %v, Append = %v; want no errors", err, appended)
	}

	s.fsync = func(*os.File) error { return syscall.EIO }
	if err := p.Finish(); !errors.Is(err, ErrLost) || countFiles(t, s, "fetches") != 0 {
		t.Errorf("Finish with a failing fsync = %v with %d files left, want ErrLost and none",
			err, countFiles(t, s, "fetches"))
	}
	if err := u.Commit(d); !errors.Is(err, ErrLost) || !errors.Is(err, syscall.EIO) {
		t.Errorf("Commit with a failing fsync = %v, want ErrLost and EIO", err)
	}

	countSyncs(s) // Later fsyncs succeed, because the kernel reports a failed write only once.
	if err := u.Commit(d); !errors.Is(err, ErrUploadUnknown) {
		t.Errorf("second Commit of the lost upload = %v, want ErrUploadUnknown", err)
	}
	if !s.isMissing(d) || countFiles(t, s, "uploads") != 0 {
		t.Error("the blob or its upload still exists after the failed fsync, want both removed")
	}
}

// Aside.Hide must skip a blob that hasn't been synced, because files in aside/ are restored after a crash without being
// verified.
func TestUnsyncedBlobIsNotSetAside(t *testing.T) {
	s := open(t, t.TempDir())
	d := upload(t, s, []byte("hello"))

	err := s.Aside.Hide(t.Context(), []digest.Digest{d}, func(digest.Digest) bool {
		if err := s.Release(d); err != nil {
			t.Error(err)
		}

		u, err := s.Uploads.New("r", "")
		if err == nil {
			_, err = u.Append(-1, bytes.NewReader([]byte("hello")))
		}
		if err == nil {
			err = u.Commit(d)
			u.Linked()
		}
		return err == nil
	})

	if err != nil || s.Aside.Has(d) {
		t.Errorf("Hide = %v, unsynced blob set aside: %v; want nil, false", err, s.Aside.Has(d))
	}
}

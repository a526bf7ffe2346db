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
	if got := read(t, s, a); string(got) != "hello" || len(syncs()) != 0 || leftovers(t, s, "unsynced") != 2 {
		t.Fatalf("before a copy is needed: %q, fsyncs %v", got, syncs())
	}
	if !s.HasReplica(a, 5) || !s.HasReplica(b, 5) || leftovers(t, s, "unsynced") != 0 {
		t.Fatal("the blobs aren't copies")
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
func TestLargeBlobLeavesDirectoriesToTheBatch(t *testing.T) {
	s := open(t, t.TempDir())
	syncs := countSyncs(s)

	d := upload(t, s, make([]byte, maxUnsyncedSize+1))
	if len(syncs()) != 1 || leftovers(t, s, "unsynced") != 1 {
		t.Errorf("before a replica is needed: fsyncs %v", syncs())
	}

	isReplica := s.HasReplica(d, maxUnsyncedSize+1)
	if !isReplica || syncs()[filepath.Dir(s.blobPath(d))] != 1 || syncs()[s.path("blobs", "sha256")] != 1 {
		t.Errorf("replica: %t, fsyncs %v", isReplica, syncs())
	}
}

func TestUnsyncedBlobsAreBounded(t *testing.T) {
	s := open(t, t.TempDir())
	countSyncs(s)
	for i := range maxUnsynced + 1 {
		upload(t, s, fmt.Append(nil, i))
	}
	if n := leftovers(t, s, "unsynced"); n != 0 {
		t.Errorf("%d blobs wait", n)
	}
}

// A file that replaces a blob's file during its fsync needs its own.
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
		t.Error("the new file counts as synced")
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
	if !s.HasReplica(kept, 5) || s.Has(lost, 5) || s.Has(gone, 5) || leftovers(t, s, "unsynced") != 0 {
		t.Errorf("kept %v, lost %v, gone %v", s.Has(kept, 5), s.Has(lost, 5), s.Has(gone, 5))
	}
	if blobs, size := s.Count(); blobs != 1 || size != 5 {
		t.Errorf("%d blobs, %d bytes", blobs, size)
	}
}

func TestFailedFsyncLosesASmallBlob(t *testing.T) {
	for above := range 3 { // the file, its folder, and the folder above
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
			t.Errorf("%s: a copy without an fsync", broken)
		}

		countSyncs(s) // the kernel has dropped the pages, and says so only once
		if s.HasReplica(d, 5) || s.Has(d, 5) {
			t.Errorf("%s: the store has what the disk lost", broken)
		}

		if upload(t, s, []byte("hello")); !s.HasReplica(d, 5) {
			t.Errorf("%s: no copy after another upload", broken)
		}
	}
}

// The kernel reports a failed write only once, and the move to quarantine may fail too.
func TestFailedFsyncIsRemembered(t *testing.T) {
	s := open(t, t.TempDir())
	d := upload(t, s, []byte("hello"))
	s.fsync = func(*os.File) error { return syscall.EIO }
	if err := os.Remove(s.path("quarantine")); err != nil {
		t.Fatal(err)
	}
	s.syncAll()
	if countSyncs(s); s.HasReplica(d, 5) {
		t.Error("a second fsync made a copy")
	}
	if err := s.makeFolders(); err != nil {
		t.Fatal(err)
	}
	if s.syncAll(); s.Has(d, 5) || s.isUnsynced(d) {
		t.Error("the file didn't go to quarantine")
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
		t.Fatal(err, appended)
	}

	s.fsync = func(*os.File) error { return syscall.EIO }
	if err := p.Finish(); !errors.Is(err, ErrLost) || leftovers(t, s, "fetches") != 0 {
		t.Errorf("the download: %v, %d left", err, leftovers(t, s, "fetches"))
	}
	if err := u.Commit(d); !errors.Is(err, ErrLost) || !errors.Is(err, syscall.EIO) {
		t.Errorf("the upload: %v", err)
	}

	countSyncs(s) // the kernel has dropped the pages, and says so only once
	if err := u.Commit(d); !errors.Is(err, ErrUploadUnknown) {
		t.Errorf("committed what the disk lost: %v", err)
	}
	if !s.isMissing(d) || leftovers(t, s, "uploads") != 0 {
		t.Error("the blob or the upload exists")
	}
}

// After a crash, a file in aside/ is put back without a check.
func TestUnsyncedBlobIsNotSetAside(t *testing.T) {
	s := open(t, t.TempDir())
	d := upload(t, s, []byte("hello"))

	err := s.Aside.Hide(t.Context(), func(digest.Digest) bool {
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
		t.Errorf("%v; set aside: %v", err, s.Aside.Has(d))
	}
}

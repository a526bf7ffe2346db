package store

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
	"pier/test/kit/bubble"
)

// An upload of the right bytes replaces a damaged file.
func TestAGoodUploadReplacesADamagedFile(t *testing.T) {
	dir := t.TempDir()
	d := upload(t, open(t, dir), []byte("hello"))
	s := open(t, dir) // The reopened store hasn't verified any file yet.
	if err := os.WriteFile(s.blobPath(d), []byte("hellp"), 0o600); err != nil {
		t.Fatal(err)
	}
	upload(t, s, []byte("hello"))
	if got := read(t, s, d); string(got) != "hello" || countFiles(t, s, "quarantine") != 1 {
		t.Errorf("content = %q with %d files in quarantine, want hello and 1", got, countFiles(t, s, "quarantine"))
	}
	if blobs, size := s.Count(); blobs != 1 || size != 5 {
		t.Errorf("Count = %d blobs, %d bytes; want 1, 5", blobs, size)
	}
}

// The checksums of a repaired blob must not be applied to the damaged file, which a reader may have opened before the
// repair.
func TestOpenDamagedFileIsNotRead(t *testing.T) {
	dir := t.TempDir()
	d := upload(t, open(t, dir), []byte("hello"))
	s := open(t, dir)
	if err := os.WriteFile(s.blobPath(d), []byte("hellp"), 0o600); err != nil {
		t.Fatal(err)
	}
	old, err := os.Open(s.blobPath(d))
	if err != nil {
		t.Fatal(err)
	}
	upload(t, s, []byte("hello"))
	if s.checksumsOf(d, old) != nil {
		t.Error("checksumsOf returned checksums for the old, damaged file after the repair, want nil")
	}
	if err := old.Close(); err != nil {
		t.Error(err)
	}
}

// After a restart, uploads and downloads must be verified against the disk rather than the page cache. A failed write
// can leave bytes in the page cache that the disk lacks, even though the next fsync succeeds.
func TestARestartFindsBytesThatTheDiskLost(t *testing.T) {
	dir, d := t.TempDir(), digest.FromString("hello")
	u, err := open(t, dir).Uploads.New("r", "")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := u.Append(-1, strings.NewReader("hello")); err != nil {
		t.Fatal(err)
	}

	s := open(t, dir)
	if err := os.WriteFile(s.path("fetches", "sha256-"+d.Encoded()), []byte("hello"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.dropPageCache = func(f *os.File) {
		if _, err := f.WriteAt([]byte{0, 0}, 0); err != nil {
			t.Error(err)
		}
	}

	if u, err = s.Uploads.Find("r", u.ID()); err != nil {
		t.Fatal(err)
	}
	if err := u.Commit(d); !errors.Is(err, ErrDigestMismatch) {
		t.Errorf("Commit of an upload with lost bytes = %v, want ErrDigestMismatch", err)
	}

	p, err := s.Partials.New(d, 5)
	if err != nil {
		t.Fatal(err)
	}
	var damaged *DamagedError
	if err := errors.Join(p.Resume(t.Context()), p.Finish()); !errors.As(err, &damaged) {
		t.Errorf("finishing a download with lost bytes = %v, want a DamagedError", err)
	}
	if err := p.Close(); err != nil {
		t.Error(err)
	}
}

// A released blob stays in removed/ for removedTTL, however old its file is.
func TestReleasedFileIsKeptUntilItsTTLExpires(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, err := Open(Config{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}

		d := upload(t, s, []byte("hello"))
		long := time.Now().Add(-1000 * time.Hour)
		if err := os.Chtimes(s.blobPath(d), long, long); err != nil {
			t.Fatal(err)
		}
		if err := s.Release(d); err != nil {
			t.Fatal(err)
		}

		time.Sleep(removedTTL - time.Minute)
		if s.Removed.expire(); countFiles(t, s, "removed") != 1 {
			t.Fatal("the released file was deleted before removedTTL had passed")
		}

		time.Sleep(2 * time.Minute)
		if s.Removed.expire(); countFiles(t, s, "removed") != 0 {
			t.Error("the released file still exists after removedTTL, want it deleted")
		}
	})
}

func TestFullDiskPurgesRemovedFiles(t *testing.T) {
	s := open(t, t.TempDir())
	if err := s.Release(upload(t, s, []byte("hello"))); err != nil {
		t.Fatal(err)
	}
	if err := s.Space.Ensure(1); err != nil || countFiles(t, s, "removed") != 1 {
		t.Fatalf("Space.Ensure with enough space = %v, want nil and the released file kept", err)
	}
	s.Space.MinReserve = func(int64) int64 { return 1 << 62 }
	if err := s.Space.Ensure(1); !errors.Is(err, disk.ErrNoSpace) || countFiles(t, s, "removed") != 0 {
		t.Errorf("Space.Ensure on a full disk = %v, want disk.ErrNoSpace and the released file deleted", err)
	}
}

// A repeated commit fails if the blob was removed since.
func TestRepeatedCommitNeedsTheBlob(t *testing.T) {
	s := open(t, t.TempDir())
	u, err := s.Uploads.New("r", "")
	if err != nil {
		t.Fatal(err)
	}
	d := digest.FromString("")
	if err := u.Commit(d); err != nil {
		t.Fatal(err)
	}
	if err := s.Release(d); err != nil {
		t.Fatal(err)
	}
	if err := u.Commit(d); !errors.Is(err, ErrUploadUnknown) {
		t.Errorf("repeated Commit of a released blob = %v, want ErrUploadUnknown", err)
	}
}

func TestUnwantedPartialsAreRemoved(t *testing.T) {
	s := open(t, t.TempDir())
	keep, drop := digest.FromString("keep"), digest.FromString("drop")
	for _, d := range []digest.Digest{keep, drop} {
		p, err := s.Partials.New(d, 5)
		if err != nil {
			t.Fatal(err)
		}
		if err := p.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Partials.Remove(func(d digest.Digest) bool { return d == keep }); err != nil ||
		countFiles(t, s, "fetches") != 1 {
		t.Errorf("Partials.Remove = %v and left %d files, want nil and 1", err, countFiles(t, s, "fetches"))
	}
}

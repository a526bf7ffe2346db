package store

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

// partlyCachedFile returns a file of 64 pieces. The first piece is in the page cache, and the rest is a hole.
func partlyCachedFile(t *testing.T) *os.File {
	t.Helper()

	f, err := os.OpenFile(filepath.Join(t.TempDir(), "blob"), os.O_RDWR|os.O_CREATE, 0o600)
	must(t, err)
	t.Cleanup(func() { _ = f.Close() })

	_, err = f.Write(randomBytes(pieceSize, 1))
	must(t, err, f.Truncate(64*pieceSize))
	return f
}

func TestIsResidentDistinguishesCachedPagesFromHoles(t *testing.T) {
	f := partlyCachedFile(t)

	if !isResident(f, 0, pieceSize) || !isResident(f, 0, 100) {
		t.Error("isResident of data that was just written = false, want true")
	}
	if isResident(f, 0, 64*pieceSize) || isResident(f, 63*pieceSize, pieceSize) {
		t.Error("isResident of a hole in the file = true, want false")
	}
}

// isResident must return false for a hole in another user's file, although mincore claims that all pages of such a file
// are cached. The test can switch users only when it runs as root.
func TestHoleInAnotherUsersFileIsNotResident(t *testing.T) {
	f := partlyCachedFile(t)

	result := make(chan bool)
	go func() {
		runtime.LockOSThread() // The thread ends with this goroutine, and takes the changed user with it.
		_ = unix.Setfsuid(65534)
		result <- isResident(f, 63*pieceSize, pieceSize)
	}()

	if <-result {
		t.Error("isResident of a hole in another user's file = true, want false")
	}
}

func TestDamageIsFoundWithoutCachestat(t *testing.T) {
	s := open(t, t.TempDir())
	s.inPageCache = isResident

	data := randomBytes(3*pieceSize, 1)
	d := upload(t, s, data)
	f, err := s.Open(d)
	must(t, err)
	defer func() { _ = f.Close() }()

	// Punching a hole changes the data and evicts it from the page cache, as a failing disk would, on any file system.
	file, err := os.OpenFile(s.blobPath(d), os.O_RDWR, 0)
	must(t, err)
	const punch = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE
	must(t, unix.Fallocate(int(file.Fd()), punch, 2*pieceSize, pieceSize), file.Close())

	if got, err := readAll(f); !isDamaged(err) || len(got) != 2*pieceSize {
		t.Errorf("read = %d bytes, %v; want the two intact pieces and a DamagedError", len(got), err)
	}
}

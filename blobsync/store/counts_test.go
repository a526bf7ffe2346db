package store

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"
)

func expectCount(t *testing.T, s *Store, blobs, bytes int64) {
	t.Helper()
	if gotBlobs, gotBytes := s.Count(); gotBlobs != blobs || gotBytes != bytes {
		t.Fatalf("counted %d blobs of %d bytes, want %d of %d", gotBlobs, gotBytes, blobs, bytes)
	}
}

// Open must use the saved blob counts instead of visiting the files. The test grows each file by one byte while the
// store is closed, so any visit would change the total size.
func TestOpenWithSavedCountsVisitsNoFile(t *testing.T) {
	for _, n := range []int64{2, 20} {
		dir := t.TempDir()
		s := open(t, dir)

		var blobs []digest.Digest
		for i := range n {
			blobs = append(blobs, upload(t, s, []byte{byte(i)}))
		}
		s.syncAll()
		must(t, s.writeCounts())

		for _, d := range blobs {
			must(t, os.Truncate(Path(dir, d), 2))
		}

		s = open(t, dir)
		expectCount(t, s, n, n)

		must(t, s.Walk(t.Context(), func(digest.Digest, int64) error { return nil }))
		expectCount(t, s, n, 2*n)

		// After a crash, there are no saved counts.
		expectCount(t, open(t, dir), n, 2*n)
	}
}

func TestOpenCountsChangedDirectories(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	upload(t, s, []byte("a"))
	lost := upload(t, s, []byte("b"))
	s.syncAll()

	must(t, s.writeCounts(), os.RemoveAll(filepath.Dir(Path(dir, lost))))
	expectCount(t, open(t, dir), 1, 1)
}

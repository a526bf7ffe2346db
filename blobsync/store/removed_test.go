package store

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"pier/test/kit/tier"
)

// If the process is killed between Aside.Hide and Aside.Settle, the next start must restore the hidden blobs.
func TestBlobsSetAsideComeBack(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	one, two := upload(t, s, []byte("one")), upload(t, s, []byte("two"))
	for _, u := range slices.Collect(maps.Values(s.Uploads.all)) {
		u.Linked()
	}

	if err := s.Aside.Hide(t.Context(), []digest.Digest{one, two}, func(digest.Digest) bool { return true }); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Stat(one); err == nil {
		t.Error("Stat succeeded for a blob that Aside.Hide has hidden, want an error")
	}

	upload(t, s, []byte("two")) // This blob is uploaded again before the restart.
	if err := os.WriteFile(filepath.Join(dir, "aside", ".nfs01"), nil, 0o600); err != nil {
		t.Fatal(err)
	}

	s = open(t, dir)
	if !bytes.Equal(read(t, s, one), []byte("one")) || !bytes.Equal(read(t, s, two), []byte("two")) {
		t.Error("the blobs restored from aside/ have the wrong content")
	}
	if blobs, size := s.Count(); blobs != 2 || size != 6 {
		t.Errorf("Count = %d blobs, %d bytes; want 2, 6", blobs, size)
	}
}

// The store keeps only a limited number of finished uploads in memory, because clients can push any number of tiny
// blobs. The most recent upload must remain, so that its commit can be repeated.
func TestCommittedUploadsTakeBoundedMemory(t *testing.T) {
	tier.Full(t)

	s := open(t, t.TempDir())
	s.fsync = func(*os.File) error { return nil }

	d := digest.FromString("")
	var last *Upload
	for range maxCommitted + 100 {
		u, err := s.Uploads.New("a", "")
		if err == nil {
			err = u.Commit(d)
		}
		if err != nil {
			t.Fatal(err)
		}
		u.Linked()
		last = u
	}

	if n := len(s.Uploads.all); n > maxCommitted {
		t.Errorf("%d finished uploads are in memory, want at most %d", n, maxCommitted)
	}
	if found, err := s.Uploads.Find("a", last.ID()); found != last || err != nil {
		t.Errorf("Find didn't return the most recent upload: %v", err)
	}
}

// An upload whose commit was repeated must not be evicted from memory, because it protects its file until the blob is
// linked.
func TestRepeatedCommitIsNotForgotten(t *testing.T) {
	s := open(t, t.TempDir())
	u, err := s.Uploads.New("a", "")
	if err != nil {
		t.Fatal(err)
	}

	d := digest.FromString("")
	for range 2 {
		u.Linked()
		if err := u.Commit(d); err != nil {
			t.Fatal(err)
		}
	}

	if s.Uploads.forget(u); !s.Uploads.unlinkedDigests()[d] {
		t.Error("the upload was forgotten before its blob was linked, want it kept in memory")
	}

	u.Linked()
	s.Uploads.forget(u)
	if err := u.Commit(d); !errors.Is(err, ErrUploadUnknown) {
		t.Errorf("Commit of a forgotten upload = %v, want ErrUploadUnknown", err)
	}
}

// If a client repeats a commit after the blob was deleted, and the commit succeeds, garbage collection must keep the
// file.
func TestRepeatedCommitKeepsTheFile(t *testing.T) {
	s := open(t, t.TempDir())
	u, err := s.Uploads.New("a", "")
	if err != nil {
		t.Fatal(err)
	}

	d := digest.FromString("one")
	if _, err := u.Append(-1, strings.NewReader("one")); err != nil {
		t.Fatal(err)
	}

	for range 2 {
		u.Linked()
		if err := u.Commit(d); err != nil {
			t.Fatal(err)
		}
	}

	err = s.Aside.Hide(t.Context(), []digest.Digest{d}, func(digest.Digest) bool { return true })
	if _, settled := s.Aside.Settle(func(digest.Digest) bool { return false }); err != nil || settled != nil {
		t.Fatalf("Hide = %v, Settle = %v; want no errors", err, settled)
	}
	if _, err := s.Stat(d); err != nil {
		t.Error(err)
	}
}

// Several goroutines can empty removed/ at the same time.
func TestConcurrentPurgesEmptyTheRemovedDirectory(t *testing.T) {
	s := open(t, t.TempDir())
	for i := range 2000 {
		if err := os.WriteFile(s.movedPath("removed", digest.FromString(fmt.Sprint(i))), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var group errgroup.Group
	for range 4 {
		group.Go(s.Removed.Purge)
	}
	if err := group.Wait(); err != nil || countFiles(t, s, "removed") != 0 {
		t.Errorf("concurrent purges = %v, want no error and no files left", err)
	}
}

// Purging a deleted blob must free its disk space even while a client still has the file open.
func TestRemovedFilesTakeNoSpace(t *testing.T) {
	s := open(t, t.TempDir())
	d := upload(t, s, bytes.Repeat([]byte("x"), 2*smallSize))
	s.syncAll() // This removes the hard link in unsynced/.
	f, err := s.Open(d)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	if err := errors.Join(s.Release(d), s.Removed.Purge()); err != nil {
		t.Fatal(err)
	}
	if info, err := f.file.Stat(); err != nil || info.Size() != 0 {
		t.Errorf("size of the purged open file = %d, %v; want 0", info.Size(), err)
	}
}

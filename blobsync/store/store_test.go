package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

func open(t testing.TB, dir string) *Store {
	t.Helper()
	s, err := Open(Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// upload stores data as a blob, and returns its digest.
func upload(t testing.TB, s *Store, data []byte) digest.Digest {
	t.Helper()
	u, err := s.Uploads.New("repo", "")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := u.Append(-1, bytes.NewReader(data)); err != nil {
		t.Fatal(err)
	}
	d := digest.FromBytes(data)
	if err := u.Commit(d); err != nil {
		t.Fatal(err)
	}
	return d
}

func read(t testing.TB, s *Store, d digest.Digest) []byte {
	t.Helper()
	f, err := s.Open(d)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	data, err := readAll(f)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func readAll(f *File) ([]byte, error) {
	var data []byte
	for int64(len(data)) < f.Size() {
		part, n, err := f.Part(int64(len(data)), f.Size())
		if err != nil {
			return data, err
		}
		next, err := io.ReadAll(part)
		if err != nil || int64(len(next)) != n {
			return data, fmt.Errorf("%d of %d bytes: %w", len(next), n, err)
		}
		data = append(data, next...)
	}
	return data, nil
}

// countFiles counts the files in a folder of the store.
func countFiles(t testing.TB, s *Store, folder string) int {
	t.Helper()
	entries, err := os.ReadDir(s.path(folder))
	if err != nil {
		t.Fatal(err)
	}
	return len(entries)
}

func TestChunkedUploadResumesAndChecksOffsetsAndDigest(t *testing.T) {
	s := open(t, t.TempDir())
	u, err := s.Uploads.New("team/app", digest.SHA256)
	if err != nil {
		t.Fatal(err)
	}

	broken := io.MultiReader(strings.NewReader("hel"), iotest.ErrReader(io.ErrUnexpectedEOF))
	if n, err := u.Append(0, broken); n != 3 || !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Fatalf("Append of a broken body = %d, %v; want 3, io.ErrUnexpectedEOF", n, err)
	}

	if _, err := u.Append(1, strings.NewReader("x")); !errors.Is(err, ErrOffset) || u.Size() != 3 {
		t.Errorf("Append at a wrong offset = %v, want ErrOffset and an unchanged size", err)
	}
	if _, err := u.Append(3, strings.NewReader("lo")); err != nil {
		t.Fatal(err)
	}

	if err := u.Commit(digest.FromString("other")); !errors.Is(err, ErrDigestMismatch) {
		t.Errorf("Commit with a wrong digest = %v, want ErrDigestMismatch", err)
	}

	d := digest.SHA512.FromString("hello") // The upload was started with SHA-256.
	for range 2 {
		if err := u.Commit(d); err != nil || u.Size() != 5 {
			t.Fatalf("after Commit: size %d, error %v; want 5 and no error", u.Size(), err)
		}
	}

	if got := read(t, s, d); string(got) != "hello" {
		t.Errorf("content of the blob = %q, want hello", got)
	}
	if blobs, size := s.Count(); blobs != 1 || size != 5 || s.Uploads.Open() != 0 {
		t.Errorf("the store has %d blobs, %d bytes and %d open uploads; want 1, 5 and 0", blobs, size, s.Uploads.Open())
	}
}

// A client that asks for wrong digests again and again doesn't make the node read the upload each time.
func TestRepeatedCommitsWithAWrongDigestReadTheUploadOnce(t *testing.T) {
	s := open(t, t.TempDir())
	u, err := s.Uploads.New("repo", "")
	if err == nil {
		_, err = u.Append(-1, strings.NewReader("hello"))
	}
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := u.Commit(digest.SHA512.FromString("other")); !errors.Is(err, ErrDigestMismatch) {
			t.Errorf("Commit with a wrong digest = %v, want ErrDigestMismatch", err)
		}
		if err := os.Truncate(u.path(), 0); err != nil {
			t.Fatal(err)
		}
	}
}

func TestUploadOutlivesARestart(t *testing.T) {
	dir := t.TempDir()
	u, err := open(t, dir).Uploads.New("team/app", digest.SHA256)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := u.Append(-1, strings.NewReader("hel")); err != nil {
		t.Fatal(err)
	}

	s := open(t, dir)
	if _, err := s.Uploads.Find("other/app", u.ID()); !errors.Is(err, ErrUploadUnknown) {
		t.Errorf("Find with another repository's name = %v, want ErrUploadUnknown", err)
	}

	if u, err = s.Uploads.Find("team/app", u.ID()); err != nil {
		t.Fatal(err)
	}
	if _, err := u.Append(3, strings.NewReader("lo")); err != nil {
		t.Fatal(err)
	}
	if err := u.Commit(digest.FromString("hello")); err != nil || u.Size() != 5 {
		t.Fatalf("after Commit: size %d, error %v; want 5 and no error", u.Size(), err)
	}
}

// An upload must be resumable after a restart even if the node was killed before the first byte arrived.
func TestUploadWithoutBytesOutlivesARestart(t *testing.T) {
	dir := t.TempDir()
	u, err := open(t, dir).Uploads.New("r", "")
	if err != nil {
		t.Fatal(err)
	}
	u, err = open(t, dir).Uploads.Find("r", u.ID())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := u.Append(0, strings.NewReader("hello")); err != nil {
		t.Fatal(err)
	}
	if err := u.Commit(digest.FromString("hello")); err != nil {
		t.Fatal(err)
	}
}

func TestCancelAbortsARunningAppendAndRemovesItsFile(t *testing.T) {
	s := open(t, t.TempDir())
	u, err := s.Uploads.New("r", "")
	if err != nil {
		t.Fatal(err)
	}

	r, w := io.Pipe()
	done := make(chan error, 1)
	go func() {
		_, err := u.Append(-1, r)
		done <- errors.Join(err, r.CloseWithError(err))
	}()
	for range 2 { // The second write returns only after the first byte has been consumed.
		if _, err := w.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
	}

	if err := u.Cancel(); err != nil {
		t.Fatal(err)
	}
	for err == nil {
		_, err = w.Write([]byte("x"))
	}

	if err := <-done; !errors.Is(err, ErrUploadUnknown) || countFiles(t, s, "uploads") != 0 {
		t.Errorf("Append to a canceled upload = %v with %d files left, want ErrUploadUnknown and none",
			err, countFiles(t, s, "uploads"))
	}
}

func TestUploadRefusesASecondConcurrentWriter(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := open(t, t.TempDir())
		u, err := s.Uploads.New("r", "")
		if err != nil {
			t.Fatal(err)
		}

		if err := u.Lock(t.Context(), time.Minute); err != nil {
			t.Fatal(err)
		}

		r, w := io.Pipe()
		done := make(chan error, 1)
		go func() {
			defer u.Unlock()
			_, err := u.Append(-1, r)
			done <- err
		}()
		if _, err := w.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}

		if err := u.Lock(t.Context(), time.Millisecond); !errors.Is(err, ErrUploadBusy) {
			t.Errorf("Lock by a second writer = %v, want ErrUploadBusy", err)
		}

		if err := errors.Join(w.Close(), u.Lock(t.Context(), time.Minute), <-done, u.Cancel()); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Uploads.Find("r", u.ID()); !errors.Is(err, ErrUploadUnknown) || countFiles(t, s, "uploads") != 0 {
			t.Errorf("Find after Cancel = %v with %d files left, want ErrUploadUnknown and none",
				err, countFiles(t, s, "uploads"))
		}
	})
}

func TestDamageIsFoundBeforeItIsServed(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	d := upload(t, s, []byte("hello"))

	path := s.blobPath(d)
	if err := os.WriteFile(path, []byte("hellp"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(path, time.Time{}, time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}

	var damaged *DamagedError
	if _, err := s.Open(d); !errors.As(err, &damaged) || damaged.Digest != d {
		t.Fatalf("opening a damaged blob = %v, want a DamagedError with its digest", err)
	}
	if _, err := s.Stat(d); !errors.Is(err, ErrUnknown) || countFiles(t, s, "quarantine") != 1 {
		t.Errorf("Stat of the damaged blob = %v, want ErrUnknown and the file in quarantine", err)
	}
	if blobs, size := s.Count(); blobs != 0 || size != 0 {
		t.Errorf("Count after the quarantine = %d blobs, %d bytes; want 0, 0", blobs, size)
	}

	upload(t, s, []byte("hello"))
	if got := read(t, open(t, dir), d); string(got) != "hello" {
		t.Errorf("content after a new upload = %q, want hello", got)
	}
}

// A disk may damage a file without changing its size and times. Pieces that left the page cache are checked when they
// come back from the disk.
func TestSilentDamageIsFoundInTheMiddle(t *testing.T) {
	s := open(t, t.TempDir())
	for _, size := range []int{1000, 5<<20 + 1000} {
		data := bytes.Repeat([]byte("pier"), size/4)
		d := upload(t, s, data)

		f, err := s.Open(d)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := readAll(f); err != nil || !bytes.Equal(got, data) {
			t.Fatalf("read of the intact blob = %d bytes, %v; want the original content", len(got), err)
		}
		if err := f.Close(); err != nil {
			t.Error(err)
		}

		info, err := os.Stat(s.blobPath(d))
		if err != nil {
			t.Fatal(err)
		}
		data[size-10] ^= 1
		err = os.WriteFile(s.blobPath(d), data, 0o600)
		if err := errors.Join(err, os.Chtimes(s.blobPath(d), time.Time{}, info.ModTime())); err != nil {
			t.Fatal(err)
		}

		dropped := true
		s.inPageCache = func(*os.File, int64, int64) bool {
			was := !dropped
			dropped = false // Simulate read-ahead: after the first read, all pieces are in the page cache.
			return was
		}

		f, err = s.Open(d) // For a small blob, Open already finds the damage.
		if err == nil {
			var got []byte
			if got, err = readAll(f); len(got) != size/pieceSize*pieceSize {
				t.Errorf("read %d of %d bytes, want only the pieces before the damage", len(got), size)
			}
			if err := f.Close(); err != nil {
				t.Error(err)
			}
		}

		if _, ok := errors.AsType[*DamagedError](err); !ok {
			t.Errorf("reading a damaged blob of %d bytes = %v, want a DamagedError", size, err)
		}
		if _, err := s.Stat(d); !errors.Is(err, ErrUnknown) {
			t.Errorf("Stat of the damaged blob = %v, want ErrUnknown", err)
		}
	}
}

func TestFullDiskRefusesWritesUntilSpaceIsFreed(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	u, err := s.Uploads.New("r", "")
	if err != nil {
		t.Fatal(err)
	}

	s.Space.MinReserve = func(int64) int64 { return math.MaxInt64 / 2 }
	if _, err := s.Uploads.New("r", ""); !errors.Is(err, disk.ErrNoSpace) {
		t.Errorf("starting an upload on a full disk = %v, want disk.ErrNoSpace", err)
	}
	if _, err := u.Append(-1, strings.NewReader("hello")); !errors.Is(err, disk.ErrNoSpace) {
		t.Errorf("Append on a full disk = %v, want disk.ErrNoSpace", err)
	}

	p, err := s.Partials.New(digest.FromString("hello"), 5)
	if err != nil {
		t.Fatal(err)
	}
	_, err = p.Write([]byte("hello"))
	if p.End(err); !errors.Is(err, disk.ErrNoSpace) || countFiles(t, s, "fetches") != 0 {
		t.Errorf("download onto a full disk = %v with %d files left, want disk.ErrNoSpace and none",
			err, countFiles(t, s, "fetches"))
	}

	s.Space.MinReserve = nil
	if _, err := u.Append(0, strings.NewReader("hello")); err != nil {
		t.Errorf("Append after space was freed = %v, want success", err)
	}
	if err := u.Commit(digest.FromString("hello")); err != nil {
		t.Error(err)
	}

	if err := p.Close(); err != nil {
		t.Error(err)
	}
}

func TestPartialDownloadIsResumedAndVerified(t *testing.T) {
	dir := t.TempDir()
	d := digest.FromString("hello")
	p, err := open(t, dir).Partials.New(d, 5)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.Write([]byte("hel")); err != nil {
		t.Fatal(err)
	}
	p.End(errors.New("cut"))

	again, err := p.s.Partials.New(d, 5)
	if err != nil || again.Size() != 3 {
		t.Fatalf("size of the reopened download = %d, %v; want 3", again.Size(), err)
	}
	if err := errors.Join(p.Close(), again.Close()); err != nil {
		t.Fatal(err)
	}

	s := open(t, dir)
	if p, err = s.Partials.New(d, 5); err != nil {
		t.Fatal(err)
	}
	if err := p.Resume(t.Context()); err != nil || p.Size() != 3 {
		t.Fatalf("size after Resume = %d, %v; want 3", p.Size(), err)
	}

	waited := make(chan int64, 1)
	go func() {
		size, _, _ := p.WaitFor(context.WithoutCancel(t.Context()), 3)
		waited <- size
	}()
	if _, err := p.Write([]byte("lo")); err != nil {
		t.Fatal(err)
	}
	if size := <-waited; size != 5 {
		t.Errorf("WaitFor returned the size %d, want 5", size)
	}

	if _, err := p.Write([]byte("!")); err == nil {
		t.Error("a write beyond the blob's size succeeded, want an error")
	}

	if err := p.Finish(); err != nil {
		t.Fatal(err)
	}
	p.End(nil)
	if _, done, err := p.WaitFor(t.Context(), 5); !done || err != nil {
		t.Errorf("WaitFor after the download: done = %t, %v; want true", done, err)
	}
	if got := read(t, s, d); string(got) != "hello" || countFiles(t, s, "fetches") != 0 {
		t.Errorf("content = %q with %d partial files left, want hello and none", got, countFiles(t, s, "fetches"))
	}

	bad, err := s.Partials.New(digest.FromString("other"), 5)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := bad.Write([]byte("wrong")); err != nil {
		t.Fatal(err)
	}

	var damaged *DamagedError
	if err := bad.Finish(); !errors.As(err, &damaged) || countFiles(t, s, "fetches") != 0 {
		t.Errorf("Finish with the wrong content = %v, want a DamagedError and the file removed", err)
	}
}

func TestRepeatedUploadKeepsTheExistingFile(t *testing.T) {
	s := open(t, t.TempDir())
	d := upload(t, s, nil) // An empty blob is valid.
	before, err := os.Stat(s.blobPath(d))
	if err != nil {
		t.Fatal(err)
	}
	upload(t, s, nil)
	after, err := os.Stat(s.blobPath(d))
	if err != nil || !os.SameFile(before, after) {
		t.Errorf("the blob's file was replaced or is missing after a repeated upload (%v), want the same file", err)
	}
	if blobs, _ := s.Count(); blobs != 1 {
		t.Errorf("the store counts %d blobs, want 1", blobs)
	}
	if err := s.Release(d); err != nil || countFiles(t, s, "removed") != 1 {
		t.Errorf("Release = %v, want nil and one file in removed/", err)
	}
}

// No digest or upload ID of a client may lead outside the store.
func FuzzPaths(f *testing.F) {
	f.Add("sha256:../../etc/passwd")
	f.Add("../../x")
	f.Add("sha256:" + strings.Repeat("a", 64))

	f.Fuzz(func(t *testing.T, name string) {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "secret"), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		s := open(t, filepath.Join(dir, "store"))

		if _, err := s.Stat(digest.Digest(name)); !errors.Is(err, ErrUnknown) {
			t.Errorf("Stat(%q) = %v, want ErrUnknown", name, err)
		}
		if f, err := s.Open(digest.Digest(name)); err == nil {
			_ = f.Close()
			t.Errorf("Open(%q) succeeded, want an error", name)
		}
		if _, err := s.Uploads.Find("r", name); !errors.Is(err, ErrUploadUnknown) {
			t.Errorf("Uploads.Find(%q) = %v, want ErrUploadUnknown", name, err)
		}
	})
}

func BenchmarkCommit(b *testing.B) {
	for _, size := range []int{4 << 10, 64 << 20} {
		b.Run(sizeLabel(size), func(b *testing.B) {
			s := open(b, b.TempDir())
			data := bytes.Repeat([]byte("pier"), size/4)
			b.SetBytes(int64(size))
			for i := 0; b.Loop(); i++ {
				copy(data, time.Now().String()) // Make each blob unique.
				upload(b, s, data)
			}
		})
	}
}

func sizeLabel(n int) string {
	if n < 1<<20 {
		return "4KiB"
	}
	return "64MiB"
}

func BenchmarkRead(b *testing.B) {
	s := open(b, b.TempDir())
	data := bytes.Repeat([]byte("pier"), 16<<20)
	d := upload(b, s, data)

	b.SetBytes(int64(len(data)))
	for b.Loop() {
		f, err := s.Open(d)
		if err != nil {
			b.Fatal(err)
		}

		for at := int64(0); at < f.Size(); {
			part, n, err := f.Part(at, f.Size())
			if err != nil {
				b.Fatal(err)
			}
			if _, err := io.Copy(io.Discard, part); err != nil {
				b.Fatal(err)
			}
			at += n
		}
		_ = f.Close()
	}
}

// An upload must fail if the store has a damaged file for the same blob and can't move that file to quarantine.
func TestUploadFailsIfTheDamagedFileCannotBeQuarantined(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir)
	data := []byte("good")
	d := upload(t, s, data)

	if err := errors.Join(os.Remove(filepath.Join(dir, "quarantine")),
		os.WriteFile(filepath.Join(dir, "quarantine"), nil, 0o600),
		os.WriteFile(s.blobPath(d), []byte("evil"), 0o600)); err != nil {
		t.Fatal(err)
	}

	u, err := s.Uploads.New("r", "")
	if err == nil {
		_, err = u.Append(-1, bytes.NewReader(data))
	}
	if err != nil {
		t.Fatal(err)
	}

	if err = u.Commit(d); err == nil {
		t.Error("Commit succeeded although the damaged file couldn't be replaced")
	}
}

// The checksums in memory must be bounded, because clients can push any number of tiny blobs.
func TestChecksumsTakeBoundedMemory(t *testing.T) {
	tier.Full(t)

	s := open(t, t.TempDir())
	for i := range maxVerified + 1000 {
		s.remember(digest.FromString(strconv.Itoa(i)), fileVersion{}, []uint32{0})
	}
	if n := s.verified.Len(); n > maxVerified {
		t.Errorf("%d blobs have checksums in memory, want at most %d", n, maxVerified)
	}
}

// Uploads must recreate the blob directory if an operator has removed it while the node is running.
func TestRemovedFolderIsMadeAgain(t *testing.T) {
	s := open(t, t.TempDir())
	for range 2 {
		d := upload(t, s, []byte("blob"))
		if _, err := s.Stat(d); err != nil {
			t.Fatal(err)
		}
		if err := os.RemoveAll(s.path("blobs", "sha256")); err != nil {
			t.Fatal(err)
		}
	}
}

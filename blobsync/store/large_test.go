package store

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
	"pier/test/kit/stranger"
	"pier/test/kit/tier"
)

// openLarge opens a store with low size thresholds: it saves checksum files for blobs of 256 KiB or more, and saves an
// upload's hash state after each MiB.
func openLarge(t *testing.T, dir string) *Store {
	t.Helper()
	s := open(t, dir)
	s.largeSize = pieceSize / hashStateInterval
	return s
}

func randomBytes(n int, seed byte) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

// must ends the test if any of the errors isn't nil.
func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// flipByte changes a byte of a file, but keeps its modification time.
func flipByte(t *testing.T, path string, at int64) {
	t.Helper()
	info, err := os.Stat(path)
	must(t, err)
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	must(t, err)
	b := []byte{0}
	_, err = f.ReadAt(b, at)
	must(t, err)
	_, err = f.WriteAt([]byte{b[0] ^ 1}, at)
	must(t, err, f.Close(), os.Chtimes(path, time.Time{}, info.ModTime()))
}

func isDamaged(err error) bool {
	_, ok := errors.AsType[*DamagedError](err)
	return ok
}

// After a restart, the store trusts a blob's saved checksums instead of hashing the whole file. It therefore finds
// damage in the last piece only when a client reads that piece.
func TestStoredChecksumsAvoidRehashingAfterARestart(t *testing.T) {
	dir, data := t.TempDir(), randomBytes(2*pieceSize+5, 1)
	d := upload(t, openLarge(t, dir), data)
	s := openLarge(t, dir)
	s.inPageCache = func(*os.File, int64, int64) bool { return true }
	flipByte(t, s.blobPath(d), 2*pieceSize)
	if !s.HasReplica(d, int64(len(data))) {
		t.Fatal("HasReplica = false, want it to trust the stored checksums without reading the file")
	}
	f, err := s.Open(d)
	must(t, err)
	got, err := readAll(f)
	if must(t, f.Close()); !isDamaged(err) || !bytes.Equal(got, data[:2*pieceSize]) {
		t.Errorf("read = %d bytes, %v; want the two intact pieces and a DamagedError", len(got), err)
	}
	if countFiles(t, s, "quarantine") != 1 || countFiles(t, s, "checksums") != 0 {
		t.Error("the damaged file isn't in quarantine, or its checksums weren't removed")
	}
}

func TestInvalidChecksumFilesAreIgnored(t *testing.T) {
	tier.Full(t)

	data, other := randomBytes(pieceSize+5, 1), randomBytes(pieceSize+5, 2)
	d := digest.FromBytes(data)

	for name, spoil := range map[string]func(path string, r storedChecksums){
		"empty":   func(path string, _ storedChecksums) { must(t, os.Truncate(path, 0)) },
		"damaged": func(path string, _ storedChecksums) { flipByte(t, path, 0) },
		"short":   func(path string, r storedChecksums) { r.Sums = r.Sums[:1]; must(t, writeRecord(path, r)) },
		"of another blob": func(path string, r storedChecksums) {
			r.Digest = digest.FromBytes(other)
			must(t, writeRecord(path, r))
		},
		"of another file": func(path string, r storedChecksums) { r.Version.Mtime++; must(t, writeRecord(path, r)) },
	} {
		for _, good := range []bool{true, false} {
			dir := t.TempDir()
			upload(t, openLarge(t, dir), data)

			s, record := openLarge(t, dir), storedChecksums{}
			readRecord(s.pathIn("checksums", d), &record)
			version := record.Version
			if !good { // Damage the blob, and store checksums that match the damaged content.
				flipByte(t, s.blobPath(d), 0)
				h := newHasher(digest.SHA256)
				_, _ = h.Write(append([]byte{data[0] ^ 1}, data[1:]...))
				record.Sums = h.sums
				must(t, writeRecord(s.pathIn("checksums", d), record))
			}

			spoil(s.pathIn("checksums", d), record)
			if good && (!bytes.Equal(read(t, s, d), data) || s.loadChecksums(d, version) == nil) {
				t.Errorf("checksum file %s: the intact blob was read incorrectly, or its checksums weren't rebuilt", name)
			} else if _, err := s.Open(d); !good && !isDamaged(err) {
				t.Errorf("checksum file %s: opening the damaged blob = %v, want a DamagedError", name, err)
			}
		}
	}
}

func TestIntactBlobSurvivesWrongStoredChecksums(t *testing.T) {
	dir, data := t.TempDir(), randomBytes(pieceSize, 1)
	d := upload(t, openLarge(t, dir), data)
	s, record := openLarge(t, dir), storedChecksums{}
	readRecord(s.pathIn("checksums", d), &record)
	record.Sums[0]++
	must(t, writeRecord(s.pathIn("checksums", d), record))
	f, err := s.Open(d)
	must(t, err)
	_, _ = readAll(f) // This read may fail because of the wrong checksum.
	must(t, f.Close())
	if !bytes.Equal(read(t, openLarge(t, dir), d), data) {
		t.Error("the blob's content has changed after a read with wrong checksums")
	}
}

func TestUploadReplacesADamagedFileWithChecksums(t *testing.T) {
	dir, data := t.TempDir(), randomBytes(pieceSize+5, 1)
	d := upload(t, openLarge(t, dir), data)
	s := openLarge(t, dir)
	flipByte(t, s.blobPath(d), pieceSize)
	if upload(t, s, data); !bytes.Equal(read(t, s, d), data) {
		t.Error("the blob is still damaged after a new upload, want the uploaded content")
	}
}

func TestChecksumsAreRemovedWithTheirBlob(t *testing.T) {
	dir := t.TempDir()
	s := openLarge(t, dir)
	released, deleted := upload(t, s, randomBytes(pieceSize, 1)), upload(t, s, randomBytes(pieceSize, 2))
	upload(t, s, []byte("small"))
	stranger.HardLink(t, s.pathIn("checksums", released))
	if must(t, s.Release(released), os.Remove(s.blobPath(deleted))); countFiles(t, s, "checksums") != 1 {
		t.Error("the checksums of a released blob weren't removed")
	}
	if countFiles(t, openLarge(t, dir), "checksums") != 0 {
		t.Error("the checksums of a deleted file weren't removed at the next start")
	}
}

// startUpload creates an upload and appends the bodies to it.
func startUpload(t *testing.T, s *Store, alg digest.Algorithm, bodies ...[]byte) *Upload {
	t.Helper()
	u, err := s.Uploads.New("r", alg)
	must(t, err)
	appendAll(t, u, bodies...)
	return u
}

func appendAll(t *testing.T, u *Upload, bodies ...[]byte) {
	t.Helper()
	for _, body := range bodies {
		_, err := u.Append(-1, bytes.NewReader(body))
		must(t, err)
	}
}

// afterRestart reopens the store, and returns the same upload from it.
func afterRestart(t *testing.T, u *Upload) *Upload {
	t.Helper()
	u, err := openLarge(t, u.s.cfg.Dir).Uploads.Find("r", u.ID())
	must(t, err)
	return u
}

// After a restart, an upload continues from its saved hash state, and hashes again only the bytes that weren't synced.
// The test flips a byte on either side of that boundary to see whether Commit reads it.
func TestStoredHashStateCoversOnlySyncedBytes(t *testing.T) {
	data := randomBytes(3*pieceSize, 1)
	for _, alg := range []digest.Algorithm{digest.SHA256, digest.SHA512} {
		for at, want := range map[int64]error{2*pieceSize - 1: nil, 2 * pieceSize: ErrDigestMismatch} {
			s, synced := openLarge(t, t.TempDir()), int64(0)
			s.fsync = func(f *os.File) error {
				info, err := f.Stat()
				synced = info.Size()
				return err
			}

			u := startUpload(t, s, alg, data[:2*pieceSize+5])
			if synced != 2*pieceSize {
				t.Errorf("%d bytes were synced, want %d", synced, 2*pieceSize)
			}

			flipByte(t, u.path(), at)
			u = afterRestart(t, u)
			appendAll(t, u, data[2*pieceSize+5:])
			if err := u.Commit(alg.FromBytes(data)); !errors.Is(err, want) {
				t.Fatalf("Commit with %s after changing byte %d = %v, want %v", alg, at, err, want)
			}

			if f, err := u.s.Open(alg.FromBytes(data)); err == nil {
				if got, err := readAll(f); !isDamaged(errors.Join(err, f.Close())) || len(got) != pieceSize {
					t.Errorf("read of a damaged file = %d bytes, %v; want one piece and a DamagedError", len(got), err)
				}
			}

			if _ = u.Cancel(); countFiles(t, s, "uploads") != 0 {
				t.Error("files remain in uploads/ after Cancel, want none")
			}
		}
	}
}

func TestFailedFsyncStoresNoHashState(t *testing.T) {
	s := openLarge(t, t.TempDir())
	s.fsync = func(*os.File) error { return syscall.EIO }
	_, err := startUpload(t, s, "").Append(-1, bytes.NewReader(randomBytes(pieceSize, 1)))
	if !errors.Is(err, ErrLost) || countFiles(t, s, "uploads") != 0 {
		t.Errorf("Append with a failing fsync left %d files and returned %v, want none and ErrLost",
			countFiles(t, s, "uploads"), err)
	}
}

func TestHashStateOfOtherBytesIsIgnored(t *testing.T) {
	old, data := randomBytes(pieceSize, 1), randomBytes(pieceSize+5, 2)

	t.Run("the file is shorter", func(t *testing.T) {
		u := startUpload(t, openLarge(t, t.TempDir()), "", old)
		must(t, os.Truncate(u.path(), 0))
		u = afterRestart(t, u)
		u.s.largeSize = defaultLargeSize // Keep the store from saving a new hash state over the old one.
		appendAll(t, u, data)
		must(t, afterRestart(t, u).Commit(digest.FromBytes(data)))
	})

	t.Run("a body was repeated", func(t *testing.T) {
		u := startUpload(t, openLarge(t, t.TempDir()), "", old[:pieceSize/2], data)
		must(t, u.Commit(digest.FromBytes(data)))
		if state := u.State(); state.Open || state.Digest != "" {
			t.Errorf("upload state = %+v, want it closed without a digest, so that tailers discard their bytes", state)
		}
	})

	t.Run("the upload is gone", func(t *testing.T) {
		u := startUpload(t, openLarge(t, t.TempDir()), "", old)
		if must(t, os.Remove(u.path())); countFiles(t, open(t, u.s.cfg.Dir), "uploads") != 0 {
			t.Error("the hash state of a deleted upload wasn't removed")
		}
	})
}

// newTailedFile creates a local copy of another node's running upload, with the given data.
func newTailedFile(t *testing.T, s *Store, data []byte) *TailedFile {
	t.Helper()
	name := uploadName("r", "6ba7b810-9dad-11d1-80b4-00c04fd430c8")
	f, err := s.Tailed.New(UploadState{Name: name, Algorithm: digest.SHA256})
	must(t, err)
	t.Cleanup(func() { _ = f.Close() })
	_, err = f.Write(data)
	must(t, err)
	return f
}

func TestDownloadAdoptsATailedFile(t *testing.T) {
	for alg, wantReads := range map[digest.Algorithm]int{digest.SHA256: 0, digest.SHA512: 1} {
		s, d, reads := open(t, t.TempDir()), alg.FromString("hello"), 0
		s.dropPageCache = func(*os.File) { reads++ }
		p, err := s.Partials.New(d, 5)
		must(t, err)
		if p.Adopt(newTailedFile(t, s, []byte("too long"))) || !p.Adopt(newTailedFile(t, s, []byte("hel"))) {
			t.Fatal("Adopt accepted a file that is longer than the blob, or refused a prefix of it")
		}
		must(t, p.Resume(t.Context()))
		_, err = p.Write([]byte("lo"))
		must(t, err, p.Finish(), p.Close())
		if string(read(t, s, d)) != "hello" || reads != wantReads || countFiles(t, s, "followed") != 0 {
			t.Errorf("%s: the adopted file was read %d times, want %d, the content hello and no leftover file",
				alg, reads, wantReads)
		}
	}
}

func TestTailedFilesAreRemovedAtStartAndOnAFullDisk(t *testing.T) {
	s := open(t, t.TempDir())
	if newTailedFile(t, s, []byte("layer")); countFiles(t, open(t, s.cfg.Dir), "followed") != 0 {
		t.Error("the local copy of a peer's running upload still exists after a restart, want it removed")
	}
	f := newTailedFile(t, s, []byte("layer"))
	if err := s.Space.Ensure(1 << 60); !errors.Is(err, disk.ErrNoSpace) {
		t.Errorf("Space.Ensure on a full disk = %v, want disk.ErrNoSpace", err)
	}
	if left := countFiles(t, s, "followed"); left != 0 {
		t.Errorf("Space.Ensure on a full disk left %d tailed files, want none", left)
	}
	if _, err := f.Write([]byte("more")); !errors.Is(err, ErrUploadUnknown) {
		t.Errorf("write to a removed tailed file = %v, want ErrUploadUnknown", err)
	}
}

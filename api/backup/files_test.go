package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/minio/minio-go/v7"
	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
	"pier/test/kit/tier"
)

// newBucket starts an S3 server for the duration of the test, and returns a prefix in its bucket and its clock. The
// server listens on a real socket, whose address the S3 client reads from the environment.
func newBucket(t *testing.T) (*bucket, gofakes3.TimeSourceAdvancer) {
	t.Helper()
	clock := gofakes3.FixedTimeSource(time.Now())
	memory := s3mem.New(s3mem.WithTimeSource(clock))
	if err := memory.CreateBucket("backups"); err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(
		gofakes3.New(memory, gofakes3.WithTimeSource(clock), gofakes3.WithTimeSkewLimit(0)).Server())
	t.Cleanup(server.Close)
	t.Setenv("AWS_ENDPOINT_URL", server.URL)
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	b, err := Options{}.openBucket("s3://backups/a/b")
	if err != nil {
		t.Fatal(err)
	}
	return b, clock
}

// On every kind of backup target, a file is stored either completely or not at all.
func TestFilesAreWrittenAtomically(t *testing.T) {
	tier.Full(t)

	inBucket, _ := newBucket(t)
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	k := keys{names: []string{key.Recipient().String()}, recipients: []age.Recipient{
		key.Recipient(),
	}, identities: []age.Identity{key}}

	encrypt := func(to files) files {
		if err := claimTarget(t, to); err != nil {
			t.Fatal(err)
		}
		e, err := (&Target{files: to, keys: k}).encrypted(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return e
	}

	for name, to := range map[string]files{
		"directory": directory(t.TempDir()), "bucket": inBucket, "encrypted bucket": encrypt(inBucket),
	} {
		t.Run(name, func(t *testing.T) { testFiles(t, to) })
	}
}

// testFiles checks locking, writing, listing and removal on one backup target.
func testFiles(t *testing.T, at files) {
	ctx := t.Context()
	locked, unlock, err := at.lock(ctx)
	if err != nil || locked.Err() != nil {
		t.Fatalf("lock = %v with the context error %v, want neither error", err, locked.Err())
	}

	if _, _, err := at.lock(ctx); err == nil || !strings.Contains(err.Error(), "another backup is writing to") {
		t.Errorf("locking a locked target = %v, want an error about another backup", err)
	}

	broken := errors.New("broken")
	for _, size := range []int{0, 1, 65535, 65536, 65537, 17 << 20} {
		data := bytes.Repeat([]byte("x"), size)
		fill := func(w io.Writer) error { _, err := io.Copy(w, bytes.NewReader(data)); return err }

		if size > 0 {
			err := at.write(ctx, "blobs/sha256/broken", int64(size), func(w io.Writer) error {
				return errors.Join(fill(w), broken)
			})
			if !errors.Is(err, broken) {
				t.Errorf("writing %d bytes from a failing source = %v, want the source's error", size, err)
			}
			if _, err := read(ctx, at, "blobs/sha256/broken"); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("reading after a failed write of %d bytes = %v, want fs.ErrNotExist", size, err)
			}
		}

		if err := at.write(ctx, "blobs/sha256/whole", int64(size), fill); err != nil {
			t.Fatal(err)
		}
		if got, err := read(ctx, at, "blobs/sha256/whole"); err != nil || !bytes.Equal(got, data) {
			t.Errorf("read %d bytes, want the %d that were written (error: %v)", len(got), size, err)
		}
		if got, err := listFolder(ctx, at, "blobs/sha256"); err != nil || got["whole"] != int64(size) {
			t.Errorf("after writing %d bytes, listFolder = %v, %v; want the file with that size", size, got, err)
		}
	}

	if got, err := listFolder(ctx, at, "blobs"); err != nil || len(got) == 0 {
		t.Errorf("the listing of blobs = %v, %v, want at least one folder", got, err)
	}

	if err := at.remove(ctx, "blobs/sha256/"); err != nil {
		t.Error(err)
	}
	if _, err := read(ctx, at, "blobs/sha256/whole"); err != nil {
		t.Errorf("reading a file after an attempt to remove its folder = %v, want the file to remain", err)
	}

	if err := removeFolder(ctx, at, "blobs/sha256", "whole", "whole"+ageSuffix); err != nil {
		t.Error(err)
	}
	if _, err := read(ctx, at, "blobs/sha256/whole"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("reading a removed file = %v, want fs.ErrNotExist", err)
	}

	if err := unlock(); err != nil {
		t.Error(err)
	}
	if _, unlock, err = at.lock(ctx); err != nil {
		t.Fatal(err)
	}
	if err := unlock(); err != nil {
		t.Error(err)
	}
}

// The bucket lock of a killed backup expires after lockTTL. A backup that was only paused can't renew it afterwards.
func TestBucketLockOfKilledBackupExpires(t *testing.T) {
	b, clock := newBucket(t)
	killed, cancel := context.WithCancel(t.Context())
	defer cancel()
	if _, _, err := b.lock(killed); err != nil {
		t.Fatal(err)
	}

	left, err := listFolder(t.Context(), b, locksFolder)
	if err != nil || len(left) != 1 {
		t.Fatalf("lock files = %v, %v, want one", left, err)
	}

	key := b.Key(blobFile(digest.FromString("x")))
	if _, err := b.NewMultipartUpload(t.Context(), b.Bucket, key, minio.PutObjectOptions{}); err != nil {
		t.Fatal(err)
	}

	clock.Advance(lockTTL)
	_, unlock, err := b.lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unlock() }()

	for own := range left {
		if b.renew(t.Context(), locksFolder+"/"+own) == nil {
			t.Error("a paused backup renewed its expired lock, want an error")
		}
	}
	for upload := range b.ListIncompleteUploads(t.Context(), b.Bucket, b.Path, true) {
		t.Errorf("the bucket still has the incomplete upload %v, want it aborted", upload)
	}
}

// A backup may run as root, so it must not follow symbolic links that another user has placed in its directory.
func TestLinksOutOfTheDirectoryAreNotFollowed(t *testing.T) {
	ctx, at, outside := t.Context(), directory(t.TempDir()), directory(t.TempDir())
	_, unlock, err := at.lock(ctx)
	err = errors.Join(err, unlock(), write(ctx, outside, "file", []byte("kept")), at.remove(ctx, "points/"),
		os.Symlink(outside.at(""), at.at("points")), os.Symlink(outside.at("file"), at.at("blobs/sha256/a"+disk.TempSuffix)))
	if err != nil {
		t.Fatal(err)
	}

	for what, err := range map[string]error{
		"write to a linked folder":        write(ctx, at, "points/file", nil),
		"write a layout there":            at.layout(ctx, "points/a", nil),
		"remove a file of another folder": at.remove(ctx, "points/file"),
	} {
		if err == nil {
			t.Errorf("%s through a link out of the backup directory succeeded, want an error", what)
		}
	}

	if err := write(ctx, at, "blobs/sha256/a", nil); err != nil { // The write replaces the link.
		t.Error(err)
	}

	if err := at.remove(ctx, "blobs/sha512"); err != nil {
		t.Error(err)
	}
	if _, err := listFolder(ctx, at, "blobs/sha512"); err != nil {
		t.Errorf("listing a folder after an attempt to remove it as a file = %v, want the folder to remain", err)
	}

	files, err := listFolder(ctx, outside, ".")
	if err != nil || len(files) != 1 || files["file"] != 4 {
		t.Errorf("the outside directory contains %v, %v, want only its original file of 4 bytes", files, err)
	}
}

// endless is a backup target in which every file is infinitely long.
type endless struct{ files }

func (endless) open(context.Context, string) (io.ReadCloser, error) { return os.Open("/dev/zero") }

// Reading a blob from a backup fails if the file of encryption recipients never ends, so that a malicious backup server
// can't exhaust a node's memory.
func TestEndlessRecipientsFileIsRefused(t *testing.T) {
	err := (&Target{files: endless{}}).ReadBlob(t.Context(), "", io.Discard)
	if err == nil || !strings.Contains(err.Error(), "recipients is too large") {
		t.Errorf("ReadBlob = %v, want an error that the list of recipients is too large", err)
	}
}

// A file with an unreadable sector counts as damaged, so that the next backup replaces it and a restore leaves it out.
func TestUnreadableFileCountsAsDamaged(t *testing.T) {
	_, err := read(t.Context(), directory("/proc/self"), "mem") // Reading the start of this file fails with EIO.
	if !errors.Is(err, syscall.EIO) || !errors.Is(err, ErrDamaged) {
		t.Errorf("reading an unreadable file = %v, want both EIO and ErrDamaged", err)
	}
}

// Quota errors from both file systems and S3 mean that the target is full, so that old backups are deleted to free
// space.
func TestQuotaErrorsCountAsFull(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusForbidden)
		_, _ = io.WriteString(w, "<Error><Code>QuotaExceeded</Code></Error>")
	}))
	defer server.Close()

	t.Setenv("AWS_ENDPOINT_URL", server.URL)
	t.Setenv("AWS_REGION", "us-east-1")
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	b, err := Options{}.openBucket("s3://backups")
	if err != nil {
		t.Fatal(err)
	}

	for _, err := range []error{&fs.PathError{Err: syscall.EDQUOT}, write(t.Context(), b, "file", []byte("content"))} {
		if !isFull(fmt.Errorf("copy a layer: %w", err)) {
			t.Errorf("isFull(%v) = false, want true", err)
		}
	}
}

package store

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/internal/disk"
	"pier/test/kit/bubble"
)

func TestIdleUploadsExpire(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, err := Open(Config{Dir: t.TempDir(), UploadTTL: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		u, err := s.Uploads.New("r", "")
		if err != nil {
			t.Fatal(err)
		}

		time.Sleep(59 * time.Minute)
		s.Uploads.expire(s.cfg.UploadTTL)
		if _, err := s.Uploads.Find("r", u.ID()); err != nil {
			t.Fatal("the idle upload was removed before its TTL had passed")
		}

		time.Sleep(2 * time.Minute)
		s.Uploads.expire(s.cfg.UploadTTL)
		if _, err := s.Uploads.Find("r", u.ID()); !errors.Is(err, ErrUploadUnknown) || countFiles(t, s, "uploads") != 0 {
			t.Errorf("Find of an expired upload = %v, want ErrUploadUnknown and its file removed", err)
		}
	})
}

// Idle uploads are removed when the disk is full.
func TestFullDiskRemovesIdleUploads(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, err := Open(Config{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}

		idle, err := s.Uploads.New("r", "")
		if err != nil {
			t.Fatal(err)
		}

		time.Sleep(idleTTLWhenFull)
		recent, err := s.Uploads.New("r", "")
		if err != nil {
			t.Fatal(err)
		}

		time.Sleep(time.Second)
		if err := s.Space.Ensure(1 << 60); !errors.Is(err, disk.ErrNoSpace) {
			t.Fatalf("Space.Ensure of an impossible size = %v, want disk.ErrNoSpace", err)
		}

		_, gone := s.Uploads.Find("r", idle.ID())
		if _, err := s.Uploads.Find("r", recent.ID()); err != nil || !errors.Is(gone, ErrUploadUnknown) {
			t.Errorf("Find of the idle upload = %v, of the recent one = %v; want ErrUploadUnknown and nil", gone, err)
		}
	})
}

// An interrupted upload must not use up a quota until it expires. It counts again when a client continues it.
func TestIdleUploadsDontCountTowardQuotas(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, err := Open(Config{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		u, err := s.Uploads.New("r", "")
		if err != nil {
			t.Fatal(err)
		}

		want := func(n int64, when string) {
			t.Helper()
			if got := s.Uploads.Bytes(func(label string) bool { return label == "r" }); got != n {
				t.Errorf("%s, %d bytes count toward the quota, want %d", when, got, n)
			}
		}

		if _, err := u.Append(-1, strings.NewReader("pier")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(idleTTLWhenFull)
		want(4, "soon after the last byte")

		time.Sleep(time.Second)
		want(0, "after a while")

		if _, err := u.Append(-1, strings.NewReader("!")); err != nil {
			t.Fatal(err)
		}
		want(5, "after a client has continued")
	})
}

// After an interrupted request, some clients resend the whole blob to the same upload. The commit must then store the
// blob without the earlier partial data.
func TestUploadAcceptsTheWholeBlobAfterAPartialBody(t *testing.T) {
	dir := t.TempDir()
	whole := strings.Repeat("0123456789", 100_000)
	u, err := open(t, dir).Uploads.New("r", "")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := u.Append(-1, strings.NewReader(whole[:300_000])); err != nil {
		t.Fatal(err)
	}

	s := open(t, dir)
	if u, err = s.Uploads.Find("r", u.ID()); err != nil {
		t.Fatal(err)
	}
	for _, body := range []string{whole[:5], whole, ""} {
		if _, err := u.Append(-1, strings.NewReader(body)); err != nil {
			t.Fatal(err)
		}
	}

	d := digest.FromString(whole)
	if err := u.Commit(d); err != nil || u.Size() != int64(len(whole)) {
		t.Fatalf("after Commit: size %d, error %v; want %d and no error", u.Size(), err, len(whole))
	}
	if got := read(t, s, d); string(got) != whole {
		t.Errorf("the blob's %d bytes differ from the uploaded content", len(got))
	}
}

// Small reads are written together. If the client stalls, the upload's size still includes every byte that has arrived.
func TestUploadCombinesSmallWritesAndFlushesWhenStalled(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := open(t, t.TempDir())
		writes := 0
		s.Uploads.Grown = func(*Upload, int64) { writes++ }

		u := startUpload(t, s, "")
		data := randomBytes(3*bufferSize, 1)
		const stallAt = 2*bufferSize + 20_000

		body, client := io.Pipe()
		go func() {
			for record := range slices.Chunk(data[:stallAt], 16<<10) {
				_, _ = client.Write(record)
			}

			time.Sleep(time.Second)
			if u.Size() != stallAt {
				t.Errorf("size of the stalled upload = %d, want %d", u.Size(), stallAt)
			}

			_, _ = client.Write(data[stallAt : stallAt+100])
			_ = client.CloseWithError(io.ErrUnexpectedEOF)
		}()

		n, err := u.Append(0, body)
		if n != stallAt+100 || writes != 4 || !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Fatalf("Append = %d, %v in %d writes; want %d, io.ErrUnexpectedEOF in 4", n, err, writes, stallAt+100)
		}

		appendAll(t, u, data[n:])
		must(t, u.Commit(digest.FromBytes(data)))
		if !bytes.Equal(read(t, s, digest.FromBytes(data)), data) {
			t.Error("the blob differs from the uploaded content")
		}
	})
}

func TestQuotaChecksSkipFinishedUploads(t *testing.T) {
	s := open(t, t.TempDir())
	finished := startUpload(t, s, "", []byte("finished"))
	must(t, finished.Commit(digest.FromString("finished")))
	finished.Linked()
	must(t, startUpload(t, s, "", []byte("canceled")).Cancel())
	running := startUpload(t, s, "", []byte("running"))

	if visited := slices.Collect(s.Uploads.eachUnlinked); !slices.Equal(visited, []*Upload{running}) {
		t.Errorf("a quota check visits %d uploads, want only the running one", len(visited))
	}
	if n := s.Uploads.Bytes(func(string) bool { return true }); n != running.Size() {
		t.Errorf("%d bytes count toward the quota, want %d", n, running.Size())
	}
}

package store

import (
	"bytes"
	"io"
	"os"
	"slices"
	"testing"
	"testing/iotest"

	"github.com/opencontainers/go-digest"
)

// appendInterrupted appends data to an upload through a request body that then fails, as if the connection had broken.
func appendInterrupted(t *testing.T, u *Upload, data []byte) {
	t.Helper()

	if _, err := u.Append(-1, io.MultiReader(bytes.NewReader(data), iotest.ErrReader(io.ErrUnexpectedEOF))); err == nil {
		t.Fatal("Append succeeded although reading the body failed, want an error")
	}
}

// finishUpload appends the last body to an upload, and commits it. The upload's content must then equal whole.
func finishUpload(t *testing.T, u *Upload, body, whole []byte) {
	t.Helper()

	if _, err := u.Append(-1, bytes.NewReader(body)); err != nil || u.Size() != int64(len(whole)) {
		t.Fatalf("the upload has %d bytes and the error %v, want %d bytes", u.Size(), err, len(whole))
	}
	if err := u.Commit(digest.FromBytes(whole)); err != nil {
		t.Fatalf("commit the upload: %v", err)
	}
}

func TestResentBodyIsWrittenOnce(t *testing.T) {
	u := startUpload(t, open(t, t.TempDir()), "")
	whole := randomBytes(1_000_000, 1)

	for _, size := range []int{300_000, 5, 200_000, 400_000} {
		appendInterrupted(t, u, whole[:size])
	}
	finishUpload(t, u, whole, whole)
}

func TestResumedBodyIsAppendedEvenIfItMatchesTheUploadsStart(t *testing.T) {
	u := startUpload(t, open(t, t.TempDir()), "")
	zeros := make([]byte, 1_000_000)

	appendInterrupted(t, u, zeros[:300_000])
	finishUpload(t, u, zeros[u.ReportSize():], zeros)
}

// Content that repeats itself makes a continuation look like a request that is sent again.
func TestContinuationOfRepeatingContentIsAppended(t *testing.T) {
	zeros := make([]byte, 1_000_000)

	for _, sent := range []int{1, 300_000, 500_000, 900_000} {
		dir := t.TempDir()
		u := startUpload(t, open(t, dir), "")
		if _, err := u.Append(-1, bytes.NewReader(zeros[:sent])); err != nil {
			t.Fatal(err)
		}

		restarted, err := open(t, dir).Uploads.Find(u.label, u.ID())
		if err != nil {
			t.Fatal(err)
		}

		appendInterrupted(t, restarted, nil)
		finishUpload(t, restarted, zeros[sent:], zeros)
	}
}

func TestResentChunkIsWrittenOnce(t *testing.T) {
	u := startUpload(t, open(t, t.TempDir()), "")
	zeros := make([]byte, 1_000_000)
	if _, err := u.Append(-1, bytes.NewReader(zeros[:300_000])); err != nil {
		t.Fatal(err)
	}

	appendInterrupted(t, u, zeros[300_000:500_000])
	finishUpload(t, u, zeros[300_000:], zeros)
}

func TestBodyThatOnlyBeginsLikeTheFailedOneIsAppended(t *testing.T) {
	failed := randomBytes(400_000, 1)

	for _, body := range [][]byte{failed[:300_000], slices.Concat(failed[:300_000], failed)} {
		u := startUpload(t, open(t, t.TempDir()), "")
		appendInterrupted(t, u, failed)
		finishUpload(t, u, body, slices.Concat(failed, body))
	}
}

func TestFullDiskRemovesOnlyBrokenUploads(t *testing.T) {
	s := open(t, t.TempDir())
	broken, resumed, paused := startUpload(t, s, ""), startUpload(t, s, ""), startUpload(t, s, "")
	appendInterrupted(t, broken, []byte("data"))
	appendInterrupted(t, resumed, []byte("data"))
	resumed.ReportSize()

	s.reclaim(func(int64) bool { return true })

	got := []bool{broken.State().Open, resumed.State().Open, paused.State().Open}
	if want := []bool{false, true, true}; !slices.Equal(got, want) {
		t.Errorf("the broken, the resumed and the paused upload are open: %v, want %v", got, want)
	}
}

func TestRepeatedLargeUploadReplacesTheExistingFile(t *testing.T) {
	s := open(t, t.TempDir())
	s.largeSize = 1 << 20
	whole := randomBytes(2*maxUnsyncedSize, 1)
	d := digest.FromBytes(whole)

	finishUpload(t, startUpload(t, s, ""), whole, whole)
	before, _ := os.Stat(s.blobPath(d))
	finishUpload(t, startUpload(t, s, ""), whole, whole)

	if after, _ := os.Stat(s.blobPath(d)); os.SameFile(before, after) {
		t.Error("the blob still has its old file, want the upload's")
	}
	if count, _ := s.Count(); count != 1 || !bytes.Equal(read(t, s, d), whole) {
		t.Errorf("the store counts %d blobs, want one with the upload's content", count)
	}
}

func TestBlobThatIsResentAfterARestartCountsOnce(t *testing.T) {
	dir := t.TempDir()
	whole := randomBytes(1_000_000, 1)
	first := startUpload(t, open(t, dir), "")
	appendInterrupted(t, first, whole[:900_000])

	uploads := open(t, dir).Uploads
	u, err := uploads.Find(first.label, first.ID())
	if err != nil {
		t.Fatal(err)
	}

	appendInterrupted(t, u, whole[:500_000])
	if _, err := u.Append(-1, bytes.NewReader(whole)); err != nil {
		t.Fatal(err)
	}

	if got := uploads.Bytes(func(string) bool { return true }); got != int64(len(whole)) {
		t.Errorf("%d bytes count toward quotas, want %d", got, len(whole))
	}
	if err := u.Commit(digest.FromBytes(whole)); err != nil {
		t.Errorf("commit the resent blob: %v", err)
	}
}

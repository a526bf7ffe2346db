package request

import (
	"io"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pier/test/kit/bubble"
)

// LimitBody sets a time limit for the whole body, which progress doesn't extend.
func TestLimitBodyIsNotExtendedByProgress(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := &deadlines{ResponseRecorder: httptest.NewRecorder()}
		r := httptest.NewRequest("PUT", "/", slowReader{strings.NewReader(strings.Repeat("x", 3*minProgress))})
		x, r := New(w, r, time.Hour, false)
		began := time.Now()
		x.LimitBody(time.Minute)
		if _, err := io.ReadFull(r.Body, make([]byte, 2*minProgress)); err != nil {
			t.Fatal(err)
		}
		if last := w.set[len(w.set)-1]; x.body.left >= time.Minute || last.After(began.Add(2*time.Minute)) {
			t.Errorf("after progress, the body has %v left and the deadline is %v, want the one-minute limit not extended",
				x.body.left, last)
		}
		x, _ = New(w, httptest.NewRequest("GET", "/", nil), time.Hour, false)
		x.LimitBody(time.Minute) // has no effect without a body
	})
}

// slowReader takes a second for each read.
type slowReader struct{ io.Reader }

func (r slowReader) Read(p []byte) (int, error) {
	time.Sleep(time.Second)
	return r.Reader.Read(p)
}

func TestReadDeadlineIsClearedAfterTheBody(t *testing.T) {
	w := &deadlines{ResponseRecorder: httptest.NewRecorder()}
	r := httptest.NewRequest("PUT", "/", strings.NewReader(strings.Repeat("x", 3*minProgress)))
	x, r := New(w, r, time.Minute, false)
	b := x.body
	if _, err := io.ReadFull(r.Body, make([]byte, minProgress)); err != nil {
		t.Fatal(err)
	}
	if b.left != time.Minute || len(w.set) < 2 {
		t.Errorf("after progress, the body has %v left and the deadline was set %d times, want 1m and at least 2",
			b.left, len(w.set))
	}
	if _, err := io.Copy(io.Discard, r.Body); err != nil || b.count.Load() != 3*minProgress {
		t.Fatalf("read %d bytes of the body (error: %v), want %d", b.count.Load(), err, 3*minProgress)
	}
	if !w.set[len(w.set)-1].IsZero() {
		t.Error("the read deadline is still set after the whole body was read, want it cleared")
	}
}

// A file is sent in larger chunks only while the client reads quickly.
func TestFileChunkSizeAdaptsToClientSpeed(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "blob"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	synctest.Test(t, func(t *testing.T) {
		c := &fileClient{ResponseRecorder: httptest.NewRecorder(), slow: 2}
		x, _ := New(c, httptest.NewRequest("GET", "/", nil), time.Hour, false)
		const size = pieceSize + 2*firstPiece + 3*maxPiece
		if n, err := x.ReadFrom(io.LimitReader(f, size)); n != size || err != nil {
			t.Fatalf("ReadFrom = %d, %v, want %d bytes", n, err, size)
		}
		if want := []int64{firstPiece, maxPiece, maxPiece, pieceSize, firstPiece, maxPiece}; !slices.Equal(c.pieces, want) {
			t.Errorf("chunk sizes = %d, want %d", c.pieces, want)
		}
	})
}

// fileClient records the size of each chunk of a file without reading it. It delays one of the chunks.
type fileClient struct {
	*httptest.ResponseRecorder
	pieces []int64
	slow   int // the index of the delayed chunk
}

func (c *fileClient) ReadFrom(src io.Reader) (int64, error) {
	if len(c.pieces) == c.slow {
		<-time.After(time.Second)
	}
	l := src.(*io.LimitedReader)
	n := l.N
	l.N = 0
	c.pieces = append(c.pieces, n)
	return n, nil
}

type deadlines struct {
	*httptest.ResponseRecorder
	set []time.Time
}

func (d *deadlines) SetReadDeadline(t time.Time) error {
	d.set = append(d.set, t)
	return nil
}

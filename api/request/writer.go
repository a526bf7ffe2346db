package request

import (
	"cmp"
	"io"
	"math"
	"net/http"
	"os"
	"time"
)

const (
	// A file is sent in pieces, beginning with firstPiece. If the client receives a piece within fastTime, the next one is
	// four times as large, up to maxPiece. Otherwise the next one has pieceSize.
	firstPiece = 256 << 10
	maxPiece   = 1 << 20
	fastTime   = 100 * time.Millisecond
)

// writer is a ResponseWriter that requires the client to read each piece within the idle time. It keeps the
// connection's features: sendfile through ReadFrom, Flush, and the rest through Unwrap.
type writer struct {
	http.ResponseWriter
	progress
	idle   time.Duration
	head   bool // the request is a HEAD: net/http drops the body
	status int
	sent   int64
	piece  int64 // size of the next piece of a file; 0 before the first
}

// SetIdle sets how long the client may take for each piece of the answer.
func (w *writer) SetIdle(d time.Duration) { w.idle = d }

// Status returns the status of the answer, or 200 if there was none.
func (w *writer) Status() int {
	w.setDefaultStatus()
	return w.status
}

// Answered reports whether an answer has begun.
func (w *writer) Answered() bool { return w.status != 0 }

// Sent returns how many bytes of the answer's body were sent.
func (w *writer) Sent() int64 { return w.sent }

func (w *writer) setDefaultStatus() {
	if w.status == 0 {
		w.status = http.StatusOK
	}
}

func (w *writer) WriteHeader(status int) {
	if w.status == 0 && status >= 200 {
		w.status = status
	}
	w.ResponseWriter.WriteHeader(status)
}

// Write sends p in pieces, each within the idle time.
func (w *writer) Write(p []byte) (sent int, err error) {
	w.setDefaultStatus()
	for err == nil && len(p) > 0 {
		w.beginPiece()
		var n int
		n, err = w.ResponseWriter.Write(p[:min(len(p), pieceSize)])
		w.endPiece(int64(n))
		sent, p = sent+n, p[n:]
	}
	return sent, err
}

// ReadFrom passes a file to the connection in pieces, as Write does. The connection sends them without copying them
// through this process, and a fast client gets larger pieces. Any other source is read between the pieces, so that the
// time for reading it doesn't count as the client's.
func (w *writer) ReadFrom(src io.Reader) (sent int64, err error) {
	all, ok := src.(*io.LimitedReader)
	if !ok {
		all = &io.LimitedReader{R: src, N: math.MaxInt64}
	}
	if _, ok := all.R.(*os.File); !ok {
		return io.CopyBuffer(struct{ io.Writer }{w}, all, make([]byte, min(pieceSize, max(all.N, 1))))
	}
	w.setDefaultStatus()
	for more := true; more && err == nil && all.N > 0; {
		size := cmp.Or(w.piece, firstPiece)
		piece := &io.LimitedReader{R: all.R, N: min(all.N, size)}
		began := w.beginPiece()
		var n int64
		n, err = io.Copy(w.ResponseWriter, piece)
		w.endPiece(n)
		if time.Since(began) >= fastTime {
			w.piece = pieceSize
		} else if n == size {
			w.piece = min(4*size, maxPiece)
		}
		sent, all.N, more = sent+n, all.N-n, piece.N == 0
	}
	return sent, err
}

// beginPiece gives the client the idle time for the next piece, and returns its start.
func (w *writer) beginPiece() time.Time {
	now := time.Now()
	w.begin(now)
	w.responding.Store(true)
	w.extendWrite(now.Add(w.idle))
	return now
}

func (w *writer) endPiece(n int64) {
	w.end(n)
	if !w.head {
		w.sent += n
	}
}

// Flush sends buffered bytes.
func (w *writer) Flush() {
	w.beginPiece()
	_ = w.control.Flush()
	w.endPiece(0)
}

// Unwrap lets http.ResponseController reach the connection.
func (w *writer) Unwrap() http.ResponseWriter { return w.ResponseWriter }

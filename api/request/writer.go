package request

import (
	"cmp"
	"io"
	"math"
	"net/http"
	"os"
	"time"
)

// A file is sent in pieces whose size adapts to the client's speed, starting at firstPiece bytes. If the client
// receives a piece within fastTime, the next piece is four times as large, up to maxPiece. Otherwise the size drops to
// pieceSize.
const (
	firstPiece = 256 << 10
	maxPiece   = 1 << 20
	fastTime   = 100 * time.Millisecond
)

// writer is an http.ResponseWriter that sends the response in pieces, and requires the client to read each piece within
// the idle timeout. The features of the wrapped writer remain available: sendfile through ReadFrom, flushing through
// Flush, and all others through Unwrap.
type writer struct {
	http.ResponseWriter
	progress

	// CopyOverTLS replaces io.Copy for the large pieces of a file, because TLS rules out sendfile. It may be nil.
	CopyOverTLS func(io.Writer, io.Reader) (int64, error)

	idle       time.Duration // the idle timeout
	head       bool          // the method is HEAD, so net/http discards the body
	firstWrite time.Time     // when the first piece of the response was written
	status     int           // the status code, or 0 until the response has begun
	sent       int64         // the number of body bytes sent
	piece      int64         // the size of the next piece of a file; 0 means firstPiece

	writeFailed bool // the client has hung up, or has stopped reading
}

// SetIdle sets the idle timeout of the response, which is how long the client may take to receive each piece of it.
func (w *writer) SetIdle(d time.Duration) { w.idle = d }

// Status returns the response's status code. Call it only after the handler has returned: if nothing has been written,
// Status records and returns 200, as net/http does.
func (w *writer) Status() int {
	w.setDefaultStatus()
	return w.status
}

// Answered reports whether the response has begun, after which its status can no longer change.
func (w *writer) Answered() bool { return w.status != 0 }

// Sent returns how many bytes of the response body have been sent.
func (w *writer) Sent() int64 { return w.sent }

func (w *writer) setDefaultStatus() {
	if w.status == 0 {
		w.status = http.StatusOK
	}
}

// WriteHeader sends the status code, and records the first one that isn't informational (1xx).
func (w *writer) WriteHeader(status int) {
	if w.status == 0 && status >= 200 {
		w.status = status
	}
	w.ResponseWriter.WriteHeader(status)
}

// Write sends p in pieces. It fails if the client doesn't accept a piece within the idle timeout.
func (w *writer) Write(p []byte) (int, error) {
	w.setDefaultStatus()

	sent := 0
	for sent < len(p) {
		piece := p[sent:min(sent+pieceSize, len(p))]

		w.beginPiece()
		n, err := w.ResponseWriter.Write(piece)
		w.endPiece(int64(n))

		sent += n
		if err != nil {
			w.writeFailed = true
			return sent, err
		}
	}

	return sent, nil
}

// ReadFrom sends the contents of src in pieces, using sendfile if src is a file. It fails if reading src fails, or if
// the client doesn't accept a piece within the idle timeout.
func (w *writer) ReadFrom(src io.Reader) (int64, error) {
	limited, ok := src.(*io.LimitedReader)
	if !ok {
		limited = &io.LimitedReader{R: src, N: math.MaxInt64}
	}

	if _, isFile := limited.R.(*os.File); isFile {
		return w.sendFile(limited)
	}

	// Other sources go through Write, so that the time spent reading them isn't blamed on the client. The struct hides
	// this method from io.CopyBuffer, which would otherwise call it again.
	buf := make([]byte, min(pieceSize, max(limited.N, 1)))
	return io.CopyBuffer(struct{ io.Writer }{w}, limited, buf)
}

// sendFile hands a file to the connection piece by piece, so that the kernel can send it without copying it through
// this process. A fast client gets larger pieces.
func (w *writer) sendFile(file *io.LimitedReader) (int64, error) {
	w.setDefaultStatus()

	var sent int64
	for file.N > 0 {
		size := cmp.Or(w.piece, firstPiece)
		piece := &io.LimitedReader{R: file.R, N: min(file.N, size)}

		// A slow client gets small pieces, so it ties up a large buffer only once.
		copyPiece := io.Copy
		if w.CopyOverTLS != nil && piece.N > pieceSize {
			copyPiece = w.CopyOverTLS
		}

		start := w.beginPiece()
		n, err := copyPiece(w.ResponseWriter, piece)
		w.endPiece(n)

		if time.Since(start) >= fastTime {
			w.piece = pieceSize
		} else if n == size {
			w.piece = min(4*size, maxPiece)
		}

		sent += n
		file.N -= n

		endOfFile := piece.N != 0
		if err != nil || endOfFile {
			return sent, err
		}
	}

	return sent, nil
}

// beginPiece starts the idle timeout for the next piece of the response, and returns the current time.
func (w *writer) beginPiece() time.Time {
	now := time.Now()
	w.begin(now)
	if !w.responding.Swap(true) {
		w.firstWrite = now
	}
	w.extendWrite(now.Add(w.idle))
	return now
}

// endPiece records that n bytes of the response were written.
func (w *writer) endPiece(n int64) {
	w.end(n)
	if !w.head {
		w.sent += n
	}
}

// Flush sends any buffered bytes to the client, subject to the idle timeout.
func (w *writer) Flush() {
	w.beginPiece()
	_ = w.control.Flush()
	w.endPiece(0)
}

// Unwrap returns the wrapped ResponseWriter, so that an http.ResponseController can reach the connection.
func (w *writer) Unwrap() http.ResponseWriter { return w.ResponseWriter }

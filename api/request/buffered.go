package request

import (
	"bytes"
	"net/http"
)

// SendBuffered calls respond with a ResponseWriter that buffers the body, and sends the body once respond has returned.
// The memory that respond uses, such as a compressor's tables, can then be freed while a slow client is still reading.
// Write errors are ignored.
func SendBuffered(w http.ResponseWriter, respond func(http.ResponseWriter)) {
	buffered := bufferedWriter{ResponseWriter: w}
	respond(&buffered)

	if buffered.body.Len() > 0 {
		_, _ = w.Write(buffered.body.Bytes())
	}
}

type bufferedWriter struct {
	http.ResponseWriter
	body bytes.Buffer
}

func (w *bufferedWriter) Write(p []byte) (int, error) { return w.body.Write(p) }

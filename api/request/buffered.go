package request

import (
	"bytes"
	"net/http"
)

// SendBuffered calls answer, and sends the body afterwards. So the memory that answer uses, such as a compressor's
// tables, can be freed while the client reads.
func SendBuffered(w http.ResponseWriter, answer func(http.ResponseWriter)) {
	b := bufferedWriter{ResponseWriter: w}
	answer(&b)
	if b.body.Len() > 0 {
		_, _ = w.Write(b.body.Bytes())
	}
}

type bufferedWriter struct {
	http.ResponseWriter
	body bytes.Buffer
}

func (w *bufferedWriter) Write(p []byte) (int, error) { return w.body.Write(p) }

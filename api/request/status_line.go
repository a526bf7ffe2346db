package request

import (
	"bytes"
	"io"
	"net/http"
	"strconv"
	"time"

	"pier/api/apierr"
)

// Docker, containerd and skopeo drop the body of a 5xx response, and show their users only its status line. A refusal
// that needs an operator therefore names the remedy in that line too. net/http has no way to set the line's text, so
// this file takes over the connection.

// unprovenText is the text of the status line for model.ErrUnproven.
const unprovenText = "Service Unavailable (no quorum; `pier cluster serve-stale` on a node lets it serve pulls)"

// writeWithStatusText sends an error with the given text in its status line, and closes the connection. It reports
// whether that was possible, and otherwise sends nothing. HTTP/2 has no such text, and closing the connection of a
// request with a body could destroy the response.
func (info *Info) writeWithStatusText(r *http.Request, response *apierr.Error, text string) bool {
	if r.ProtoMajor != 1 || r.ContentLength != 0 {
		return false
	}

	conn, buffered, err := info.control.Hijack()
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }()

	recorded := recordedResponse{header: info.Header()}
	response.Write(&recorded)
	info.status = response.Status

	message := http.Response{
		Request:    r,
		ProtoMajor: 1, ProtoMinor: 1,
		StatusCode: response.Status,
		Status:     strconv.Itoa(response.Status) + " " + text,
		Header:     recorded.header,
		Close:      true,

		ContentLength: int64(recorded.Len()),
		Body:          io.NopCloser(&recorded),
	}

	// If any of these steps fails, the client has left.
	_ = conn.SetWriteDeadline(time.Now().Add(info.idle))
	_ = message.Write(buffered)
	_ = buffered.Flush()
	return true
}

// recordedResponse is an http.ResponseWriter that keeps the header and the body.
type recordedResponse struct {
	bytes.Buffer
	header http.Header
}

func (r *recordedResponse) Header() http.Header { return r.header }

func (*recordedResponse) WriteHeader(int) {}

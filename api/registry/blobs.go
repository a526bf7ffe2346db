package registry

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"pier/api/access"
	"pier/api/apierr"
	"pier/blobsync"
	"pier/fsm"
)

// maxRanges is how many ranges of a blob a request may ask for. Since Go 1.26.11, http.ServeContent sends the whole
// blob if there are more than 200. Podman asks for up to 1,024, and retries with half as many after status 400.
const maxRanges = 200

const (
	typeBytes     = "application/octet-stream"
	headerDigest  = "Docker-Content-Digest"
	headerSubject = "OCI-Subject"
)

// blobs answers requests for blobs.
type blobs struct{ *base }

// writeBlobHeader sends the header of a whole blob.
func writeBlobHeader(w http.ResponseWriter, size int64) {
	w.Header().Set("Accept-Ranges", "bytes")
	w.Header().Set("Content-Length", strconv.FormatInt(size, 10))
	w.WriteHeader(http.StatusOK)
}

// get sends a blob or ranges of it.
func (g *blobs) get(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	b, open, err := g.findBlob(r, rt, s)
	if err != nil {
		return err
	}
	if done, err := describeContent(w, r, rt, s, typeBytes, b.Digest); done || err != nil {
		return err
	}
	w.Header().Set("Location", rt.link(nil)) // Ollama expects a redirect, and reads this header also after a 200
	if r.Method == http.MethodHead {
		writeBlobHeader(w, b.Size)
		return nil
	}
	if b.Size == 0 || !strings.HasPrefix(r.Header.Get("Range"), "bytes=") {
		r.Header.Del("Range") // HTTP ignores such a range, but http.ServeContent refuses it
	}
	if strings.Count(r.Header.Get("Range"), ",") >= maxRanges {
		return apierr.New(400, apierr.RangeInvalid, "at most %d ranges are allowed; ask for fewer, larger ones", maxRanges)
	}
	done, err := s.Request.BeginTransfer(r.Context(), b.Size)
	if err != nil {
		return err
	}
	defer done()
	ranges := r.Header.Get("Range") != ""
	src, stored, err := open(r.Context(), b, ranges)
	if err != nil {
		return err
	}
	defer func() { _ = src.Close() }()
	if ranges {
		err = sendRanges(w, r, src, b.Size)
	} else {
		writeBlobHeader(w, b.Size)
		err = sendBlob(w, src, b.Size, stored)
	}
	if err == nil {
		return nil
	}
	if network, ok := errors.AsType[*net.OpError](err); ok && network.Op != "read" && network.Op != "dial" {
		return fmt.Errorf("%w: %w", apierr.ErrClientGone, err)
	}
	return fmt.Errorf("send a blob: %w", err)
}

// sendBlob sends a whole blob. It calls stored before the last byte or after a failure, unless stored is nil.
func sendBlob(w io.Writer, src *blobsync.Reader, size int64, stored func()) error {
	if stored != nil && size > 0 {
		_, err := src.Send(w, size-1)
		if stored(); err != nil {
			return err
		}
		size = 1
	}
	_, err := src.Send(w, size)
	return err
}

// sendRanges answers with the ranges that the request asks for.
func sendRanges(w http.ResponseWriter, r *http.Request, src *blobsync.Reader, size int64) error {
	r.Header.Del("If-Match") // describe has checked it, and http.ServeContent refuses W/
	out := &rangeWriter{ResponseWriter: w}
	http.ServeContent(out, r, "", time.Time{}, src)
	if out.refused {
		w.Header().Set("Content-Range", fmt.Sprintf("bytes */%d", size))
		return apierr.New(416, apierr.RangeInvalid, "the range is outside this content, which has %d bytes", size)
	}
	return out.err
}

// rangeWriter is the ResponseWriter for http.ServeContent, which ignores errors and writes refusals as plain text.
type rangeWriter struct {
	http.ResponseWriter
	refused bool
	err     error
}

func (b *rangeWriter) WriteHeader(status int) {
	if b.refused = status >= http.StatusBadRequest; !b.refused {
		b.ResponseWriter.WriteHeader(status)
	}
}

// Write drops the text that http.ServeContent writes when it refuses a range.
func (b *rangeWriter) Write(p []byte) (int, error) { return len(p), nil }

// ReadFrom sends the content. src is a limited reader of the blob, or of a pipe if there are several ranges.
func (b *rangeWriter) ReadFrom(src io.Reader) (sent int64, err error) {
	all := src.(*io.LimitedReader)
	if blob, ok := all.R.(*blobsync.Reader); ok {
		sent, b.err = blob.Send(b.ResponseWriter, all.N)
	} else {
		sent, b.err = io.Copy(b.ResponseWriter, src)
	}
	return sent, b.err
}

// delete removes the blob from the repository.
func (g *blobs) delete(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	err := g.images.Blobs.Delete(r.Context(), s.Who(), rt.repo, rt.digest)
	if _, referenced := errors.AsType[*fsm.ReferencedError](err); referenced {
		w.Header().Set("Allow", "GET, HEAD")
	}
	if err != nil {
		return err
	}
	return accepted(w)
}

// accepted answers 202 without a body.
func accepted(w http.ResponseWriter) error {
	w.Header().Set("Content-Length", "0")
	w.WriteHeader(http.StatusAccepted)
	return nil
}

// parseOffset parses digits. If the number is too large, it returns the maximum.
func parseOffset(s string) (int64, bool) {
	n, err := strconv.ParseUint(s, 10, 62)
	return int64(n), err == nil || errors.Is(err, strconv.ErrRange)
}

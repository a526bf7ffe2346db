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

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/blobsync"
	"pier/fsm"
	"pier/internal/model"
)

// maxRanges is how many ranges of a blob one request may ask for. Since Go 1.26.11, http.ServeContent sends the whole
// blob if there are more than 200. Refusing such a request is better: Podman asks for up to 1,024 ranges, and retries
// with half as many after status 400.
const maxRanges = 200

const (
	typeBytes     = "application/octet-stream"
	headerDigest  = "Docker-Content-Digest"
	headerSubject = "OCI-Subject"
)

// blobs holds the handlers for /v2/NAME/blobs/DIGEST.
type blobs struct{ *base }

// writeBlobHeader sends the status and the headers of a response that covers a whole blob.
func writeBlobHeader(w http.ResponseWriter, size int64) {
	w.Header().Set("Accept-Ranges", "bytes")
	w.Header().Set("Content-Length", strconv.FormatInt(size, 10))
	w.WriteHeader(http.StatusOK)
}

// get sends a blob, or the requested ranges of it. For a HEAD request, it sends only the headers.
func (h *blobs) get(w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session) error {
	blob, open, err := h.findBlob(r, rt, s)
	if err != nil {
		return err
	}

	notModified, err := describeContent(w, r, rt, s, typeBytes, blob.Digest)
	if notModified || err != nil {
		return err
	}

	// Ollama expects a redirect, and reads the Location header even if the status is 200.
	w.Header().Set("Location", rt.link(nil))

	if r.Method == http.MethodHead {
		writeBlobHeader(w, blob.Size)
		return nil
	}

	wantsRanges, err := checkRanges(r, blob.Size)
	if err != nil {
		return err
	}

	if location := h.redirectFor(r, blob); location != "" {
		w.Header().Set("Location", location)
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Del("Etag")
		w.WriteHeader(http.StatusTemporaryRedirect)
		return nil
	}

	endTransfer, err := s.Request.BeginTransfer(r.Context(), blob.Size)
	if err != nil {
		return err
	}
	defer endTransfer()

	src, awaitStored, err := open(r.Context(), blob, wantsRanges)
	if err != nil {
		return err
	}
	defer func() { _ = src.Close() }()

	if wantsRanges {
		return wrapSendError(sendRanges(w, r, src, blob.Size))
	}

	writeBlobHeader(w, blob.Size)
	return wrapSendError(sendBlob(w, src, blob.Size, awaitStored))
}

// redirectFor returns the bucket's URL for a GET request, or "". S3 servers answer only the first of several ranges,
// and have entity tags of their own.
func (h *blobs) redirectFor(r *http.Request, blob model.Blob) string {
	isConditional := r.Header.Get("If-Match") != "" || r.Header.Get("If-Range") != ""
	if isConditional || strings.Contains(r.Header.Get("Range"), ",") || r.Header.Get(model.HeaderDirect) != "" {
		return ""
	}
	return h.bucket.Redirect(r.Context(), blob)
}

// checkRanges reports whether a request asks for byte ranges of a blob, and fails if they would cost too much.
func checkRanges(r *http.Request, size int64) (wantsRanges bool, err error) {
	ranges := r.Header.Get("Range")
	if size == 0 || !strings.HasPrefix(ranges, "bytes=") {
		// HTTP lets a server ignore ranges of empty content and ranges in unknown units, but http.ServeContent would
		// refuse them.
		r.Header.Del("Range")
		return false, nil
	}

	if strings.Count(ranges, ",") >= maxRanges {
		return false, apierr.New(400, apierr.RangeInvalid,
			"at most %d ranges are allowed; ask for fewer, larger ones", maxRanges)
	}

	if returnsToEarlierPiece(ranges, size) {
		return false, apierr.New(400, apierr.RangeInvalid, "ask for the ranges in ascending order, without overlaps")
	}

	return true, nil
}

// returnsToEarlierPiece reports whether a Range header could make the node read a piece from the bucket twice. It
// leaves malformed ranges to http.ServeContent.
func returnsToEarlierPiece(header string, size int64) bool {
	var reached int64
	for text := range strings.SplitSeq(strings.TrimPrefix(header, "bytes="), ",") {
		from, to, _ := strings.Cut(text, "-")
		first, hasFirst := parseOffset(strings.Trim(from, " \t+"))
		last, hasLast := parseOffset(strings.Trim(to, " \t+"))
		if !hasFirst {
			first = size - last
		}
		if !hasFirst || !hasLast {
			last = size
		}

		if first >= size {
			continue
		}
		if max(first, 0)/model.PieceSize < reached {
			return true
		}
		reached = min(last, size-1) / model.PieceSize
	}
	return false
}

// wrapSendError adds context to an error from sending a blob, and returns nil for nil. A failed network write means
// that the client has disconnected, whereas failed reads and dials concern the server that the blob comes from.
func wrapSendError(err error) error {
	if err == nil {
		return nil
	}

	netErr, ok := errors.AsType[*net.OpError](err)
	if ok && netErr.Op != "read" && netErr.Op != "dial" {
		return fmt.Errorf("%w: %w", apierr.ErrClientGone, err)
	}

	return fmt.Errorf("send a blob: %w", err)
}

// sendBlob sends a whole blob. Unless awaitStored is nil, sendBlob calls it before sending the last byte, or after an
// earlier failure. See blobOpener for the reason.
func sendBlob(w io.Writer, src *blobsync.Reader, size int64, awaitStored func() error) error {
	remaining := size
	if awaitStored != nil && size > 0 {
		_, err := src.Send(w, size-1)
		refusal := awaitStored()
		if err != nil {
			return err
		}
		if refusal != nil {
			return refusal
		}
		remaining = 1
	}

	_, err := src.Send(w, remaining)
	return err
}

// sendRanges sends the parts of a blob that the request's Range header asks for.
func sendRanges(w http.ResponseWriter, r *http.Request, src *blobsync.Reader, size int64) error {
	// describeContent has already checked If-Match, and http.ServeContent would refuse weak entity tags in it.
	r.Header.Del("If-Match")

	out := &rangeWriter{ResponseWriter: w}
	http.ServeContent(out, r, "", time.Time{}, src)
	if out.refused {
		w.Header().Set("Content-Range", fmt.Sprintf("bytes */%d", size))
		return apierr.New(416, apierr.RangeInvalid, "the range is outside this content, which has %d bytes", size)
	}

	return out.err
}

// rangeWriter adapts http.ServeContent to this API. ServeContent ignores copy errors and refuses invalid ranges in
// plain text, so rangeWriter records both cases and leaves the error response to its caller.
type rangeWriter struct {
	http.ResponseWriter
	refused bool  // ServeContent tried to send an error status
	err     error // the error from copying the content
}

// WriteHeader passes on the status unless it is an error status.
func (w *rangeWriter) WriteHeader(status int) {
	w.refused = status >= http.StatusBadRequest
	if !w.refused {
		w.ResponseWriter.WriteHeader(status)
	}
}

// Write drops the text that http.ServeContent writes when it refuses a range. Content goes through ReadFrom.
func (w *rangeWriter) Write(p []byte) (int, error) { return len(p), nil }

// ReadFrom sends the content. src is an io.LimitedReader around the blob, or around a pipe if the client has asked for
// several ranges.
func (w *rangeWriter) ReadFrom(src io.Reader) (sent int64, err error) {
	limited := src.(*io.LimitedReader)
	if blob, ok := limited.R.(*blobsync.Reader); ok {
		sent, w.err = blob.Send(w.ResponseWriter, limited.N)
	} else {
		sent, w.err = io.Copy(w.ResponseWriter, src)
	}

	return sent, w.err
}

// delete removes a blob from the repository, unless a manifest still references it.
func (h *blobs) delete(w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session) error {
	err := h.images.Blobs.Delete(r.Context(), s.Who(), rt.repo, rt.digest)
	if _, referenced := errors.AsType[*fsm.ReferencedError](err); referenced {
		// This error becomes status 405, for which HTTP requires an Allow header.
		w.Header().Set("Allow", "GET, HEAD")
	}
	if err != nil {
		return err
	}

	return accepted(w)
}

// accepted responds with status 202 and no body.
func accepted(w http.ResponseWriter) error {
	w.Header().Set("Content-Length", "0")
	w.WriteHeader(http.StatusAccepted)
	return nil
}

// parseOffset parses a non-negative decimal number. It caps the result at 2^62-1, so that callers can add to it without
// an overflow.
func parseOffset(s string) (int64, bool) {
	n, err := strconv.ParseUint(s, 10, 62)
	return int64(n), err == nil || errors.Is(err, strconv.ErrRange)
}

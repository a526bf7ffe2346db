package registry

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"syscall"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/blobsync"
	"pier/fsm"
	"pier/internal/model"
)

const (
	typeBytes     = "application/octet-stream"
	headerDigest  = "Docker-Content-Digest"
	headerSubject = "OCI-Subject"
)

// blobs holds the handlers for /v2/NAME/blobs/DIGEST.
type blobs struct{ *base }

// writeBlobHeader sends the status and the headers of a response whose body has length bytes.
func writeBlobHeader(w http.ResponseWriter, status int, length int64) {
	w.Header().Set("Accept-Ranges", "bytes")
	w.Header().Set("Content-Length", strconv.FormatInt(length, 10))
	w.WriteHeader(status)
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
		writeBlobHeader(w, http.StatusOK, blob.Size)
		return nil
	}

	s.Request.Attempt.Subject.Size = blob.Size

	ranges, err := requestedRanges(r.Header, blob)
	isUnsatisfiable := errors.Is(err, errUnsatisfiable) // After a redirect, that is for the bucket to judge.
	if err != nil && !isUnsatisfiable {
		return err
	}

	if location := h.redirectFor(r, blob); location != "" {
		w.Header().Set("Location", location)
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Del("Etag")
		w.WriteHeader(http.StatusTemporaryRedirect)
		return nil
	}

	if isUnsatisfiable {
		w.Header().Set("Content-Range", fmt.Sprintf("bytes */%d", blob.Size))
		return apierr.New(416, apierr.RangeInvalid, "the range is outside this content, which has %d bytes", blob.Size)
	}

	endTransfer, err := s.Request.BeginTransfer(r.Context(), blob.Size)
	if err != nil {
		return err
	}
	defer endTransfer()

	src, awaitStored, err := open(r.Context(), blob, wantOf(blob, ranges))
	if err != nil {
		return err
	}
	defer func() { _ = src.Close() }()

	switch len(ranges) {
	case 0:
		src.CountPull()
		err = sendBlob(w, src, blob.Size, awaitStored)
	case 1:
		src.CountPull()
		err = sendRange(w, src, ranges[0], blob.Size)
	default:
		err = sendMultipart(w, src, ranges, blob.Size)
	}
	return wrapSendError(err)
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

// wrapSendError adds context to an error from sending a blob, and returns nil for nil. A failed network write means
// that the client has disconnected, whereas failed reads and dials concern the server that the blob comes from.
func wrapSendError(err error) error {
	if err == nil {
		return nil
	}

	// With sendfile, the network write also returns the errors of the disk.
	netErr, ok := errors.AsType[*net.OpError](err)
	isWrite := ok && netErr.Op != "read" && netErr.Op != "dial"
	if isWrite && !errors.Is(err, syscall.EIO) {
		return fmt.Errorf("%w: %w", apierr.ErrClientGone, err)
	}

	return fmt.Errorf("send a blob: %w", err)
}

// sendBlob sends a whole blob. Unless awaitStored is nil, sendBlob calls it before sending the last byte, or after an
// earlier failure. See blobOpener for the reason.
func sendBlob(w http.ResponseWriter, src *blobsync.Reader, size int64, awaitStored func() error) error {
	writeBlobHeader(w, http.StatusOK, size)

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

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
	"pier/internal/model"
)

// redirectToBucket responds with a redirect to the bucket, if that may serve the request, and reports whether it has.
func (h *blobs) redirectToBucket(w http.ResponseWriter, r *http.Request, blob model.Blob) bool {
	// S3 servers have entity tags of their own, and answer only the first of several ranges.
	isConditional := r.Header.Get("If-Match") != "" || r.Header.Get("If-Range") != ""
	hasSeveralRanges := strings.Contains(r.Header.Get("Range"), ",")
	if isConditional || hasSeveralRanges || r.Header.Get(model.HeaderDirect) != "" {
		return false
	}

	location := h.bucket.Redirect(r.Context(), blob)
	if location == "" {
		return false
	}

	w.Header().Set("Location", location)
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Del("Etag")
	w.WriteHeader(http.StatusTemporaryRedirect)
	return true
}

// transferBlob waits for the client's turn, opens a blob, and sends the ranges, or the whole blob if there are none.
func transferBlob(
	w http.ResponseWriter, r *http.Request, s *httpguard.Session, blob model.Blob, ranges []blobsync.Range,
	open blobOpener,
) error {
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

// writeBlobHeader sends the status and the headers of a response whose body has length bytes.
func writeBlobHeader(w http.ResponseWriter, status int, length int64) {
	w.Header().Set("Accept-Ranges", "bytes")
	w.Header().Set("Content-Length", strconv.FormatInt(length, 10))
	w.WriteHeader(status)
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

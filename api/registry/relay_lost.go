package registry

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/images"
)

// maxBufferedBlob is the size of the largest request body that stays in memory until the owner has responded. It covers
// an image's configuration, which some clients never send a second time.
const maxBufferedBlob = 64 << 10

// errSendAgain replaces images.ErrUploadLost for a request that may succeed if the client simply repeats it. BuildKit
// and containerd send each blob in one PUT, and give up after status 404.
var errSendAgain = apierr.New(503, apierr.UploadInvalid,
	"the node that was receiving this blob can't be reached; send the blob again")

// relayUpload relays a request to the owner of its upload. If the owner is lost, this node takes the upload over,
// provided that the request may carry the blob from its first byte.
func (h *Registry) relayUpload(w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session) error {
	buffered, err := bufferSmallBody(r)
	if err != nil {
		return err
	}

	bodyConsumed, err := h.relay(w, r, rt, s)
	if !errors.Is(err, images.ErrUploadLost) || !mayBeginBlob(r) {
		return err
	}

	if buffered != nil {
		r.Body = io.NopCloser(bytes.NewReader(buffered))
	}

	if buffered != nil || !bodyConsumed {
		return (&uploads{h.base}).takeOver(w, r, rt, s)
	}

	discardRest(r.Body)
	if r.Method == http.MethodPut && r.ContentLength != 0 {
		return errSendAgain
	}
	return images.ErrUploadLost
}

// discardRest reads the rest of a refused body, for about five seconds at most. containerd and Podman often give up if
// their connection is closed while they are still sending.
func discardRest(body io.Reader) {
	for began := time.Now(); time.Since(began) < 5*time.Second; {
		if _, err := io.CopyN(io.Discard, body, 32<<10); err != nil {
			return
		}
	}
}

// bufferSmallBody moves the body of a small PUT into memory, and returns it. It returns nil for other requests.
func bufferSmallBody(r *http.Request) ([]byte, error) {
	if r.Method != http.MethodPut || r.ContentLength <= 0 || r.ContentLength > maxBufferedBlob {
		return nil, nil
	}

	body, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, fmt.Errorf("receive a small blob: %w", err)
	}

	r.Body = io.NopCloser(bytes.NewReader(body))
	return body, nil
}

// mayBeginBlob reports whether a request's body may start at the first byte of its blob. Most clients send no
// Content-Range, so only the digest can tell for certain.
func mayBeginBlob(r *http.Request) bool {
	if r.Method != http.MethodPatch && r.Method != http.MethodPut {
		return false
	}

	offset, _, err := parseChunk(r)
	return err == nil && offset <= 0
}

// takeOver serves a PATCH or a PUT with a new upload on this node. The response to a PATCH gives the new location.
func (h *uploads) takeOver(w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session) error {
	up, err := h.images.Blobs.ReplaceUpload(r.Context(), s.Who(), rt.repo)
	if err != nil {
		return err
	}

	serve := h.put
	if r.Method == http.MethodPatch {
		serve = h.patch
	}

	if err := serve(w, r, rt, s, up); err != nil {
		_ = up.Cancel() // The client can't resume an upload whose location it doesn't know.
		return err
	}

	return nil
}

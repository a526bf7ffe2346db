package registry

import (
	"errors"
	"net/http"

	"pier/api/access/httpguard"
	"pier/fsm"
)

// blobs holds the handlers for /v2/NAME/blobs/DIGEST.
type blobs struct{ *base }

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
	mayRedirect := err == nil || errors.Is(err, errUnsatisfiable) // After a redirect, that is for the bucket to judge.
	if mayRedirect && h.redirectToBucket(w, r, blob) {
		return nil
	}
	if err != nil {
		return refuseRanges(w, err, blob.Size)
	}

	return transferBlob(w, r, s, blob, ranges, open)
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

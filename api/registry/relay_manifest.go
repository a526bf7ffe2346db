package registry

import (
	"bytes"
	"errors"
	"io"
	"net/http"

	"pier/api/access/httpguard"
	"pier/fsm"
)

// relayManifest lets another node handle the push of a manifest, because this node's disk is full or failing, or its
// state lags behind. The other node applies all rules, and checks its own free space.
//
// localErr is the error from the local attempt. relayManifest returns it if no other node takes the push.
func (h *base) relayManifest(
	w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session, manifest []byte, localErr error,
) error {
	if s.IsRelayed() {
		return localErr
	}

	rt.owner = h.images.Blobs.OtherNode(r.Context())
	if rt.owner == "" {
		return localErr
	}

	relayed := r.Clone(r.Context())
	relayed.Body = io.NopCloser(bytes.NewReader(manifest))
	relayed.ContentLength = int64(len(manifest))

	_, err := h.relayOnce(w, relayed, rt, s)
	if errors.Is(err, errOwnerSilent) || errors.Is(err, fsm.ErrAccessChanged) {
		return localErr
	}

	return err
}

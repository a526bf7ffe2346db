package registry

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"

	"pier/api/access/httpguard"
	"pier/images"
)

// relayPull relays a pull to the leader because this node's state lags behind. errBehind is the error from the local
// attempt. relayPull returns errBehind if the leader doesn't respond, or if the leader's newer permissions refuse the
// caller.
func (h *base) relayPull(
	w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session, errBehind error,
) error {
	behind, ok := errors.AsType[*images.BehindError](errBehind)
	if !ok || behind.Leader == "" || r.ContentLength != 0 {
		return errBehind
	}

	rt.owner = behind.Leader
	req := h.relayRequest(r.Context(), r, rt, s, nil)

	// A slow client must not block the connection that all relayed requests share. A blob therefore gets a connection of
	// its own, and every other response is buffered in memory.
	isBlobDownload := rt.kind == kindBlob && r.Method == http.MethodGet
	if isBlobDownload {
		req.Close = true

		endTransfer, err := s.Request.BeginTransfer(r.Context(), -1)
		if err != nil {
			return err
		}
		defer endTransfer()
	}

	resp, err := h.node.Relay.RoundTrip(req)
	if err != nil {
		return errBehind
	}
	defer func() { _ = resp.Body.Close() }()

	accessChanged := resp.Header.Get(httpguard.HeaderVersion) != ""
	if accessChanged {
		return errBehind
	}

	var body io.Reader = resp.Body
	var content []byte
	if !isBlobDownload && r.Method == http.MethodGet {
		size := resp.ContentLength
		if size <= 0 {
			size = maxListing
		}

		memory, err := h.reserveMemory(r.Context(), s, size)
		if err != nil {
			return err
		}
		defer memory.Release()

		content, err = io.ReadAll(resp.Body)
		if err != nil {
			return errBehind
		}
		body = bytes.NewReader(content)
	}

	s.Request.RecordRelayed(resp, content)
	removeHopHeaders(resp.Header)
	rt.relink(resp.Header)
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)

	if _, err := io.Copy(w, body); err != nil {
		return fmt.Errorf("relay the leader's response: %w", err)
	}
	return nil
}

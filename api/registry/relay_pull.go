package registry

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"

	"pier/api/access"
	"pier/images"
)

// relayPull lets the leader answer a pull that this node can't answer, since it lags behind. It returns behind if the
// leader doesn't answer, or if its newer permissions refuse the caller.
func (g *base) relayPull(w http.ResponseWriter, r *http.Request, rt route, s *access.Session, behind error) error {
	cause, ok := errors.AsType[*images.BehindError](behind)
	if !ok || cause.Leader == "" || r.ContentLength != 0 {
		return behind
	}
	rt.owner = cause.Leader
	// A slow client must not fill the connection that all relayed requests share. So a blob gets its own connection, and
	// other answers are read at once.
	req := g.relayRequest(r.Context(), r, rt, s, nil)
	if req.Close = rt.kind == kindBlob && r.Method == http.MethodGet; req.Close {
		done, err := s.Request.BeginTransfer(r.Context(), -1)
		if err != nil {
			return err
		}
		defer done()
	}
	resp, err := g.node.Relay.RoundTrip(req)
	if err != nil {
		return behind
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.Header.Get(access.HeaderVersion) != "" {
		return behind
	}
	body := io.Reader(resp.Body)
	if !req.Close && r.Method == http.MethodGet {
		memory, err := g.reserveMemory(r.Context(), s, cmp.Or(max(resp.ContentLength, 0), maxListing))
		if err != nil {
			return err
		}
		defer memory.Release()
		answer, err := io.ReadAll(body)
		if err != nil {
			return behind
		}
		body = bytes.NewReader(answer)
	}
	for _, name := range hopHeaders {
		resp.Header.Del(name)
	}
	rt.relink(resp.Header)
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	if _, err := io.Copy(w, body); err != nil {
		return fmt.Errorf("relay the leader's answer: %w", err)
	}
	return nil
}

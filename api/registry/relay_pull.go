package registry

import (
	"fmt"
	"io"
	"maps"
	"net/http"

	"pier/api/access"
	"pier/fsm"
	"pier/images"
)

// relayPull lets the leader answer a pull that this node can't answer, since it lags behind. It returns behind if the
// leader doesn't answer, or has newer permissions than those that authorized the request.
func (g *base) relayPull(w http.ResponseWriter, r *http.Request, rt route, s *access.Session, behind error) error {
	leader, ok := g.node.Leader()
	if rt.owner = leader; !ok || leader == g.node.ID || r.ContentLength != 0 {
		return behind
	}
	resp, err := g.node.Relay.RoundTrip(g.relayRequest(r.Context(), r, rt, s, nil))
	if err != nil {
		return behind
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.Header.Get(access.HeaderVersion) != "" {
		return behind
	}
	if r.Method == http.MethodGet && resp.ContentLength > 0 {
		done, err := s.Request.BeginTransfer(r.Context(), resp.ContentLength)
		if err != nil {
			return err
		}
		defer done()
	}
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	if _, err := io.Copy(w, resp.Body); err != nil {
		return fmt.Errorf("relay the leader's answer: %w", err)
	}
	return nil
}

// checkVersion returns fsm.ErrAccessChanged unless a relayed pull was authorized with the latest permissions. A node
// that lags behind must not hand out new images by old ones.
func (g *base) checkVersion(r *http.Request, s *access.Session) error {
	version, err := s.Who().Rights.Version()
	if err != nil || s.IsOperator() {
		return err
	}
	if err := s.Wait(r.Context(), images.LatestUnlessCutOff); err != nil {
		return err
	}
	if version != g.state.AccessVersion() {
		return fsm.ErrAccessChanged
	}
	return nil
}

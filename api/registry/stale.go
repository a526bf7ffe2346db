package registry

import (
	"net/http"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/images"
	"pier/images/propose"
	"pier/internal/model"
)

// waitOrWarn waits until the local state is up to date. If the node can't reach a quorum, the request continues with
// the state that the node has, and the response gets a Warning header.
func waitOrWarn(w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session) error {
	freshness := propose.LatestUnlessCutOff
	if rt.kind == kindCatalog {
		// The catalog contains no tags and is never relayed to the leader, so even a lagging node serves it itself.
		freshness = propose.LatestOrStale
	}

	if err := s.Wait(r.Context(), freshness); err != nil {
		return err
	}

	if s.Stale != nil {
		warnStale(w, s.Stale)
	}
	return nil
}

// warnStale adds a Warning header that tells the client why the response may be outdated.
func warnStale(w http.ResponseWriter, reason error) {
	w.Header().Set("Warning", `299 - "`+model.StaleWarning+apierr.OneLine(reason.Error())+`"`)
}

// orStale returns err, unless it is a "not found" error from a state that may be outdated. The content might exist
// after all, so orStale then returns the reason why the state couldn't be updated.
func orStale(w http.ResponseWriter, s *httpguard.Session, err error) error {
	if s.Stale == nil || !images.IsUnknown(err) {
		return err
	}

	w.Header().Del("Warning")
	return s.Stale
}

package registry

import (
	"net/http"

	"pier/api/access"
	"pier/api/apierr"
	"pier/images"
)

// waitOrWarn waits for the latest state. Without a quorum it marks the answer as possibly outdated.
func waitOrWarn(w http.ResponseWriter, r *http.Request, rt route, s *access.Session) error {
	fresh := images.LatestUnlessCutOff
	if rt.kind == kindCatalog { // it has no tags, and isn't relayed
		fresh = images.LatestOrStale
	}
	if err := s.Wait(r.Context(), fresh); err != nil || s.Stale == nil {
		return err
	}
	warnStale(w, s.Stale)
	return nil
}

// warnStale marks an answer as possibly outdated.
func warnStale(w http.ResponseWriter, reason error) {
	w.Header().Set("Warning",
		`299 - "answered from this node's own state, which may be old: `+apierr.OneLine(reason.Error())+`"`)
}

// orStale replaces a "not found" error by s.Stale if the local state may be outdated. It returns other errors as they
// are.
func orStale(w http.ResponseWriter, s *access.Session, err error) error {
	if s.Stale == nil || !images.IsUnknown(err) {
		return err
	}
	w.Header().Del("Warning")
	return s.Stale
}

package registry

import (
	"net/http"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/images"
	"pier/images/propose"
	"pier/internal/model"
)

// waitOrWarn waits until the local state is up to date for a listing. If the operator lets the request continue with a
// state that may be outdated, the response gets a Warning header.
func waitOrWarn(w http.ResponseWriter, r *http.Request, rt route, s *httpguard.Session) error {
	var err error
	if rt.kind == kindCatalog {
		err = s.Wait(r.Context(), propose.LatestOrStale)
	} else {
		err = s.WaitForTags(r.Context(), rt.repo)
	}
	if err != nil {
		return err
	}

	if s.Stale != nil {
		warnStale(w, s.Stale)
	}
	return nil
}

// warnStale adds a Warning header that tells the client why the response may be outdated.
func warnStale(w http.ResponseWriter, reason error) {
	text := apierr.Printable(apierr.OneLine(reason.Error()))
	w.Header().Set("Warning", `299 - "`+model.StaleWarning+text+`"`)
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

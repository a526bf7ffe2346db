package registry

import (
	"context"
	"errors"
	"net/http"

	"pier/api/access"
	"pier/api/apierr"
	"pier/fsm"
)

// lookUp returns what look finds in the local state. If it finds nothing, it looks again in the latest state. If there
// is no quorum for that, the error is an ErrUnavailable, not a 404.
func lookUp[T any](ctx context.Context, s *access.Session, look func() (T, error)) (found T, err error) {
	for _, f := range []access.Freshness{access.SinceStart, access.Latest} {
		if err := s.Wait(ctx, f); err != nil {
			return found, err
		}
		if found, err = look(); !isUnknown(err) {
			return found, err
		}
	}
	return found, err
}

func isUnknown(err error) bool {
	return errors.Is(err, fsm.ErrManifestUnknown) || errors.Is(err, fsm.ErrNameUnknown) ||
		errors.Is(err, fsm.ErrBlobUnknown)
}

// waitOrWarn waits for the latest state. Without a quorum it marks the answer as possibly outdated.
func waitOrWarn(w http.ResponseWriter, r *http.Request, s *access.Session) error {
	if err := s.Wait(r.Context(), access.LatestOrStale); err != nil || s.Stale == nil {
		return err
	}
	w.Header().Set("Warning",
		`299 - "answered from this node's own state, which may be old: `+apierr.OneLine(s.Stale.Error())+`"`)
	return nil
}

// orStale replaces a "not found" error by s.Stale if the local state may be outdated. It returns other errors as they
// are.
func orStale(w http.ResponseWriter, s *access.Session, err error) error {
	if s.Stale == nil || !isUnknown(err) {
		return err
	}
	w.Header().Del("Warning")
	return s.Stale
}

package api

import (
	"errors"
	"net/http"

	"pier/api/apierr"
	"pier/api/request"
	"pier/internal/model"
)

// ErrStarting is what Config.Ready returns until this node has its cluster's state.
var ErrStarting = errors.New("this node has not joined its cluster yet")

// whenReady answers 503 while this node can't serve clients. For example, it knows no users before it has the cluster's
// state.
func (a *API) whenReady(next http.Handler) http.Handler {
	return request.Handle(func(w http.ResponseWriter, r *http.Request) error {
		if err := a.cfg.Ready(false); err != nil {
			return &model.UnavailableError{Reason: err.Error(), Err: err}
		}
		next.ServeHTTP(w, r)
		return nil
	})
}

// healthz answers while the process runs.
func healthz(w http.ResponseWriter, _ *http.Request) error {
	return request.WriteJSON(w, map[string]string{"status": "ok"})
}

// readyz answers whether this node can serve pulls, or with ?for=push also pushes.
func (a *API) readyz(w http.ResponseWriter, r *http.Request) error {
	if err := a.cfg.Ready(r.URL.Query().Get("for") == "push"); err != nil {
		answer := apierr.From(&model.UnavailableError{Reason: "not ready: " + err.Error()})
		answer.Write(w) // if readyz returned the error, each probe would be logged
		return nil
	}
	return request.WriteJSON(w, map[string]string{"status": "ready"})
}

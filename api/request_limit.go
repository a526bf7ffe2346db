package api

import (
	"net/http"

	"pier/api/request"
)

// limitConcurrency bounds how many requests are served at once. Requests through the control socket don't count.
func (a *API) limitConcurrency(next http.Handler) http.Handler {
	return request.Handle(func(w http.ResponseWriter, r *http.Request) error {
		x := request.Of(w)
		if !x.Operator() {
			lease, err := a.requests.Acquire(r.Context(), x.Source, 1, x)
			if err != nil {
				return err
			}
			defer lease.Release()
			x.Memory = &a.memory
		}
		x.SetIdle(request.BodyIdle)
		next.ServeHTTP(w, r)
		return nil
	})
}

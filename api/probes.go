package api

import (
	"cmp"
	"errors"
	"net/http"

	"pier/api/apierr"
	"pier/api/request"
	"pier/fsm"
	"pier/internal/model"
)

// ErrStarting is the error that Config.Ready returns until this node has received the cluster's state.
var ErrStarting = errors.New("this node has not joined its cluster yet")

// checkReady returns an error while this node can't serve clients. For example, a node can't authenticate anyone before
// it has received the cluster's state.
func (a *API) checkReady() error { return a.cfg.Ready(false) }

// checkIntact is like checkReady, but also fails on a node that still serves pulls from a damaged state.
func (a *API) checkIntact() error {
	if err := a.state.Damage(); err != nil {
		return err
	}
	return a.checkReady()
}

// require is middleware that responds with status 503 while check fails. The control socket stays open on a node with a
// damaged state, so that the operator can export the images.
func (a *API) require(check func() error, next http.Handler) http.Handler {
	return request.Handle(func(w http.ResponseWriter, r *http.Request) error {
		isRescue := request.Of(w).Operator() && a.state.Damage() != nil
		if err := check(); err != nil && !isRescue {
			return &model.UnavailableError{Reason: err.Error(), Err: err}
		}

		next.ServeHTTP(w, r)
		return nil
	})
}

// healthz is the liveness probe. It succeeds as long as the process is running.
func healthz(w http.ResponseWriter, _ *http.Request) error {
	return request.WriteJSON(w, map[string]string{"status": "ok"})
}

// FailProbes makes all readiness probes fail from now on, while the node keeps serving. It reports whether anyone has
// used such a probe since the node started, and may therefore react.
func (a *API) FailProbes() bool {
	a.stopping.Store(true)
	return a.probed.Load()
}

// readyz is the readiness probe. By default, it succeeds if this node can serve pulls. With ?for=push, the node must be
// able to accept pushes too. With ?for=restart, it succeeds once a rolling restart may move on to the next node.
func (a *API) readyz(w http.ResponseWriter, r *http.Request) error {
	var err error
	switch purpose := r.URL.Query().Get("for"); purpose {
	case "", "push":
		err = a.cfg.Ready(purpose == "push")
	case "restart":
		readyErr := a.checkReady()
		catchUpErr := a.cfg.CaughtUp()
		err = cmp.Or(readyErr, catchUpErr)
	default:
		return apierr.New(http.StatusBadRequest, apierr.Unsupported,
			`the "for" parameter must be push or restart, or be omitted`)
	}

	// A halted node still serves the clients that reach it, but must neither attract more nor let a rollout continue.
	if halted := a.state.Halted(); halted != nil && a.cfg.HasReadyPeer() {
		err = halted
	}

	a.probed.Store(true)
	if a.stopping.Load() {
		err = errors.New("this node is stopping")
	}

	// Reading one record makes the probe fail or hang whenever all pulls would. The watchdog relies on that too.
	if _, readErr := a.state.Term(); readErr != nil {
		err = cmp.Or(err, fsm.ErrUnreadable)
	}

	if err != nil {
		// Write the response here, because returning the error would log a warning for every failed probe.
		response := apierr.From(&model.UnavailableError{Reason: "not ready: " + err.Error()})
		request.Of(w).Refusal = response
		response.Write(w)
		return nil
	}

	return request.WriteJSON(w, map[string]string{"status": "ready"})
}

package api

import (
	"cmp"
	"errors"
	"net/http"
	"time"

	"pier/api/access/httpguard"
	"pier/api/apierr"
	"pier/api/request"
	"pier/cluster"
	"pier/fsm"
	"pier/internal/model"
)

// ErrStarting is the error that Config.Ready returns until this node has received the cluster's state.
var ErrStarting = errors.New("this node has not joined its cluster yet")

var errStopping = errors.New("this node is stopping")

var errDrained = errors.New("this node is drained; run `pier cluster undrain` to give it clients again")

// maxProbeInterval is the longest pause between the probes of a proxy that watches them.
const maxProbeInterval = 10 * time.Second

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

// BeginStop tells the API that the node will stop once its transfers have ended. The restart probe fails from now
// on, so that automation stops no second node. The other probes keep succeeding.
func (a *API) BeginStop() { a.stopping.Store(true) }

// isOnlyMember reports whether there is no second node that automation could stop. Kubernetes routes by the restart
// probe, so failing it early would then only break the last uploads.
func (a *API) isOnlyMember() bool {
	nodes, err := a.state.Nodes()
	return err == nil && len(nodes) == 1
}

// FailProbes makes all readiness probes fail from now on, while the node keeps serving. It reports whether anyone has
// used such a probe since the node started, and may therefore react.
func (a *API) FailProbes() bool {
	a.failsProbes.Store(true)
	return a.probed.Load()
}

// HasProxyWithoutProbes reports whether clients come through a trusted proxy that doesn't watch the readiness probes,
// such as nginx. Only a closed port makes such a proxy choose another node.
func (a *API) HasProxyWithoutProbes() bool {
	return a.proxied.Load() && time.Since(time.Unix(0, a.proxyProbed.Load())) > maxProbeInterval
}

// assistBalancers is middleware that helps to move the clients of a stopping node to other nodes.
func (a *API) assistBalancers(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isForwarded := request.Of(w).Address != httpguard.HostOf(r.RemoteAddr)
		if isForwarded {
			a.proxied.Store(true)
		}

		// A load balancer that chooses a node for each connection can move only the clients that connect again.
		if a.failsProbes.Load() {
			w.Header().Set("Connection", "close")
		}

		next.ServeHTTP(w, r)
	})
}

// readyz is the readiness probe. By default, it succeeds if this node can serve pulls. With ?for=push, the node must be
// able to accept pushes too. With ?for=restart, it succeeds once a rolling restart may move on to the next node.
func (a *API) readyz(w http.ResponseWriter, r *http.Request) error {
	if a.access.IsProxy(r.RemoteAddr) {
		a.proxyProbed.Store(time.Now().UnixNano())
	}

	var err error
	switch purpose := r.URL.Query().Get("for"); purpose {
	case "", "push":
		err = a.Probe(purpose == "push")

		// keepalived asks through the control socket. It must not react, because moving the address breaks transfers.
		isFromNetwork := !request.Of(w).Operator()
		if err == nil && isFromNetwork && a.cfg.ShedsClients != nil && a.cfg.ShedsClients() {
			err = errDrained
		}
	case "restart":
		readyErr := a.Probe(false)
		catchUpErr := a.cfg.CaughtUp()
		err = cmp.Or(readyErr, catchUpErr)

		// A node that the others can't connect to may lose its lease, and the operator needs to know why.
		if errors.Is(catchUpErr, cluster.ErrUndialable) {
			err = catchUpErr
		}

		if a.stopping.Load() && !a.isOnlyMember() {
			err = errStopping
		}
	default:
		return apierr.New(http.StatusBadRequest, apierr.Unsupported,
			`the "for" parameter must be push or restart, or be omitted`)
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

// Probe returns nil if this node should get clients that pull or, if push is true, clients that push. Otherwise, the
// error says why it shouldn't. Unlike /readyz, Probe ignores whether the node is drained.
func (a *API) Probe(push bool) error {
	err := cmp.Or(a.cfg.Ready(push), a.checkServes())

	// A halted node still serves the clients that reach it, but must neither attract more nor let a rollout continue.
	if halted := a.state.Halted(); halted != nil && a.cfg.HasReadyPeer() {
		err = halted
	}

	a.probed.Store(true)
	if a.failsProbes.Load() {
		err = errStopping
	}

	// Reading one record makes the probe fail or hang whenever all pulls would. The watchdog relies on that too.
	if _, readErr := a.state.Term(); readErr != nil {
		err = cmp.Or(err, fsm.ErrUnreadable)
	}

	return err
}

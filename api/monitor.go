package api

import (
	"context"
	"net"
	"net/http"
	"sync"
	"time"

	"pier/api/history"
	"pier/api/request"
	"pier/internal/wait"
)

const (
	// checkInterval is the pause between two runs of the `pier doctor` checks in the background. It is also how often
	// the disk usage is recorded.
	checkInterval = time.Minute
	// resetsRetryInterval is the pause between the attempts of addMissingResets.
	resetsRetryInterval = 5 * time.Second
	// monitorConnections is the connection limit of the port that serves only metrics and health probes.
	monitorConnections = 32
	// maxMonitorOverflow caps the overflow pool of that port, which uses the file descriptors that the node has reserved.
	maxMonitorOverflow = 512
	// monitorHeaderTimeout is short enough that stalled connections can't make a scrape time out.
	monitorHeaderTimeout = 3 * time.Second
)

// MonitorServer is like Server, but for a port that serves only the metrics and the health probes, without
// authentication. It has its own connection limit, so it keeps responding even while clients overload the node.
func (a *API) MonitorServer(l net.Listener) (*http.Server, net.Listener) {
	mux := http.NewServeMux()
	mux.Handle("GET /healthz", route("healthz", request.Handle(healthz)))
	mux.Handle("GET /readyz", route("readyz", request.Handle(a.readyz)))
	mux.Handle("GET /metrics", route("metrics", request.Handle(a.scrape)))
	mux.HandleFunc("/", noEndpoint)

	server := NewServer(a.track(false, mux), a.cfg.Logger)
	server.ReadHeaderTimeout = monitorHeaderTimeout
	server.SetKeepAlivesEnabled(false) // Otherwise a client could hold a connection by repeating its request.

	overflow := min(a.cfg.Resources.Connections()/8, maxMonitorOverflow)
	conns := newConnections(monitorConnections, overflow, monitorConnections)
	conns.fleetSlots = 0 // No fleet pulls from this port.
	return server, conns.listener(l, false)
}

// scrape serves the metrics on the port of MonitorServer.
func (a *API) scrape(w http.ResponseWriter, r *http.Request) error {
	if err := awaitAdmission(r); err != nil {
		return err
	}
	return sendMetrics(w, r, a.metrics.registry)
}

// Run does the API's background work until ctx is canceled: it records the disk usage for the web UI, refreshes the
// cluster status for the metrics, renews OpenID logins, and runs the checks of `pier doctor`. It returns nil once its
// goroutines have ended.
func (a *API) Run(ctx context.Context) error {
	var workers sync.WaitGroup
	defer workers.Wait()

	workers.Go(func() { _ = a.access.RobotUses.Run(ctx) })
	workers.Go(func() { _ = a.access.Renewals.Run(ctx) })
	workers.Go(func() { a.metrics.status.run(ctx) })
	workers.Go(func() { a.recordHistory(ctx) })
	workers.Go(func() { a.addMissingResets(ctx) })
	a.refreshFindings(ctx)

	return nil
}

// addMissingResets runs Admin.AddMissingResets once the node is ready, and until it succeeds. Every node does so when
// it starts, so the last node of a rolling upgrade covers all that the previous version has done.
func (a *API) addMissingResets(ctx context.Context) {
	_ = wait.Retry(ctx, resetsRetryInterval, func() bool {
		return a.checkIntact() == nil && a.admin.AddMissingResets(ctx) == nil
	})
}

// ReportRobotUses replicates the uses of robots that Run hasn't reported yet. Call it before the node stops. It returns
// the errors of propose.Log.Propose.
func (a *API) ReportRobotUses(ctx context.Context) error { return a.access.RobotUses.Report(ctx) }

// FinishRenewals waits until the running renewals of OpenID logins have stored their tokens, or until ctx ends, and
// lets no other begin. Call it before the node stops.
func (a *API) FinishRenewals(ctx context.Context) { a.access.Renewals.Finish(ctx) }

// recordHistory measures the disk usage regularly until ctx is canceled. It saves the history once per history.Step,
// and when the node stops.
func (a *API) recordHistory(ctx context.Context) {
	lastSave := time.Now()
	for ctx.Err() == nil {
		a.metrics.history.Measure(time.Now(), a.cfg.DiskUsage())

		stopping := wait.Sleep(ctx, checkInterval) != nil
		if stopping || time.Since(lastSave) >= history.Step {
			lastSave = time.Now()
			a.saveHistory()
		}
	}
}

// saveHistory writes the history file, unless that would use the disk space that is reserved for the Raft log.
func (a *API) saveHistory() {
	if !a.cfg.DiskUsage().Fits(0) {
		return
	}

	// The error can be ignored, because the disk probes already report a disk that refuses writes.
	_ = a.metrics.history.Save(a.cfg.HistoryFile)
}

package api

import (
	"context"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pier/api/client"
	"pier/api/history"
	"pier/api/request"
	"pier/internal/wait"
)

const (
	// checkInterval is the minimum time between two runs of the `pier doctor` checks for the metrics. It is also how often
	// the disk usage is recorded.
	checkInterval = time.Minute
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
	return a.metrics.send(w, r)
}

// Run does the API's background work until ctx is canceled: it records the disk usage for the web UI, and refreshes the
// cluster status and the findings of `pier doctor` for the metrics. It returns nil once all its goroutines have ended.
func (a *API) Run(ctx context.Context) error {
	var workers sync.WaitGroup
	defer workers.Wait()

	workers.Go(func() { _ = a.access.RobotUses.Run(ctx) })
	workers.Go(func() { a.metrics.status.run(ctx) })
	workers.Go(func() { a.recordHistory(ctx) })
	a.refreshFindings(ctx)

	return nil
}

// ReportRobotUses replicates the uses of robots that Run hasn't reported yet. Call it before the node stops. It returns
// the errors of propose.Log.Propose.
func (a *API) ReportRobotUses(ctx context.Context) error { return a.access.RobotUses.Report(ctx) }

// refreshFindings runs the checks of `pier doctor` after each scrape, but at most once per checkInterval. If nobody
// reads the metrics, the checks never run.
func (a *API) refreshFindings(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.metrics.findings.scraped:
		}

		isLeader := a.cfg.NodeStats().RaftRole == "leader"
		findings := a.admin.Doctor.Unattended(ctx, isLeader)
		a.metrics.findings.last.Store(&findings)

		_ = wait.Sleep(ctx, checkInterval)
	}
}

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

// findingCollector exports the findings of `pier doctor`. A scrape gets the results of the previous run, so it never
// waits for the checks.
type findingCollector struct {
	scraped chan struct{} // tells refreshFindings that the metrics have been read
	last    atomic.Pointer[[]client.Finding]
}

func (c *findingCollector) collect(out metricWriter) {
	select {
	case c.scraped <- struct{}{}:
	default:
	}

	findings := c.last.Load()
	if findings == nil {
		return
	}

	type labels struct{ node, check, level string }
	counts := make(map[labels]float64)
	for _, finding := range *findings {
		// Export only the check's first word. The rest may be a private name, and the metrics may be public.
		check, _, _ := strings.Cut(finding.Check, " ")
		counts[labels{node: finding.Node, check: check, level: finding.Level}]++
	}

	for l, count := range counts {
		series := out.with("node", l.node).with("check", l.check).with("level", l.level)
		series.gauge("pier_doctor_findings", count, "Findings of `pier doctor`, by node, check and level.")
	}
}

package api

import (
	"context"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"pier/api/client"
	"pier/api/history"
	"pier/api/request"
	"pier/internal/wait"
)

const (
	// checkInterval is the time between two runs of doctor's checks for the metrics, and between measurements of the disk.
	checkInterval = time.Minute
	// monitorConnections is how many connections the port for metrics and probes takes.
	monitorConnections = 32
)

// MonitorServer is like Server, for a port that serves only the metrics and the probes, to everyone. It has connections
// of its own, so that it answers while clients overload the node.
func (a *API) MonitorServer(l net.Listener) (*http.Server, net.Listener) {
	mux := http.NewServeMux()
	mux.Handle("GET /healthz", route("healthz", request.Handle(healthz)))
	mux.Handle("GET /readyz", route("readyz", request.Handle(a.readyz)))
	mux.Handle("GET /metrics", route("metrics", request.Handle(a.metrics.send)))
	mux.HandleFunc("/", noEndpoint)
	conns := newConnections(monitorConnections, monitorConnections)
	return NewServer(a.track(false, mux), a.cfg.Logger), conns.listener(l, false)
}

// Run records the use of the disk, and runs doctor's checks while the metrics are read, until ctx ends.
func (a *API) Run(ctx context.Context) error {
	var work sync.WaitGroup
	defer work.Wait()
	work.Go(func() { a.metrics.status.run(ctx) })
	work.Go(func() { a.recordHistory(ctx) })
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-a.metrics.findings.read:
		}
		found := a.admin.Doctor.Unattended(ctx, a.cfg.Figures().RaftRole == "leader")
		a.metrics.findings.last.Store(&found)
		_ = wait.Sleep(ctx, checkInterval)
	}
}

// recordHistory measures the disk until ctx ends. It saves the history after each step, and at the end.
func (a *API) recordHistory(ctx context.Context) {
	for saved := time.Now(); ctx.Err() == nil; {
		a.metrics.history.Measure(time.Now(), a.cfg.DiskUsage())
		if wait.Sleep(ctx, checkInterval) == nil && time.Since(saved) < history.Step {
			continue
		}
		if saved = time.Now(); a.cfg.DiskUsage().Fits(0) { // the reserve is for the log
			_ = a.metrics.history.Save(a.cfg.HistoryFile) // other parts report a disk that refuses writes
		}
	}
}

// findingCollector has the last findings of doctor's checks. A scrape never waits for the checks.
type findingCollector struct {
	read chan struct{} // asks for new findings
	last atomic.Pointer[[]client.Finding]
}

// Describe is part of prometheus.Collector. It describes nothing in advance.
func (*findingCollector) Describe(chan<- *prometheus.Desc) {}

// Collect is part of prometheus.Collector.
func (c *findingCollector) Collect(ch chan<- prometheus.Metric) {
	select {
	case c.read <- struct{}{}:
	default:
	}
	found := c.last.Load()
	if found == nil {
		return
	}
	counts := make(map[[3]string]float64)
	for _, f := range *found {
		check, _, _ := strings.Cut(f.Check, " ") // the rest may be a name, and the metrics may be public
		counts[[3]string{f.Node, check, f.Level}]++
	}
	desc := prometheus.NewDesc("pier_doctor_findings", "Findings of `pier doctor`, by node, check and level.",
		[]string{"node", "check", "level"}, nil)
	for labels, n := range counts {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, n, labels[:]...)
	}
}

// collectHealth sends the metrics that the shipped alerts need beside the findings.
func collectHealth(ch chan<- prometheus.Metric, f Figures) {
	add := func(name, help string, value int64, labels prometheus.Labels) {
		desc := prometheus.NewDesc(name, help, nil, labels)
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value))
	}
	bit := map[bool]int64{true: 1}
	add("pier_build_info", "1, with the node's version and name, and its cluster's ID.", 1,
		prometheus.Labels{"version": f.Version, "node": f.Name, "cluster": f.ClusterID})
	for _, role := range []string{"leader", "voter", "nonvoter"} {
		add("pier_raft_role", "1 for the node's current role, and 0 for the others.", bit[role == f.RaftRole],
			prometheus.Labels{"role": role})
	}
	add("pier_raft_has_leader", "1 if the node knows a leader.", bit[f.HasLeader], nil)
	add("pier_cluster_nodes", "Members of the cluster.", int64(f.Nodes), nil)
	add("pier_cluster_voters", "Members of the cluster that have a vote.", int64(f.Voters), nil)
	add("pier_disk_size_bytes", "Size of the disk of the blobs.", f.Disk.Size, nil)
	add("pier_disk_reserve_bytes", "Bytes that must stay free on that disk.", f.Disk.Reserve, nil)
	if !f.LastBackup.IsZero() {
		add("pier_backup_last_success_timestamp_seconds", "Time of the last complete backup; absent before the first.",
			f.LastBackup.Unix(), nil)
	}
}

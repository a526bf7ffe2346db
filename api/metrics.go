package api

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/api/history"
	"pier/api/request"
	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/internal/disk"
	"pier/internal/limits"
	"pier/internal/model"
	"pier/internal/timing"
)

// NodeStats holds the statistics that /metrics exports on behalf of the node's other packages.
type NodeStats struct {
	blobsync.Stats

	Version   string
	Name      string
	ClusterID string
	Zone      string
	Capacity  int64 // the node's weight in the placement of blobs, in bytes

	StateFile fsm.CompactionStats

	RaftTerm    uint64
	RaftApplied uint64 // the index of the last applied log entry
	// RaftApplyTime is the total time that the node has spent applying commands.
	RaftApplyTime time.Duration
	StateInstalls uint64 // how many snapshots from other nodes were installed
	StateChecked  bool   // whether the state file has passed its check since the start
	StateDamaged  bool   // whether the state is damaged, halted or disputed
	StateAgreed   time.Time
	RaftRole      string // "leader", "voter" or "nonvoter"
	RaftVoting    bool   // the node is a voter and currently takes part in elections
	HasLeader     bool
	Nodes         int
	Voters        int

	Disk         disk.Usage
	DiskWritable bool
	DiskWaiting  time.Duration // the age of the oldest running write

	DiskSyncs      *timing.Histogram // the small writes to the data directory's disk
	PeerRoundTrips *timing.Histogram

	UnresolvedNames int // how many host names of other nodes DNS currently fails to resolve
	LostLogLines    int64
	Collection      fsm.GCStats // the totals of garbage collection
	LastBackup      time.Time   // the zero time if there has been no backup
}

// metrics holds a node's Prometheus metrics. It doesn't use the global registry, because one process may run several
// nodes.
type metrics struct {
	registry *prometheus.Registry
	requests *prometheus.CounterVec
	results  *prometheus.CounterVec
	seconds  *prometheus.HistogramVec
	bytes    *prometheus.CounterVec
	open     prometheus.Gauge
	scraped  chan struct{} // tells refreshFindings that the metrics have been read
	status   statusCollector
	history  *history.Recorder

	upstreamFailures prometheus.Counter
}

func newMetrics(
	cfg Config, signatures *images.Signatures, status func(context.Context) (client.Status, error),
) *metrics {
	m := &metrics{
		registry: prometheus.NewRegistry(),
		scraped:  make(chan struct{}, 1),
		status:   statusCollector{status: status, requests: make(chan chan struct{}), virtualIP: cfg.VirtualIP},
		history:  cfg.History,
	}

	m.requests = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "pier_http_requests_total",
		Help: "Completed HTTP requests.",
	}, []string{"route", "method", "status"})

	m.results = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "pier_registry_requests_total",
		Help: "Requests of pushes and pulls, by result: served, refused on purpose, or failed.",
	}, []string{"result"})
	for _, result := range []string{"served", "refused", "failed"} {
		m.results.WithLabelValues(result) // Prometheus misses the first increase of a series that doesn't start at zero.
	}

	m.upstreamFailures = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "pier_registry_upstream_failures_total",
		Help: "Those failed requests that depended on an upstream. The alerts don't count them as an outage.",
	})

	m.seconds = prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "pier_http_request_duration_seconds",
		Help:    "Time from receiving a request's header to the end of the response.",
		Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 120, 600},
	}, []string{"route", "method"})

	m.bytes = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "pier_http_body_bytes_total",
		Help: "Bytes in request bodies (in) and response bodies (out).",
	}, []string{"direction"})

	m.open = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "pier_http_requests_in_flight",
		Help: "Requests that are being served.",
	})

	collectSecurity := func(out metricWriter) {
		out.counter("pier_audit_dropped_total", float64(cfg.Audit.Dropped()), "Lines that the audit log dropped.")
		out.counter("pier_unsigned_refused_total", float64(signatures.Refused()),
			"Requests for manifests that were refused for lack of a signature.")
	}

	m.registry.MustRegister(
		m.requests, m.results, m.upstreamFailures, m.seconds, m.bytes, m.open,
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		collectorFunc(m.status.collect),
		collectorFunc(collectSecurity),
		nodeCollector(cfg.NodeStats),
	)

	return m
}

// finished counts a completed request. Pushes and pulls of manifests also go into the history that the web UI shows.
func (m *metrics) finished(info *request.Info, r *http.Request, elapsed time.Duration) {
	method := request.KnownMethod(r)
	status := info.Status()

	m.open.Dec()
	m.requests.WithLabelValues(info.Route, method, strconv.Itoa(status)).Inc()
	m.seconds.WithLabelValues(info.Route, method).Observe(elapsed.Seconds())
	m.bytes.WithLabelValues("in").Add(float64(info.Received()))
	m.bytes.WithLabelValues("out").Add(float64(info.Sent()))

	if isPushOrPull(r) && info.Route != request.RoutePeer && !request.IsCheck(r) {
		result := resultOf(info)
		m.results.WithLabelValues(result).Inc()

		if result == "failed" && dependsOnUpstream(info) {
			m.upstreamFailures.Inc()
		}
	}

	if info.Route != "manifest" {
		return
	}

	switch {
	case method == http.MethodPut && status == http.StatusCreated:
		m.history.Count(time.Now(), 1, 0)
	case method == http.MethodGet && status == http.StatusOK:
		m.history.Count(time.Now(), 0, 1)
	}
}

func isPushOrPull(r *http.Request) bool {
	return isRegistryPath(r.URL.Path) || r.URL.Path == httpguard.TokenPath
}

// resultOf says whether a completed request was served, was refused on purpose, or has failed.
func resultOf(info *request.Info) string {
	switch {
	case isAnyOf(info.Fault, intendedRefusals), info.RefusedByPeer:
		return "refused"
	case info.Fault != nil: // The response may have begun with a success, and then been aborted.
		return "failed"
	case info.Status() < http.StatusBadRequest:
		return "served"
	case info.Status() >= http.StatusInternalServerError, info.Refusal != nil && info.Refusal.IsFault():
		return "failed"
	}
	return "refused"
}

// getMetrics serves /metrics to authorized clients.
func (a *API) getMetrics(w http.ResponseWriter, r *http.Request) error {
	if err := a.authorizeMetrics(request.Of(w), r); err != nil {
		return err
	}
	return sendMetrics(w, r, a.metrics.registry)
}

// sendMetrics responds with metrics, without checking any permissions.
func sendMetrics(w http.ResponseWriter, r *http.Request, metrics prometheus.Gatherer) error {
	request.SendBuffered(w, func(w http.ResponseWriter) {
		promhttp.HandlerFor(metrics, promhttp.HandlerOpts{}).ServeHTTP(w, r)
	})
	return nil
}

// authorizeMetrics decides whether a client may read the metrics. Unless they are public or the registry is open, the
// client must log in, and have permission to monitor the cluster or to pull every repository. A loopback address proves
// nothing, because it may belong to a proxy.
func (a *API) authorizeMetrics(info *request.Info, r *http.Request) error {
	if a.cfg.MetricsPublic || info.Operator() {
		return nil
	}

	// A node with a damaged state isn't ready, but its metrics must still raise the alert.
	if err := a.checkReady(); err != nil && a.state.Damage() == nil {
		return &model.UnavailableError{Reason: err.Error(), Err: err}
	}

	permission := httpguard.Permission{Need: httpguard.PullAll}
	s, err := a.access.Authorize(info, r, permission)
	if err != nil {
		return a.access.Challenge(r, err, permission)
	}

	// Making all repositories public doesn't publish the metrics.
	if !s.Caller().IsLoggedIn() && a.requiresLogin(r) {
		return a.access.Challenge(r, httpguard.ErrLogin, permission)
	}
	return nil
}

// poolCollector exports the usage of one of the pools that limit clients. name becomes the value of the "pool" label.
func poolCollector(name string, pool *limits.Pool) collectorFunc {
	return func(out metricWriter) {
		usage := pool.Usage()

		out = out.with("pool", name)
		out.gauge("pier_limit_size", float64(usage.Size), "Slots in a pool that limits client connections or requests.")
		out.gauge("pier_limit_used", float64(usage.Used), "Slots of the pool that are in use.")
		out.gauge("pier_limit_waiting", float64(usage.Waiting), "Requests that are waiting for a slot in the pool.")
		out.counter("pier_limit_ended_total", float64(usage.Ended),
			"Idle connections or requests that were closed to free a slot in the pool.")
		out.counter("pier_limit_refused_total", float64(usage.Refused),
			"Requests that were refused because the pool was full.")
	}
}

// expiryCollector counts the credentials that have expired or will expire soon. It doesn't export their names, because
// the metrics may be public.
func expiryCollector(control *httpguard.Control) collectorFunc {
	return func(out metricWriter) {
		snapshot, err := control.Snapshot()
		if err != nil {
			return
		}

		robots, tokens := snapshot.Permissions.Expiries()
		collectExpiries(out.with("kind", "robot"), robots, control.Now())
		collectExpiries(out.with("kind", "token"), tokens, control.Now())
	}
}

func collectExpiries(out metricWriter, expiries []auth.Expiry, now time.Time) {
	var expiring, expired float64
	for _, expiry := range expiries {
		switch {
		case expiry.IsPast(now):
			expired++
		case expiry.IsNear(now):
			expiring++
		}
	}

	out.gauge("pier_credentials_expiring", expiring, "Robots and personal tokens that expire within two weeks.")
	out.gauge("pier_credentials_expired", expired, "Robots and personal tokens that have expired.")
}

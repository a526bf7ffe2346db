package api

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"pier/api/access"
	"pier/api/auth"
	"pier/api/client"
	"pier/api/history"
	"pier/api/request"
	"pier/blobsync"
	"pier/fsm"
	"pier/images"
	"pier/internal/disk"
	"pier/internal/limits"
	"pier/internal/model"
)

// Figures has the metrics of the node's parts outside this package.
type Figures struct {
	blobsync.Stats
	RaftTerm, RaftApplied, StateInstalls uint64
	RaftVoting                           bool
	UnresolvedNames                      int
	LostLogLines                         int64
	RaftRole                             string
	Collection                           fsm.Collection
	DiskWritable                         bool
	DiskWaiting                          time.Duration
	Zone                                 string
	Capacity                             int64
	Version, Name, ClusterID             string
	HasLeader                            bool
	Nodes, Voters                        int
	Disk                                 disk.Usage
	LastBackup                           time.Time
}

// metrics has its own Prometheus registry, since a process may run several nodes.
type metrics struct {
	registry *prometheus.Registry
	requests *prometheus.CounterVec
	seconds  *prometheus.HistogramVec
	bytes    *prometheus.CounterVec
	open     prometheus.Gauge
	findings findingCollector
	status   statusCollector
	history  *history.Recorder
}

func newMetrics(
	cfg Config, signatures *images.Signatures, status func(context.Context) (client.Status, error),
) *metrics {
	m := &metrics{
		registry: prometheus.NewRegistry(),
		findings: findingCollector{read: make(chan struct{}, 1)},
		status:   statusCollector{status: status, requests: make(chan chan struct{})},
		history:  cfg.History,
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "pier_http_requests_total", Help: "Requests answered.",
		}, []string{"route", "method", "status"}),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "pier_http_request_duration_seconds",
			Help:    "Time from the request's header to the end of the answer.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 120, 600},
		}, []string{"route", "method"}),
		bytes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "pier_http_body_bytes_total", Help: "Bytes of the bodies of requests (in) and answers (out).",
		}, []string{"direction"}),
		open: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "pier_http_requests_in_flight", Help: "Requests that are being served.",
		}),
	}
	m.registry.MustRegister(m.requests, m.seconds, m.bytes, m.open, &m.findings, &m.status,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "pier_audit_dropped_total", Help: "Lines that the audit log dropped.",
		}, func() float64 { return float64(cfg.Audit.Dropped()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "pier_unsigned_refused_total", Help: "Requests for manifests that were refused for lack of a signature.",
		}, func() float64 { return float64(signatures.Refused()) }),
		figureCollector(cfg.Figures))
	return m
}

func (m *metrics) finished(x *request.Info, r *http.Request, took time.Duration) {
	m.open.Dec()
	method := request.KnownMethod(r)
	m.requests.WithLabelValues(x.Route, method, strconv.Itoa(x.Status())).Inc()
	m.seconds.WithLabelValues(x.Route, method).Observe(took.Seconds())
	m.bytes.WithLabelValues("in").Add(float64(x.Received()))
	m.bytes.WithLabelValues("out").Add(float64(x.Sent()))
	switch isManifest := x.Route == "manifest"; {
	case isManifest && method == http.MethodPut && x.Status() == http.StatusCreated:
		m.history.Count(time.Now(), 1, 0)
	case isManifest && method == http.MethodGet && x.Status() == http.StatusOK:
		m.history.Count(time.Now(), 0, 1)
	}
}

// getMetrics shows the metrics to clients on this machine, to those that may monitor or pull everything, and with
// MetricsPublic to all.
func (a *API) getMetrics(w http.ResponseWriter, r *http.Request) error {
	if err := a.authorizeMetrics(request.Of(w), r); err != nil {
		return err
	}
	return a.metrics.send(w, r)
}

func (m *metrics) send(w http.ResponseWriter, r *http.Request) error {
	request.SendBuffered(w, func(w http.ResponseWriter) {
		promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{}).ServeHTTP(w, r)
	})
	return nil
}

func (a *API) authorizeMetrics(x *request.Info, r *http.Request) error {
	if a.cfg.MetricsPublic || x.Operator() {
		return nil
	}
	if access.IsLocal(r) && a.access.CheckHost(r) == nil {
		return nil
	}
	if err := a.cfg.Ready(false); err != nil {
		return &model.UnavailableError{Reason: err.Error(), Err: err}
	}
	p := access.Permission{Need: access.PullAll}
	_, err := a.access.Authorize(x, r, p)
	return a.access.Challenge(r, err, p)
}

// poolCollector has the limits for clients by name.
type poolCollector map[string]*limits.Pool

// Describe is part of prometheus.Collector. It describes nothing in advance.
func (poolCollector) Describe(chan<- *prometheus.Desc) {}

// Collect is part of prometheus.Collector.
func (c poolCollector) Collect(ch chan<- prometheus.Metric) {
	for pool, p := range c {
		add := func(name, help string, kind prometheus.ValueType, value int64) {
			desc := prometheus.NewDesc(name, help, []string{"pool"}, nil)
			ch <- prometheus.MustNewConstMetric(desc, kind, float64(value), pool)
		}
		u, gauge, counter := p.Usage(), prometheus.GaugeValue, prometheus.CounterValue
		add("pier_limit_size", "Places in a pool for clients.", gauge, u.Size)
		add("pier_limit_used", "Places that are taken.", gauge, u.Used)
		add("pier_limit_waiting", "Requests that wait for a place.", gauge, u.Waiting)
		add("pier_limit_ended_total", "Idle holders that lost their place.", counter, u.Ended)
		add("pier_limit_refused_total", "Requests that got no place.", counter, u.Refused)
	}
}

// expiryCollector counts credentials near their end. It names none, since the metrics may be public.
type expiryCollector struct{ access *access.Control }

// Describe is part of prometheus.Collector. It describes nothing in advance.
func (expiryCollector) Describe(chan<- *prometheus.Desc) {}

// Collect is part of prometheus.Collector.
func (c expiryCollector) Collect(ch chan<- prometheus.Metric) {
	s, err := c.access.Snapshot()
	if err != nil {
		return
	}
	robots, tokens := s.Permissions.Expiries()
	for kind, all := range map[string][]auth.Expiry{"robot": robots, "token": tokens} {
		var near, past float64
		for _, e := range all {
			if now := c.access.Now(); e.IsPast(now) {
				past++
			} else if e.IsNear(now) {
				near++
			}
		}
		add := func(name, help string, value float64) {
			desc := prometheus.NewDesc(name, help, []string{"kind"}, nil)
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, kind)
		}
		add("pier_credentials_expiring", "Robots and personal tokens that expire within two weeks.", near)
		add("pier_credentials_expired", "Robots and personal tokens that have expired.", past)
	}
}

// figureCollector asks the node at each scrape.
type figureCollector func() Figures

// Describe is part of prometheus.Collector. It describes nothing in advance.
func (figureCollector) Describe(chan<- *prometheus.Desc) {}

// Collect is part of prometheus.Collector.
func (c figureCollector) Collect(ch chan<- prometheus.Metric) {
	f := c()
	add := func(name, help string, kind prometheus.ValueType, value float64) {
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, nil), kind, value)
	}
	gauge, counter := prometheus.GaugeValue, prometheus.CounterValue
	add("pier_uploads_in_progress", "Uploads in progress on this node.", gauge, float64(f.UploadsOpen))
	add("pier_followed_uploads", "Large uploads to other nodes that this node is copying.", gauge,
		float64(f.Followed.Open))
	add("pier_followed_uploads_bytes_total", "Bytes copied from uploads while they arrived.", counter,
		float64(f.Followed.Bytes))
	add("pier_followed_uploads_kept_total", "Copies of uploads that were kept at the commit.", counter,
		float64(f.Followed.Kept))
	add("pier_followed_uploads_dropped_total", "Copies of uploads that were removed.", counter,
		float64(f.Followed.Dropped))
	add("pier_blobs", "Blobs on this node's disk.", gauge, float64(f.Blobs))
	add("pier_blobs_bytes", "Bytes of the blobs on this node's disk.", gauge, float64(f.Bytes))
	add("pier_blobs_wanted", "Blobs that this node should hold.", gauge, float64(f.Wanted))
	add("pier_blobs_missing", "Blobs that this node should hold but lacks.", gauge, float64(f.Missing))
	add("pier_replication_fetched_bytes_total", "Bytes fetched from other nodes.", counter, float64(f.FetchedBytes))
	add("pier_replication_served_bytes_total", "Bytes sent to other nodes.", counter, float64(f.ServedBytes))
	add("pier_replication_lag_seconds", "Age of the oldest missing blob.", gauge, f.OldestMissing.Seconds())
	add("pier_raft_term", "Current Raft term.", gauge, float64(f.RaftTerm))
	add("pier_raft_applied_index", "Index of the last applied command.", gauge, float64(f.RaftApplied))
	voting := 0.0
	if f.RaftVoting {
		voting = 1
	}
	add("pier_raft_voting", "1 if the node is a voter and takes part in elections.", gauge, voting)
	add("pier_unresolved_names", "Names of nodes for which DNS fails, and remembered addresses are used.", gauge,
		float64(f.UnresolvedNames))
	add("pier_raft_snapshots_installed_total", "Installed snapshots of other nodes.", counter, float64(f.StateInstalls))
	add("pier_disk_free_bytes", "Free bytes on the disk of the blobs.", gauge, float64(f.DiskFree))
	writable := 0.0
	if f.DiskWritable {
		writable = 1
	}
	add("pier_disk_writable", "1 unless a disk refuses writes or hangs.", gauge, writable)
	add("pier_disk_wait_seconds", "Age of the oldest running write.", gauge, f.DiskWaiting.Seconds())
	add("pier_disk_write_budget_bytes", "Bytes of blobs that may wait for the disk.", gauge, float64(f.WriteBudget))
	add("pier_blobs_damaged_total", "Damaged layers and manifests that a scrub has found.", counter, float64(f.Damaged))
	add("pier_collected_total", "Tags, manifests and blobs that were removed since nothing referred to them.", counter,
		float64(f.Collection.TotalRemoved))
	add("pier_collected_bytes_total", "Bytes of removed blobs.", counter, float64(f.Collection.TotalFreed))
	add("pier_log_dropped_total", "Lines of the log that its reader didn't take.", counter, float64(f.LostLogLines))
	collectHealth(ch, f)
	collectPlacement(ch, f)
}

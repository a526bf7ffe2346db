package export

import (
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// metricsTimeout is how long a client of the metrics may take for a request, or stay idle.
const metricsTimeout = time.Minute

// metricsServer serves the metric of `pier export --follow`. The metric is a time rather than a delay, so that it keeps
// aging in Prometheus while the command is down or stuck.
type metricsServer struct {
	server  *http.Server
	current prometheus.Gauge
}

// serveMetrics listens on an address, and serves /metrics until close is called.
func serveMetrics(address, destination string) (*metricsServer, error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("--metrics-listen: %w", err)
	}

	current := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "pier_export_current_timestamp_seconds",
		Help: "Unix time before which all announced changes have reached the destination of an export; 0 at first.",

		ConstLabels: prometheus.Labels{"destination": destination},
	})

	registry := prometheus.NewRegistry()
	registry.MustRegister(current)

	routes := http.NewServeMux()
	routes.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))

	server := &http.Server{Handler: routes, ReadTimeout: metricsTimeout, WriteTimeout: metricsTimeout}
	go func() { _ = server.Serve(listener) }()

	return &metricsServer{server: server, current: current}, nil
}

func (m *metricsServer) setCurrent(t time.Time) { m.current.Set(float64(t.Unix())) }

func (m *metricsServer) close() { _ = m.server.Close() }

package api

import (
	"github.com/prometheus/client_golang/prometheus"

	"pier/images/mirror"
)

// upstreamCollector has what this node has seen of each upstream.
type upstreamCollector struct{ mirror *mirror.Mirror }

// Describe is part of prometheus.Collector. It describes nothing in advance.
func (upstreamCollector) Describe(chan<- *prometheus.Desc) {}

// Collect is part of prometheus.Collector.
func (c upstreamCollector) Collect(ch chan<- prometheus.Metric) {
	gauge, counter := prometheus.GaugeValue, prometheus.CounterValue
	for upstream, a := range c.mirror.Activity() {
		add := func(name, help string, kind prometheus.ValueType, value int64) {
			desc := prometheus.NewDesc(name, help, []string{"upstream"}, nil)
			ch <- prometheus.MustNewConstMetric(desc, kind, float64(value), upstream)
		}
		add("pier_upstream_hits_total", "Manifests and layers that clients got without a download.", counter, a.Hits)
		add("pier_upstream_misses_total", "Manifests and layers that needed a download.", counter, a.Misses)
		add("pier_upstream_hit_bytes_total", "Bytes that clients got without a download.", counter, a.HitBytes)
		add("pier_upstream_fetched_bytes_total", "Bytes received from the upstream.", counter, a.FetchedBytes)
		if a.RateLimit.Applies() {
			add("pier_upstream_remaining_pulls", "Pulls that the upstream still allows, by its last answer.", gauge,
				int64(a.RateLimit.Remaining))
		}
		if !a.Contact.Time.IsZero() {
			var up int64
			if a.Contact.Failure == "" {
				up = 1
			}
			add("pier_upstream_up", "1 if the upstream answered this node's last request.", gauge, up)
		}
	}
}

package api

import (
	"cmp"
	"maps"

	"github.com/prometheus/client_golang/prometheus"

	"pier/internal/timing"
)

// collectorFunc turns a function into a prometheus.Collector. The function is called for each scrape.
type collectorFunc func(out metricWriter)

// Describe implements prometheus.Collector. It sends no descriptions, which makes the collector "unchecked" and so
// allows its set of metrics to vary between scrapes.
func (collectorFunc) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector by calling f.
func (f collectorFunc) Collect(ch chan<- prometheus.Metric) { f(metricWriter{ch: ch}) }

// metricWriter adds samples to the current scrape.
type metricWriter struct {
	ch     chan<- prometheus.Metric
	labels prometheus.Labels
}

// with returns a metricWriter that adds one more label to its samples.
func (w metricWriter) with(label, value string) metricWriter {
	labels := prometheus.Labels{label: value}
	maps.Copy(labels, w.labels)
	return metricWriter{ch: w.ch, labels: labels}
}

func (w metricWriter) gauge(name string, value float64, help string) {
	w.write(prometheus.GaugeValue, name, value, help)
}

func (w metricWriter) counter(name string, value float64, help string) {
	w.write(prometheus.CounterValue, name, value, help)
}

// boolean writes a gauge that is 1 if the condition is true, and 0 otherwise.
func (w metricWriter) boolean(name string, condition bool, help string) {
	var value float64
	if condition {
		value = 1
	}

	w.gauge(name, value, help)
}

// histogram writes a histogram of durations in seconds. A nil histogram counts as empty.
func (w metricWriter) histogram(name string, durations *timing.Histogram, help string) {
	count, sum, buckets := cmp.Or(durations, new(timing.Histogram)).Read()
	w.ch <- prometheus.MustNewConstHistogram(prometheus.NewDesc(name, help, nil, w.labels), count, sum, buckets)
}

func (w metricWriter) write(kind prometheus.ValueType, name string, value float64, help string) {
	desc := prometheus.NewDesc(name, help, nil, w.labels)
	w.ch <- prometheus.MustNewConstMetric(desc, kind, value)
}

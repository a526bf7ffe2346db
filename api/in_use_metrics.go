package api

import (
	"github.com/prometheus/client_golang/prometheus"

	"pier/fsm"
	"pier/images"
)

// inUseCollector describes the lists of images in use. It names none, since the metrics may be public and a list has
// the name of a robot.
type inUseCollector struct{ state *fsm.State }

// Describe is part of prometheus.Collector. It describes nothing in advance.
func (inUseCollector) Describe(chan<- *prometheus.Desc) {}

// Collect is part of prometheus.Collector.
func (c inUseCollector) Collect(ch chan<- prometheus.Metric) {
	lists, err := images.InUseLists(c.state)
	if err != nil || len(lists) == 0 {
		return
	}
	references, oldest := 0, lists[0].Reported.Unix()
	for _, l := range lists {
		references, oldest = references+len(l.References()), min(oldest, l.Reported.Unix())
	}
	add := func(name, help string, value float64) {
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, nil), prometheus.GaugeValue, value)
	}
	add("pier_in_use_lists", "Lists of images in use.", float64(len(lists)))
	add("pier_in_use_images", "Tags and digests in those lists.", float64(references))
	add("pier_in_use_oldest_report_timestamp_seconds", "Time of the oldest list's last report.", float64(oldest))
}

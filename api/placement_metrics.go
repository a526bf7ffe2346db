package api

import "github.com/prometheus/client_golang/prometheus"

// collectPlacement sends the metrics of zones, capacities and caches.
func collectPlacement(ch chan<- prometheus.Metric, f Figures) {
	add := func(name, help string, value int64, labels prometheus.Labels) {
		desc := prometheus.NewDesc(name, help, nil, labels)
		ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value))
	}
	add("pier_zone_info", "1 for the node's zone.", 1, prometheus.Labels{"zone": f.Zone})
	add("pier_capacity_bytes", "The node's weight in placement; 0 for a cache.", f.Capacity, nil)
	add("pier_blobs_missing_bytes", "Bytes of the blobs that this node should hold but lacks.", f.MissingBytes, nil)
	add("pier_blobs_surplus", "Blobs that wait on this node until their holders have them.", f.Surplus, nil)
	add("pier_blobs_displaced", "Blobs that other nodes keep because this node has no room.", f.Displaced, nil)
	add("pier_cache_bytes", "Bytes of the blobs that this node keeps only for its clients.", f.CacheBytes, nil)
}

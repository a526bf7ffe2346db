package api

import (
	"github.com/prometheus/client_golang/prometheus"

	"pier/images/webhook"
)

// webhookCollector has the lag of each webhook, and the requests that this node has made while it led.
type webhookCollector struct{ webhooks *webhook.Webhooks }

// Describe is part of prometheus.Collector. It describes nothing in advance.
func (webhookCollector) Describe(chan<- *prometheus.Desc) {}

// Collect is part of prometheus.Collector.
func (c webhookCollector) Collect(ch chan<- prometheus.Metric) {
	lag := prometheus.NewDesc("pier_webhook_lag_seconds", "Age of the oldest event that waits, unless paused.",
		[]string{"webhook"}, nil)
	deliveries := prometheus.NewDesc("pier_webhook_deliveries_total", "Requests of this node, by their result.",
		[]string{"webhook", "result"}, nil)
	all, _ := c.webhooks.Status() // if the state can't be read, other metrics show that
	attempts := c.webhooks.Sender.Attempts()
	for _, w := range all {
		if !w.Paused {
			ch <- prometheus.MustNewConstMetric(lag, prometheus.GaugeValue, w.Lag.Seconds(), w.Name)
		}
		for _, result := range []string{"delivered", "failed", "skipped"} {
			n := attempts[webhook.Attempt{Webhook: w.Name, Result: result}]
			ch <- prometheus.MustNewConstMetric(deliveries, prometheus.CounterValue, float64(n), w.Name, result)
		}
	}
}

package api

import "pier/images/mirror"

// upstreamCollector exports this node's pull-through cache statistics for each upstream registry.
func upstreamCollector(m *mirror.Mirror) collectorFunc {
	return func(out metricWriter) {
		for name, activity := range m.Activity() {
			upstream := out.with("upstream", name)

			upstream.counter("pier_upstream_hits_total", float64(activity.Hits),
				"Manifests and layers that were served from the pull-through cache.")
			upstream.counter("pier_upstream_misses_total", float64(activity.Misses),
				"Manifests and layers that had to be downloaded from the upstream.")
			upstream.counter("pier_upstream_hit_bytes_total", float64(activity.HitBytes),
				"Bytes that were served from the pull-through cache.")
			upstream.counter("pier_upstream_fetched_bytes_total", float64(activity.FetchedBytes),
				"Bytes received from the upstream.")
			upstream.counter("pier_upstream_fallbacks_total", float64(activity.Fallbacks),
				"Requests for a tag that were answered with its last complete image and a warning.")
			upstream.gauge("pier_upstream_failing_repositories", float64(len(activity.Failing)+activity.MoreFailing),
				"Repositories that this node has recently backed off from, and that haven't succeeded since.")

			if activity.RateLimit.Applies() {
				upstream.gauge("pier_upstream_remaining_pulls", float64(activity.RateLimit.Remaining),
					"Pulls left in the upstream's rate limit, according to its last response.")
			}

			if !activity.Contact.Time.IsZero() {
				upstream.boolean("pier_upstream_up", activity.Contact.Failure == "",
					"1 if the upstream answered this node's last request.")
			}
		}
	}
}

package api

import "pier/images/webhook"

// webhookCollector exports the lag of each webhook, and counts the deliveries that this node has attempted while it was
// the leader.
func webhookCollector(webhooks *webhook.Webhooks) collectorFunc {
	return func(out metricWriter) {
		// The error can be ignored, because other metrics already show when the state is unreadable.
		statuses, _ := webhooks.Status()
		attempts := webhooks.Sender.Attempts()

		for _, status := range statuses {
			hook := out.with("webhook", status.Name)
			if !status.Paused {
				hook.gauge("pier_webhook_lag_seconds", status.Lag.Seconds(),
					"Age of the oldest undelivered event; absent while the webhook is paused.")
			}

			for _, result := range []string{"delivered", "failed", "skipped"} {
				count := attempts[webhook.Attempt{Webhook: status.Name, Result: result}]
				hook.with("result", result).counter("pier_webhook_deliveries_total", float64(count),
					"Webhook deliveries that this node has attempted, by result.")
			}
		}
	}
}

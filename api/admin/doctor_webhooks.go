package admin

import (
	"time"

	"pier/api/client"
	"pier/images/webhook"
)

const (
	// webhookGracePeriod is how long a team's webhook may keep failing, or any webhook may hold back events while paused,
	// before doctor warns.
	webhookGracePeriod = 15 * time.Minute
	// webhookProblemDelay is how long an administrator's webhook may keep failing before that is a problem. A team's
	// webhook never is one, because a team must affect nothing outside its namespace.
	webhookProblemDelay = time.Minute
)

// check reports for each webhook whether its events are being delivered.
func (ws webhooks) check() []client.Finding {
	all, _ := ws.all.Status() // If the state can't be read, other checks report it.
	return convertAll(all, webhookFinding)
}

// suspendedWebhooks describes those of the webhooks that the limits for owners disable.
func suspendedWebhooks(all []webhook.Status) []client.Finding {
	var findings []client.Finding
	for _, w := range all {
		if w.Suspended != nil {
			findings = append(findings, webhookFinding(w))
		}
	}
	return findings
}

func webhookFinding(w webhook.Status) client.Finding {
	check := client.WebhookCheck.With(w.Name)
	isFailing := !w.Paused && w.Failure != ""

	failure := client.Textf("the webhook %s has been failing since %s: %s",
		w.Name, w.FailsSince.UTC().Format(time.RFC3339), w.Failure)
	remedy := client.Textf("events stay queued in the meantime; "+
		"check the receiver, then run `pier webhook test %s`", w.Name)

	switch {
	case w.Suspended != nil:
		return client.Warning(check,
			client.Textf("the webhook %s sends no events: %v", w.Name, w.Suspended),
			client.Textf("if the webhook is no longer needed, remove it with `pier webhook rm %s`", w.Name))
	case w.PausedByRestore:
		return client.Warning(check,
			client.Textf("the webhook %s was paused when the cluster was restored", w.Name),
			client.Textf("start it with `pier webhook resume %s`, or keep it paused with `pier webhook pause %s`",
				w.Name, w.Name))
	case w.Paused && w.Lag > webhookGracePeriod:
		return client.Warning(check,
			client.Textf("the webhook %s is paused, and has undelivered events", w.Name),
			client.Textf("run `pier webhook resume %s` to deliver the events", w.Name))
	case isFailing && w.Namespace == "" && time.Since(w.FailsSince) > webhookProblemDelay:
		return client.Problem(check, failure, remedy)
	case isFailing && time.Since(w.FailsSince) > webhookGracePeriod:
		return client.Warning(check, failure, remedy)
	case w.Lost+w.Skipped > 0:
		return client.Warning(check,
			client.Textf("the webhook %s has skipped %d rejected events, and lost %d", w.Name, w.Skipped, w.Lost),
			client.Textf("run `pier webhook replay %s` to resend events and clear this warning", w.Name))
	case w.Paused:
		return client.Fine(check, "the webhook is paused")
	case isFailing:
		return client.Fine(check, "the last delivery failed, and will be retried")
	}
	return client.Fine(check, "the webhook delivers its events")
}

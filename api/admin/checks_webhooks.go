package admin

import (
	"time"

	"pier/api/client"
)

// webhookGracePeriod is how long a webhook may fail, or its events may wait, without a warning.
const webhookGracePeriod = 15 * time.Minute

// check returns a finding for each webhook.
func (ws webhooks) check() (out []client.Finding) {
	all, _ := ws.all.Status() // if the state can't be read, other checks say so
	for _, w := range all {
		f := client.Fine("webhook "+w.Name, "it delivers its events")
		switch {
		case w.Paused && w.Lag > webhookGracePeriod:
			f = client.Warning(f.Check,
				client.Textf("the webhook %s is paused, and events wait", w.Name),
				client.Textf("`pier webhook resume %s` sends them", w.Name))
		case !w.Paused && w.Failure != "" && time.Since(w.FailsSince) > webhookGracePeriod:
			f = client.Warning(f.Check,
				client.Textf("the webhook %s fails: %s", w.Name, w.Failure),
				client.Textf("its events wait; check the receiver, then run `pier webhook test %s`", w.Name))
		case w.Lost+w.Skipped > 0:
			f = client.Warning(f.Check,
				client.Textf("the webhook %s has skipped %d rejected events, and lost %d", w.Name, w.Skipped, w.Lost),
				client.Textf("`pier webhook replay %s` sends events again, and ends this warning", w.Name))
		case w.Paused:
			f = client.Fine(f.Check, "it is paused")
		case w.Failure != "":
			f = client.Fine(f.Check, "its last attempt has failed, and it tries again")
		}
		out = append(out, f)
	}
	return out
}

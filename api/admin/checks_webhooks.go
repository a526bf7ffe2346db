package admin

import (
	"fmt"
	"time"

	"pier/api/client"
)

// webhookPatience is how long a webhook may fail, or its events may wait, without a warning.
const webhookPatience = 15 * time.Minute

// check returns a finding for each webhook.
func (ws webhooks) check() (out []client.Finding) {
	all, _ := ws.all.Status() // if the state can't be read, other checks say so
	for _, w := range all {
		f := client.Fine("webhook "+w.Name, "it delivers its events")
		switch {
		case w.Paused && w.Lag > webhookPatience:
			f = client.Warning(f.Check, "the webhook "+w.Name+" is paused, and events wait",
				"`pier webhook resume "+w.Name+"` sends them")
		case !w.Paused && w.Failure != "" && time.Since(w.FailsSince) > webhookPatience:
			f = client.Warning(f.Check, "the webhook "+w.Name+" fails: "+w.Failure,
				"its events wait; check the receiver, then run `pier webhook test "+w.Name+"`")
		case w.Lost+w.Skipped > 0:
			f = client.Warning(f.Check,
				fmt.Sprintf("the webhook %s has skipped %d rejected events, and lost %d", w.Name, w.Skipped, w.Lost),
				"`pier webhook replay "+w.Name+"` sends events again, and ends this warning")
		case w.Paused:
			f = client.Fine(f.Check, "it is paused")
		case w.Failure != "":
			f = client.Fine(f.Check, "its last attempt has failed, and it tries again")
		}
		out = append(out, f)
	}
	return out
}

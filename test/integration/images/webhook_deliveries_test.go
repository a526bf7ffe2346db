package images_test

import (
	"net/http"
	"testing"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
)

func (r *receiver) deliveries(x *harness.Node) client.WebhookDeliveries {
	list, err := client.ListDeliveries.Do(r.c.T.Context(), x.Control(), client.WebhookName{Name: r.name})
	r.c.Must(err)
	return list
}

func TestDeliveryListReportsItsGaps(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := harness.Start(t, 3)
		r := addWebhook(c, client.WebhookRequest{Name: "ci"})
		r.respondWith(func(w http.ResponseWriter, _ *http.Request) {
			r.respondWith(status(http.StatusOK))
			w.WriteHeader(http.StatusBadGateway)
		})
		pushNamed(c, "app:1")
		r.awaitSubjects("app:1")

		list := r.deliveries(c.Follower())
		if len(list.Deliveries) != 2 || list.MissingNodes != 0 {
			t.Fatalf("a follower lists %+v, want 2 deliveries and no missing nodes", list)
		}

		accepted, failed := list.Deliveries[0], list.Deliveries[1]
		if accepted.Subject != "app:1" || accepted.Failure != "" || failed.Status != http.StatusBadGateway {
			t.Errorf("the attempts are %+v, want a successful delivery of app:1 after a 502", list.Deliveries)
		}

		former := c.Leader()
		former.Stop()
		if list := r.deliveries(c.Leader()); list.MissingNodes != 1 {
			t.Errorf("the deliveries while the former leader is down = %+v, want 1 missing node", list)
		}

		former.Start()
		c.WaitReady()
		if list := r.deliveries(former); !list.Since.After(accepted.Time) {
			t.Errorf("the delivery list after a restart = %+v, want Since to be later than the delivery before the restart",
				list)
		}
	})
}

func TestNewWebhookInheritsNoDeliveries(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startIdle(t, 1)
		r := addWebhook(c, client.WebhookRequest{Name: "ci"})
		pushNamed(c, "app:1")
		r.awaitSubjects("app:1")

		c.Must(client.RemoveWebhook.Run(t.Context(), c.Leader().Control(), client.WebhookName{Name: "ci"}))
		r = addWebhook(c, client.WebhookRequest{Name: "ci"})

		if list := r.deliveries(c.Leader()); len(list.Deliveries) > 0 {
			t.Errorf("the new webhook has the deliveries %+v, want none", list.Deliveries)
		}
	})
}

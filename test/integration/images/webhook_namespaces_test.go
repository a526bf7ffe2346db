package images_test

import (
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/bubble"
)

func TestNamespaceGetsOnlyItsEvents(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startIdle(t, 1)
		ctx := t.Context()
		control := c.Leader().Control()

		hosts := []string{(&url.URL{Host: c.Net.Address()}).Hostname()}
		c.Must(client.SetOwnerLimits.Run(ctx, control, client.OwnerLimitsChange{AllowHosts: hosts}))

		r := addWebhook(c, client.WebhookRequest{Name: "pay-ci", Namespace: "pay", Types: &[]string{"all"}})
		r.respondWith(func(_ http.ResponseWriter, req *http.Request) {
			if body, _ := io.ReadAll(req.Body); strings.Contains(string(body), "outside") {
				t.Errorf("the receiver got %s, want nothing about repositories outside its namespace", body)
			}
		})

		pushNamed(c, "outside/a:1", "payroll/a:1", "pay:1", "pay/a:1")
		c.Must(client.RenameRepository.Run(ctx, control, client.RepositoryRequest{Repository: "pay/a", To: "outside/b"}))
		c.Must(client.RenameRepository.Run(ctx, control, client.RepositoryRequest{Repository: "outside/a", To: "pay/b"}))
		want := "pay/a:1 pay/a pay/b"
		r.awaitSubjects(want)

		c.Must(client.ReplayWebhook.Run(ctx, control, client.ReplayRequest{Name: r.name, Since: "1h"}))
		want += " " + want
		r.awaitSubjects(want)

		c.Must(client.TestWebhook.Run(ctx, control, client.WebhookTestRequest{Name: r.name}))
		want += " pay/pier/test:test"

		// Remove the receiver's host from the allowed hosts. Events must stay queued until it is allowed again.
		c.Must(client.SetOwnerLimits.Run(ctx, control, client.OwnerLimitsChange{RemoveHosts: hosts}))
		pushNamed(c, "outside/c:1", "pay/c:1")
		c.Must(client.TestWebhook.Run(ctx, control, client.WebhookTestRequest{Name: r.name}))
		c.Within(time.Minute, "the delivery fails", func() bool { return strings.Contains(r.state().Failure, "not allowed") })
		r.awaitSubjects(want)
		if waiting := r.state().Waiting; waiting != 1 {
			t.Errorf("%d events are queued while the receiver's host isn't allowed, want 1", waiting)
		}

		c.Must(client.SetOwnerLimits.Run(ctx, control, client.OwnerLimitsChange{AllowHosts: hosts}))
		r.awaitSubjects(want + " pay/c:1")
	})
}

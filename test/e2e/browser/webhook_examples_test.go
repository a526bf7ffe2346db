//go:build e2e

package browser

import (
	"time"

	"pier/api/client"
	"pier/api/ui/html"
)

func webhookExamples() []example {
	argo := client.Webhook{
		Name: "argo", Host: "argocd.lan", Delivered: 1042, DeliveredAt: ago(time.Hour),
		WebhookSpec: client.WebhookSpec{
			Format: "harbor", Registry: "https://registry.lan:5000",
			Types: []string{"image.pushed"}, Repositories: []string{"team/**"},
		},
	}
	chat := client.Webhook{
		Name: "chat", Host: "chat.lan", Waiting: 17,
		WebhookSpec: client.WebhookSpec{Format: "slack", Registry: argo.Registry, Types: argo.Types},
		Failure:     "connection refused", FailsSince: ago(2 * time.Hour), Delivered: 1025, Skipped: 2,
		Rejection: "the receiver responded with 400 Bad Request", Lost: 3, Headers: []string{"Authorization"},
	}

	paused := client.Webhook{Name: "flux", Host: "flux.lan:9292", Paused: true, Waiting: 3}
	paused.Format = "cloudevents"

	added := argo
	added.Delivered = 0

	recent := &client.WebhookDeliveries{Since: ago(3 * day), MissingNodes: 1, Deliveries: []client.WebhookDelivery{
		{Time: ago(time.Minute), Sequence: 1026, Type: "image.pushed", Subject: "team/app:1.5", Failure: chat.Failure},
		{Time: ago(day), Sequence: 1025, Type: "image.pushed", Subject: "team/app:1.4", Status: 200, Milliseconds: 38},
	}}

	return []example{
		{"webhooks", html.Webhooks{Rows: []client.Webhook{argo, chat, paused}}, nil},
		{"webhook-added", html.WebhookPage{Webhook: added, Secret: "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"}, nil},
		{"webhook-fails", html.WebhookPage{Webhook: chat, Recent: recent, Removing: true}, nil},
		{"webhook-form", html.WebhookForm{New: true, Values: map[string]string{"registry": "registry.lan:5000"}}, nil},
	}
}

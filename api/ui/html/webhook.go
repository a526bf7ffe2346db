package html

import "pier/api/client"

// Webhooks is the page that lists all webhooks.
type Webhooks struct{ Rows []client.Webhook }

// WebhookPage is the page that shows one webhook's settings and delivery status.
type WebhookPage struct {
	client.Webhook
	// Recent is nil right after the webhook has been added.
	Recent *client.WebhookDeliveries
	// Secret is the webhook's generated secret. It is set only right after the webhook has been added.
	Secret string
	// Removing makes the page ask the visitor to confirm the webhook's removal.
	Removing bool
}

// WebhookForm is the page for adding or editing a webhook.
type WebhookForm struct {
	Name string
	New  bool
	// Values maps the name of each form field to its text. It never includes the URL or the secret.
	Values map[string]string
}

func (Webhooks) page() string    { return "webhooks" }
func (WebhookPage) page() string { return "webhook" }
func (WebhookForm) page() string { return "webhook-form" }

// Severities returns the choices for the lowest severity.
func (WebhookForm) Severities() []string { return Find{}.Severities() }

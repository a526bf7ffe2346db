package html

import "pier/api/client"

// Webhooks lists all webhooks.
type Webhooks struct{ Rows []client.Webhook }

// WebhookPage describes one webhook. Secret is set once, after the webhook was added. Removing says that the visitor is
// about to remove it.
type WebhookPage struct {
	client.Webhook
	Secret   string
	Removing bool
}

// WebhookForm is the page that adds a webhook, or changes one. Values has the text of each field that isn't secret.
type WebhookForm struct {
	Name    string
	New     bool
	Values  map[string]string
	Failure string // why the last attempt changed nothing
}

// Field returns a text field of the form.
func (f WebhookForm) Field(name, label, hint string) Field {
	return Field{name, f.Values[name], label, hint}
}

func (Webhooks) page() string    { return "webhooks" }
func (WebhookPage) page() string { return "webhook" }
func (WebhookForm) page() string { return "webhook-form" }

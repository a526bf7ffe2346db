package client

import (
	"strings"
	"time"
)

// WebhookRequest adds or changes a webhook. A setting that it leaves out stays, or gets its default.
type WebhookRequest struct {
	Name string `json:"name"`
	// URL, Secret and Headers are in no answer. A new webhook without a Secret gets a random one.
	URL     *string            `json:"url,omitempty"`
	Secret  *string            `json:"secret,omitempty"`
	Headers *map[string]string `json:"headers,omitempty"`
	Format  *string            `json:"format,omitempty"` // cloudevents, harbor or slack
	CA      *string            `json:"ca,omitempty"`     // PEM
	// Registry is the host by which receivers know this registry. It may begin with http://.
	Registry     *string   `json:"registry,omitempty"`
	Repositories *[]string `json:"repositories,omitempty"` // patterns; empty for all
	Tags         *[]string `json:"tags,omitempty"`         // patterns; empty for all
	Types        *[]string `json:"types,omitempty"`        // of events, or "all"; empty for pushes
}

func (r WebhookRequest) target() string {
	words := []string{webhookTarget(r.Name)}
	for i, list := range []*[]string{r.Repositories, r.Tags, r.Types} {
		if list != nil {
			words = append(words, []string{"repositories=", "tags=", "types="}[i]+strings.Join(*list, ","))
		}
	}
	for i, changed := range []bool{r.URL != nil, r.Secret != nil, r.Headers != nil, r.Format != nil, r.CA != nil} {
		if changed {
			words = append(words, []string{"url", "secret", "headers", "format", "ca"}[i])
		}
	}
	return strings.Join(words, " ")
}

// webhookTarget hides a URL that was given in the place of a name.
func webhookTarget(name string) string {
	if strings.Contains(name, "/") {
		return "invalid"
	}
	return name
}

// Webhook describes a URL that events are sent to, without its secrets.
type Webhook struct {
	Name         string   `json:"name"`
	Host         string   `json:"host"` // of the URL
	Format       string   `json:"format"`
	Registry     string   `json:"registry"`
	CA           string   `json:"ca,omitempty"`
	Headers      []string `json:"headers,omitempty"` // only their names
	Repositories []string `json:"repositories,omitempty"`
	Tags         []string `json:"tags,omitempty"`
	Types        []string `json:"types"`
	Paused       bool     `json:"paused,omitempty"`
	// Waiting counts the events that it still has to send. This and the following can be a second old.
	Waiting int `json:"waiting"`
	// Delivered is the number of the last event that the receiver has accepted.
	Delivered   uint64    `json:"delivered,omitempty"`
	DeliveredAt time.Time `json:"delivered_at,omitzero"`
	// Failure is the result of the last attempt, if that failed.
	Failure    string    `json:"failure,omitempty"`
	FailsSince time.Time `json:"fails_since,omitzero"`
	NextTry    time.Time `json:"next_try,omitzero"`
	// Skipped counts the events that the receiver has rejected, and Rejection is its last answer to one. Lost counts the
	// events that left the state before the webhook reached them. A replay resets all three.
	Skipped   uint64 `json:"skipped,omitempty"`
	Rejection string `json:"rejection,omitempty"`
	Lost      uint64 `json:"lost,omitempty"`
}

// WebhookAdded has the secret of a new webhook, if the node has made it.
type WebhookAdded struct {
	Secret string `json:"secret,omitempty"`
}

// WebhookName names a webhook.
type WebhookName struct {
	Name string `json:"name"`
}

func (r WebhookName) target() string { return webhookTarget(r.Name) }

// WebhookTestRequest names a webhook, and the image to announce. Without a Repository, the event is a sample.
type WebhookTestRequest struct {
	Name       string `json:"name"`
	Repository string `json:"repository,omitempty"`
	Tag        string `json:"tag,omitempty"`
}

func (r WebhookTestRequest) target() string { return webhookTarget(r.Name) }

// WebhookTest is a receiver's answer to a test. Status is 0 if there was none.
type WebhookTest struct {
	Host         string `json:"host"`
	Status       int    `json:"status,omitempty"`
	Failure      string `json:"failure,omitempty"`
	Milliseconds int64  `json:"milliseconds"`
}

// ReplayRequest asks for the events of the last Since (such as 2h), or for those after the event with the ID After.
type ReplayRequest struct {
	Name  string `json:"name"`
	Since string `json:"since,omitempty"`
	After string `json:"after,omitempty"`
}

func (r ReplayRequest) target() string { return webhookTarget(r.Name) + " " + r.Since + r.After }

var (
	// ListWebhooks lists the webhooks by name.
	ListWebhooks = Call[None, []Webhook]{Path: "/webhooks", Read: true}
	// AddWebhook adds a webhook, which gets the events from now on.
	AddWebhook = Call[WebhookRequest, WebhookAdded]{Path: "/webhook/add", Target: WebhookRequest.target}
	// SetWebhook changes a webhook. It keeps its position, and tries a waiting event at once.
	SetWebhook = Call[WebhookRequest, None]{Path: "/webhook/set", Target: WebhookRequest.target}
	// TestWebhook sends one event from the called node.
	TestWebhook = Call[WebhookTestRequest, WebhookTest]{Path: "/webhook/test", Target: WebhookTestRequest.target}
	// ReplayWebhook sends past events again, and describes the webhook.
	ReplayWebhook = Call[ReplayRequest, Webhook]{Path: "/webhook/replay", Target: ReplayRequest.target}
	// PauseWebhook stops the deliveries of a webhook. Its events wait.
	PauseWebhook = Call[WebhookName, None]{Path: "/webhook/pause", Target: WebhookName.target}
	// ResumeWebhook ends a pause.
	ResumeWebhook = Call[WebhookName, None]{Path: "/webhook/resume", Target: WebhookName.target}
	// RemoveWebhook removes a webhook.
	RemoveWebhook = Call[WebhookName, None]{Path: "/webhook/remove", Target: WebhookName.target}
)

package apply

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"pier/api/client"
	"pier/images/webhook"
)

// hook is the entry of a webhook.
type hook struct {
	Name         string   `json:"name"`
	URLFile      secret   `json:"url_file"`
	SecretFile   secret   `json:"secret_file"`
	HeaderFile   secret   `json:"header_file"`
	Format       string   `json:"format"`
	Registry     string   `json:"registry"`
	CA           string   `json:"ca"`
	Repositories []string `json:"repositories"`
	Tags         []string `json:"tags"`
	Types        []string `json:"types"`
	Paused       bool     `json:"paused"`
}

// stored converts the entry to the webhook that a cluster would store, without the contents of its secret files. If the
// entry names no registry, the webhook keeps currentRegistry.
func (h hook) stored(currentRegistry string) webhook.Webhook {
	w := webhook.NewWebhook(h.Name)
	w.Format = h.Format
	w.Registry = h.Registry
	w.CA = h.CA
	w.Types = h.Types

	// The lists must not be nil, because null in a request means "don't change".
	w.Repositories = append([]string{}, h.Repositories...)
	w.Tags = append([]string{}, h.Tags...)

	return w.WithDefaults(currentRegistry)
}

func (p *planner) webhooks() changes {
	return section[hook]{
		kind: "webhook", want: p.file.Webhooks, have: p.now.Webhooks, name: func(h hook) string { return h.Name },
		put: p.putWebhook,
		remove: func(c *Change, h hook) error {
			queue(p, c, client.RemoveWebhook, client.WebhookName{Name: h.Name})
			return nil
		},
	}.plan(p)
}

func (p *planner) putWebhook(c *Change, old *hook, h hook) error {
	if h.URLFile == "" {
		return errors.New("add url_file, the path of a file with the URL")
	}
	shown := p.now.hooks[h.Name]
	w := h.stored(shown.Registry)

	// Compare the values as the cluster would show them.
	h.Format = w.Format
	h.Registry = w.Registry
	h.Types = w.Types

	var urlErr, headersErr error
	w.URL, urlErr = h.URLFile.line(p.Dir)
	w.Headers, headersErr = h.HeaderFile.headers(p.Dir)
	for _, err := range []error{urlErr, headersErr} {
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // a webhook that doesn't change needs no files
			return err
		}
	}
	compare(c, old, h)
	if old != nil && urlErr == nil && w.Host() != shown.Host {
		c.Details = append(c.Details, "host "+shown.Host+" → "+w.Host())
	}
	names := slices.Sorted(maps.Keys(w.Headers))
	if old != nil && (headersErr == nil && !slices.Equal(names, shown.Headers) || h.HeaderFile != "" &&
		headersErr != nil && len(shown.Headers) == 0) {
		c.Details = append(c.Details, fmt.Sprintf("headers %q → %q", shown.Headers, names))
	}
	if !p.needsSecrets(c, h.URLFile) {
		return nil
	}
	key, keyErr := h.SecretFile.line(p.Dir)
	if err := cmp.Or(urlErr, headersErr, keyErr); err != nil {
		return err
	}
	in := client.WebhookRequest{
		Name: h.Name, URL: &w.URL, Headers: &w.Headers, Format: &h.Format, CA: &h.CA, Registry: &h.Registry,
		Repositories: &w.Repositories, Tags: &w.Tags, Types: &h.Types,
	}
	if h.SecretFile != "" {
		w.Secret, in.Secret = key, &key
	}
	if old == nil {
		queue(p, c, client.AddWebhook, in)
	} else {
		queue(p, c, client.SetWebhook, in)
	}
	if h.Paused && !shown.Paused {
		queue(p, c, client.PauseWebhook, client.WebhookName{Name: h.Name})
	} else if !h.Paused && shown.Paused {
		queue(p, c, client.ResumeWebhook, client.WebhookName{Name: h.Name})
	}

	return w.Check()
}

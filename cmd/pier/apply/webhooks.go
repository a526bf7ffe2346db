package apply

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"pier/api/client"
	"pier/fsm"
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

// withDefaults returns the entry as a cluster shows it. Without a registry, an existing webhook keeps its own.
func (h hook) withDefaults(registry string) hook {
	h.Format = cmp.Or(h.Format, webhook.FormatCloudEvents)
	h.Registry = withScheme(strings.TrimRight(cmp.Or(h.Registry, registry), "/"))
	h.Types = slices.Clone(h.Types)
	for i, name := range h.Types {
		h.Types[i] = strings.TrimPrefix(name, "pier.")
	}
	if slices.Contains(h.Types, "all") {
		h.Types = fsm.EventTypes
	} else if len(h.Types) == 0 {
		h.Types = []string{fsm.EventPushed}
	}
	// In a request, null would mean no change.
	h.Repositories, h.Tags = append([]string{}, h.Repositories...), append([]string{}, h.Tags...)
	return h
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
	h = h.withDefaults(shown.Registry)
	w := webhook.NewWebhook(h.Name)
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
		Repositories: &h.Repositories, Tags: &h.Tags, Types: &h.Types,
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
	w.Format, w.CA, w.Registry = h.Format, h.CA, cmp.Or(h.Registry, "https://localhost") // the cluster has the default
	w.Repositories, w.Tags, w.Types = h.Repositories, h.Tags, h.Types
	return w.Check()
}

package ui

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"pier/api/access"
	"pier/api/admin"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/html"
	"pier/api/request"
)

// webhookPages lists and edits webhooks.
type webhookPages struct{ *UI }

func (p webhookPages) route() {
	p.mux.Handle("GET /-/webhooks", p.page(needs(access.Admin), p.list))
	p.mux.Handle("GET /-/webhook", p.page(needs(access.Admin), p.describe))
	p.mux.Handle("GET /-/webhook/edit", p.page(needs(access.Admin), p.edit))
	p.mux.Handle("POST /-/webhook/add", p.form(p.add))
	p.mux.Handle("POST /-/webhook/set", p.form(p.set))
	named := func(form url.Values) client.WebhookName { return client.WebhookName{Name: form.Get("name")} }
	p.mux.Handle("POST /-/webhook/pause", submit(p.UI, client.PauseWebhook, named))
	p.mux.Handle("POST /-/webhook/resume", submit(p.UI, client.ResumeWebhook, named))
	p.mux.Handle("POST /-/webhook/remove", submitWithNotice(p.UI, client.RemoveWebhook, named,
		func(form url.Values, in client.WebhookName, _ client.None) html.Notice {
			form.Set("to", "/-/webhooks")
			return html.Say(html.RemovedWebhook, in.Name)
		}))
	p.mux.Handle("POST /-/webhook/replay", submitWithNotice(p.UI, client.ReplayWebhook,
		func(form url.Values) client.ReplayRequest {
			return client.ReplayRequest{Name: form.Get("name"), Since: form.Get("since")}
		},
		func(_ url.Values, _ client.ReplayRequest, w client.Webhook) html.Notice {
			return html.Say(html.EventsToSend, strconv.Itoa(w.Waiting))
		}))
	p.mux.Handle("POST /-/webhook/test", submitWithNotice(p.UI, client.TestWebhook,
		func(form url.Values) client.WebhookTestRequest {
			return client.WebhookTestRequest{Name: form.Get("name")}
		},
		func(_ url.Values, _ client.WebhookTestRequest, out client.WebhookTest) html.Notice {
			if out.Failure != "" {
				return html.Say(html.ReceiverFails, out.Host, out.Failure)
			}
			return html.Say(html.UpstreamAnswers, out.Host, strconv.FormatInt(out.Milliseconds, 10))
		}))
}

func (p webhookPages) list(r *http.Request, s *access.Session) (html.Body, error) {
	all, err := admin.CallFromPage(p.admin, s.Request, r, client.ListWebhooks, client.None{})
	return html.Webhooks{Rows: all}, err
}

func (p webhookPages) lookUp(x *request.Info, r *http.Request, name string) (client.Webhook, error) {
	all, err := admin.CallFromPage(p.admin, x, r, client.ListWebhooks, client.None{})
	if i := slices.IndexFunc(all, func(w client.Webhook) bool { return w.Name == name }); i >= 0 {
		return all[i], err
	}
	return client.Webhook{}, cmp.Or[error](err, apierr.New(http.StatusNotFound, apierr.NameUnknown, "no such webhook"))
}

func (p webhookPages) describe(r *http.Request, s *access.Session) (html.Body, error) {
	w, err := p.lookUp(s.Request, r, r.URL.Query().Get("name"))
	return html.WebhookPage{Webhook: w, Removing: r.URL.Query().Has("remove")}, err
}

// edit shows the form for the webhook that the query names, or for a new one.
func (p webhookPages) edit(r *http.Request, s *access.Session) (html.Body, error) {
	if !r.URL.Query().Has("name") {
		return html.WebhookForm{New: true, Values: map[string]string{"registry": r.Host}}, nil
	}
	w, err := p.lookUp(s.Request, r, r.URL.Query().Get("name"))
	return html.WebhookForm{Name: w.Name, Values: map[string]string{
		"format": w.Format, "registry": w.Registry, "ca": w.CA, "repositories": strings.Join(w.Repositories, " "),
		"tags": strings.Join(w.Tags, " "), "types": strings.Join(w.Types, " "),
	}}, err
}

// parseWebhook reads the form. An empty URL or secret stays as it is.
func parseWebhook(form url.Values) client.WebhookRequest {
	text := func(name string) *string { return new(strings.TrimSpace(form.Get(name))) }
	list := func(name string) *[]string { return new(splitNames(form.Get(name))) }
	in := client.WebhookRequest{
		Name: *text("name"), Format: text("format"), Registry: text("registry"), CA: text("ca"),
		Repositories: list("repositories"), Tags: list("tags"), Types: list("types"),
	}
	if *text("url") != "" {
		in.URL = text("url")
	}
	if *text("secret") != "" {
		in.Secret = text("secret")
	}
	return in
}

// add answers with the webhook's page if that has a new secret, which no other page can show.
func (p webhookPages) add(w http.ResponseWriter, r *http.Request) error {
	in := parseWebhook(r.PostForm)
	added, err := admin.CallFromPage(p.admin, request.Of(w), r, client.AddWebhook, in)
	if err != nil || added.Secret == "" {
		return p.finishSave(w, r, html.WebhookForm{Name: in.Name, New: true}, err)
	}
	x := request.Of(w)
	change := x.Object // the audit log must get this, and not the next call
	hook, err := p.lookUp(x, r, in.Name)
	if x.Object = change; err != nil {
		return err
	}
	return p.write(w, r, http.StatusOK, nil, html.WebhookPage{Webhook: hook, Secret: added.Secret})
}

func (p webhookPages) set(w http.ResponseWriter, r *http.Request) error {
	in := parseWebhook(r.PostForm)
	_, err := admin.CallFromPage(p.admin, request.Of(w), r, client.SetWebhook, in)
	return p.finishSave(w, r, html.WebhookForm{Name: in.Name}, err)
}

// finishSave leads to the webhook's page. If a setting was wrong, it shows the form again, without the URL and the secret.
func (p webhookPages) finishSave(w http.ResponseWriter, r *http.Request, form html.WebhookForm, err error) error {
	if err == nil {
		r.PostForm.Set("to", "/-/webhook?name="+url.QueryEscape(form.Name))
		return nil
	}
	refusal := apierr.From(err)
	if refusal.Status != http.StatusBadRequest && refusal.Status != http.StatusConflict {
		return err
	}
	form.Values, form.Failure = map[string]string{}, refusal.Message
	for _, name := range []string{"format", "registry", "ca", "repositories", "tags", "types"} {
		form.Values[name] = r.PostForm.Get(name)
	}
	return p.write(w, r, refusal.Status, nil, form)
}

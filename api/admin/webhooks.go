package admin

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/images/webhook"
)

// webhooks lists, changes and tests the URLs that events are sent to.
type webhooks struct {
	all      *webhook.Webhooks
	state    *fsm.State
	registry string // see Options.PublicURL
}

func (ws webhooks) routes() []route {
	return []route{
		callRoute(client.ListWebhooks, latest(get(ws.list))),
		callRoute(client.AddWebhook, ws.add),
		callRoute(client.SetWebhook, ws.set),
		callRoute(client.TestWebhook, ws.test),
		callRoute(client.ReplayWebhook, latest(ws.replay)),
		callRoute(client.PauseWebhook, ws.pause(true)),
		callRoute(client.ResumeWebhook, ws.pause(false)),
		callRoute(client.RemoveWebhook, ws.remove),
	}
}

func (ws webhooks) list(context.Context) ([]client.Webhook, error) {
	all, err := ws.all.Status()
	if err != nil {
		return nil, err
	}
	waiting, err := ws.all.Waiting(all)
	out := []client.Webhook{}
	for i, w := range all {
		out = append(out, client.Webhook{
			Name: w.Name, Host: w.Host(), Format: w.Format, Registry: w.Registry, CA: w.CA,
			Headers: slices.Sorted(maps.Keys(w.Headers)), Repositories: w.Repositories, Tags: w.Tags, Types: w.Types,
			Paused: w.Paused, Waiting: waiting[i], Delivered: w.Delivered, DeliveredAt: w.DeliveredAt, Failure: w.Failure,
			FailsSince: w.FailsSince, NextTry: w.NextTry, Skipped: w.Skipped, Rejection: w.Rejection, Lost: w.Lost,
		})
	}
	return out, err
}

// replace sets a field, unless the request leaves it out.
func replace[T any](field, value *T) {
	if value != nil {
		*field = *value
	}
}

// changed returns a webhook with the changes of a request.
func (ws webhooks) changed(w webhook.Webhook, in client.WebhookRequest) webhook.Webhook {
	replace(&w.URL, in.URL)
	replace(&w.Secret, in.Secret)
	replace(&w.Headers, in.Headers)
	replace(&w.Format, in.Format)
	replace(&w.CA, in.CA)
	replace(&w.Registry, in.Registry)
	replace(&w.Repositories, in.Repositories)
	replace(&w.Tags, in.Tags)
	replace(&w.Types, in.Types)

	return w.WithDefaults(ws.registry)
}

func (ws webhooks) add(ctx context.Context, s *access.Session, in client.WebhookRequest) (client.WebhookAdded, error) {
	w := ws.changed(webhook.NewWebhook(in.Name), in)
	err := ws.all.Put(ctx, s.Who(), w)
	if errors.Is(err, fsm.ErrDocumentExists) {
		err = apierr.New(409, apierr.Conflict, "%s is a webhook already; `pier webhook set` changes it", in.Name)
	}
	if err != nil || in.Secret != nil {
		return client.WebhookAdded{}, err
	}
	return client.WebhookAdded{Secret: w.Secret}, nil
}

func (ws webhooks) set(ctx context.Context, s *access.Session, in client.WebhookRequest) (client.None, error) {
	w, err := ws.all.Get(ctx, s.Who(), in.Name)
	if err == nil {
		err = ws.all.Put(ctx, s.Who(), ws.changed(w, in))
	}
	return client.None{}, err
}

func (ws webhooks) test(
	ctx context.Context, s *access.Session, in client.WebhookTestRequest,
) (out client.WebhookTest, err error) {
	w, err := ws.all.Get(ctx, s.Who(), in.Name)
	if err != nil {
		return out, err
	}
	e := fsm.Event{
		Type: fsm.EventPushed, Time: time.Now(), By: s.Who().Name, Repo: "pier/test", Tag: "test",
		Digest: digest.FromString("test"), MediaType: fsm.TypeOCIManifest,
	}
	if in.Repository != "" {
		e.Repo, e.Tag = fsm.Repo(in.Repository), fsm.Tag(in.Tag)
		if e.Digest, err = ws.state.ResolveTag(e.Repo, e.Tag); err != nil {
			return out, err
		}
		m, err := ws.state.StatManifest(e.Repo, e.Digest)
		if err != nil {
			return out, err
		}
		e.MediaType, e.Size = m.MediaType, m.ImageSize
	}
	r := ws.all.Test(ctx, w, e)
	out = client.WebhookTest{Host: w.Host(), Status: r.Status, Failure: r.Failure, Milliseconds: r.Took.Milliseconds()}
	return out, nil
}

func (ws webhooks) replay(ctx context.Context, s *access.Session, in client.ReplayRequest) (client.Webhook, error) {
	if (in.Since == "") == (in.After == "") {
		return client.Webhook{}, invalid(errors.New("say where to begin, with --since or with --after"))
	}
	after, err := eventsAfter(ctx, ws.state, in.After, in.Since)
	if err == nil {
		err = ws.all.Replay(ctx, s.Who(), in.Name, after)
	}
	if err != nil {
		return client.Webhook{}, err
	}
	all, err := ws.list(ctx)
	if i := slices.IndexFunc(all, func(w client.Webhook) bool { return w.Name == in.Name }); i >= 0 {
		return all[i], err
	}
	return client.Webhook{}, cmp.Or(err, webhook.ErrUnknown)
}

func (ws webhooks) pause(pause bool) handler[client.WebhookName, client.None] {
	return func(ctx context.Context, s *access.Session, in client.WebhookName) (client.None, error) {
		return client.None{}, ws.all.Pause(ctx, s.Who(), in.Name, pause)
	}
}

func (ws webhooks) remove(ctx context.Context, s *access.Session, in client.WebhookName) (client.None, error) {
	return client.None{}, ws.all.Remove(ctx, s.Who(), in.Name)
}

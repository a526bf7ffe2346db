package demo

import (
	"bytes"
	"context"
	"crypto/rand"
	"net/http"
	"slices"
	"time"

	"pier/api/client"
)

const webhookPath = "/webhook"

// services plays the mirrored registry and the webhook's receiver. It maps each URL path to its response.
type services map[string]content

func newServices() services {
	empty := jsonContent("application/json", object{})
	all := services{"/v2/": empty, webhookPath: empty}

	for _, repo := range repositories {
		if repo.isMirrored() {
			all.publish(repo)
		}
	}
	return all
}

// mirroredImage has a fixed creation time, so that the upstream's tags don't move when the demo restarts.
func mirroredImage(repo repository, r release) artifact {
	return repo.build(r.tags[0], time.Date(2026, time.December, 1, 0, 0, 0, 0, time.UTC))
}

func (all services) publish(repo repository) {
	prefix := "/v2/" + repo.name

	var tags []string
	for _, r := range repo.releases {
		image := mirroredImage(repo, r)
		all[prefix+"/manifests/"+image.Digest.String()] = image.content

		for _, blob := range image.blobs {
			all[prefix+"/blobs/"+blob.Digest.String()] = blob
		}
		for _, tag := range r.tags {
			all[prefix+"/manifests/"+tag] = image.content
			tags = append(tags, tag)
		}
	}

	all[prefix+"/tags/list"] = jsonContent("application/json", object{"name": repo.name, "tags": tags})
}

// ServeHTTP sends the response for the request's path.
func (all services) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Docker-Distribution-Api-Version", "registry/2.0")

	response, ok := all[r.URL.Path]
	if !ok {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusNotFound)
		_, _ = w.Write([]byte(`{"errors":[{"code":"MANIFEST_UNKNOWN","message":"there is no such example"}]}`))
		return
	}

	w.Header().Set("Content-Type", response.MediaType)
	w.Header().Set("Docker-Content-Digest", response.Digest.String())
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(response.body))
}

func (s *seeder) upstreamRequest() client.UpstreamRequest {
	return client.UpstreamRequest{Name: upstream, Settings: client.UpstreamSettings{"url": s.services}}
}

func (s *seeder) webhookRequest() client.WebhookRequest {
	return client.WebhookRequest{Name: webhook, URL: new(s.services + webhookPath), Registry: &s.url}
}

func (s *seeder) connectServices(ctx context.Context) error {
	if err := client.AddUpstream.Run(ctx, s.operator, s.upstreamRequest()); err != nil {
		return err
	}
	return client.AddWebhook.Run(ctx, s.operator, s.webhookRequest())
}

// reconnectServices points the upstream and the webhook at this run's port, unless the user has removed them.
func (s *seeder) reconnectServices(ctx context.Context) error {
	upstreams, err := client.ListUpstreams.Do(ctx, s.operator, client.None{})
	if err != nil {
		return err
	}
	if slices.ContainsFunc(upstreams, func(u client.Upstream) bool { return u.Name == upstream && !u.Offline() }) {
		if err := client.SetUpstream.Run(ctx, s.operator, s.upstreamRequest()); err != nil {
			return err
		}
	}

	hooks, err := client.ListWebhooks.Do(ctx, s.operator, client.None{})
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(hooks, func(hook client.Webhook) bool { return hook.Name == webhook }) {
		return nil
	}

	// A webhook's credentials can't follow it to another address.
	request := s.webhookRequest()
	request.Secret = new(rand.Text())
	request.Headers = &map[string]string{}
	return client.SetWebhook.Run(ctx, s.operator, request)
}

//go:build e2e

package browser

import (
	"time"

	"pier/api/client"
	"pier/api/ui/html"
)

// upstreamExamples are the pages about upstreams, and the page of a mirrored repository.
func upstreamExamples() []example {
	hub := client.Upstream{
		Name: "docker.io", Repositories: 61, Tags: 212, Bytes: 31 << 30,
		Hits: 93, Misses: 7, HitBytes: 412 << 30, FetchedBytes: 33 << 30,
		Settings: map[string]string{
			"url": "https://registry-1.docker.io", "as": "docker.io", "user": "acme", "delay": "3d", "limit": "500 GiB",
		},
		Asked: ago(0), RateLimit: &client.RateLimit{Remaining: 143, Limit: 200}, Waiting: 2, Moves: []client.WaitingMove{
			{Repository: "docker.io/library/alpine", Tag: "3", Digest: digestOf("3"), Until: ago(-day)},
			{Repository: "docker.io/grafana/grafana-enterprise", Tag: "latest", Digest: digestOf("4"), Until: ago(-2 * day)},
		},
	}

	quay := client.Upstream{
		Name: "quay.io", Repositories: 7, Tags: 18, Bytes: 4 << 30, Hits: 88, Misses: 12, Asked: ago(0),
		Settings: map[string]string{"url": "https://quay.io", "as": "quay.io"},
		Failure:  "the registry answers 503 Service Unavailable", FailsSince: ago(2 * time.Hour),
	}

	old := client.Upstream{
		Name: "old.lan:5000", Repositories: 50, Tags: 512, Bytes: 170 << 30, FetchedBytes: 170 << 30, Asked: ago(0),
		Settings: map[string]string{"url": "http://old.lan:5000", "as": "/", "ahead": "**", "every": "1h"},
		LastPass: &client.Pass{
			Ended: ago(time.Hour), Tags: 640, Done: 640, Changed: 12, Failed: 1, Bytes: 900 * mega,
			Collisions: []string{"team/app"},
			Notes:      []client.PassNote{{Image: "team/app", Text: "the source refuses to list referrers"}},
			Failures:   []client.PassFailure{{Image: "team/old:1", Reason: "old.lan:5000 lacks the layer " + digestOf("1")}},
		},
	}

	blocked := hub
	blocked.Blocked = []client.BlockedImage{
		{Repository: "docker.io/library/alpine", Digest: digestOf("5"), Purged: ago(time.Hour), By: "alice"},
		{Repository: "docker.io/grafana/grafana-enterprise", Digest: digestOf("6"), Purged: ago(3 * day)},
	}
	blocked.MoreBlocked = 1

	copying := old
	copying.Copying = &client.Pass{Tags: 640, Done: 512, Bytes: 130 << 30, Began: ago(35 * time.Minute)}
	offline := client.Upstream{Name: "registry.k8s.io", Settings: map[string]string{"as": "/", "offline": "true"}}

	copies := tags()[:3]
	for i := range copies {
		copies[i].Repository, copies[i].By = "docker.io/library/alpine", "upstream docker.io"
	}

	return []example{
		{"upstreams", html.Upstreams{Rows: []client.Upstream{hub, copying, quay, offline}, MayChange: true}, nil},
		{"upstream", html.UpstreamPage{Upstream: hub, MayChange: true}, nil},
		{"upstream-blocked", html.UpstreamPage{Upstream: blocked, MayChange: true}, nil},
		{"upstream-fails", html.UpstreamPage{Upstream: quay, MayChange: true}, nil},
		{"upstream-copying", html.UpstreamPage{Upstream: copying, MayChange: true}, nil},
		{"upstream-remove", html.UpstreamPage{Upstream: old, MayChange: true, Removing: true}, nil},
		{"upstream-form", html.UpstreamForm{
			New: true, Name: "docker.io", Values: map[string]string{"user": "acme"},
		}, refused("POST", "upstream", "user: credentials need both a user and a password")},
		{"copy", html.Tags{
			Name: "docker.io/library/alpine", Count: 3, Bytes: 12 * mega, Pulled: ago(0), Tags: copies,
			Origin: &html.Origin{Upstream: "docker.io", Home: "docker.io/library/alpine"},
		}, nil},
	}
}

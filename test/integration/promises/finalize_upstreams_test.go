package promises

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/upstream"
)

// upgradedCache is a node that has just been upgraded, and whose upstream hub.example has the prefix hub.
type upgradedCache struct {
	*harness.Cluster
	hub    upstream.Registry
	images map[string]harness.Image
}

// startUpgradedCache caches the repositories before the upgrade. The one named secret is private.
func startUpgradedCache(t *testing.T, hasAccount bool, repos ...string) *upgradedCache {
	c := &upgradedCache{Cluster: startPreviousVersion(t, 1), images: map[string]harness.Image{}}
	x := c.Nodes[0]

	accounts := &upstream.Accounts{}
	accounts.Hide("secret")
	c.hub.Fail(accounts.Guard)

	listener, err := c.Net.Of("elsewhere").Listen(c.Net.Address())
	c.Must(err)
	server := &http.Server{Handler: &c.hub}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })

	settings := client.UpstreamSettings{"url": "http://" + listener.Addr().String(), "as": "hub", "user": upstream.User}
	request := client.UpstreamRequest{Name: "hub.example", Settings: settings, Password: upstream.Password}
	c.Must(client.AddUpstream.Run(t.Context(), x.Control(), request))

	// Content that was fetched with the account has no record, like all content of the previous version.
	for _, repo := range repos {
		img := harness.NewImage(repo, "1", 100)
		c.hub.Put(repo, img.Tag, img.Manifest, img.Blobs)
		img.Repo = "hub/" + repo
		c.Must(x.Pull(img))
		c.images[repo] = img
	}

	c.Quiesce()
	if !hasAccount {
		c.hub.Fail(upstream.Status(http.StatusBadGateway))
		c.Must(c.set(client.UpstreamSettings{"user": ""}))
	}

	restartWithLevel(c.Cluster, fsm.Level, x)
	return c
}

func (c *upgradedCache) set(settings client.UpstreamSettings) error {
	request := client.UpstreamRequest{Name: "hub.example", Settings: settings}
	return client.SetUpstream.Run(c.T.Context(), c.Leader().Control(), request)
}

func TestFinalizationWaitsForCachedPrivateRepositories(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startUpgradedCache(t, true, "open", "secret")
		x := c.Nodes[0]

		skipClusterHours(c.Cluster, 8*24)
		wantLevel(c.Cluster, "with a private repository in the cache", previousLevel)
		c.Must(x.Pull(c.images["secret"]))

		stricter, err := client.ListStricterPolicies.Do(t.Context(), x.Control(), client.None{})
		if c.Must(err); len(stricter) != 1 || fmt.Sprint(stricter[0].Withheld) != "[hub/secret]" {
			t.Errorf("the finalization would change %+v, want it to withhold only hub/secret", stricter)
		}

		err = c.set(client.UpstreamSettings{"allow": "secret", "also-public": "true"})
		if !strings.Contains(fmt.Sprint(err), "finalized") {
			t.Errorf("setting also-public before the finalization = %v, want a refusal", err)
		}

		c.Must(c.set(client.UpstreamSettings{"allow": "secret open"}))
		if err := c.set(client.UpstreamSettings{"allow": ""}); !strings.Contains(fmt.Sprint(err), "finalized") {
			t.Errorf("removing the list before the finalization = %v, want a refusal", err)
		}

		skipClusterHours(c.Cluster, 2)
		wantLevel(c.Cluster, "once the repository is allowed", fsm.Level)
		c.Must(x.Pull(c.images["secret"]))
	})
}

func TestCacheOfPublicRepositoriesFinalizesByItself(t *testing.T) {
	for name, fault := range map[string]upstream.Fault{
		"with an account": nil,
		"without an account, and the upstream is down": upstream.Status(http.StatusBadGateway),
		"without an account, and the upstream hangs":   upstream.Silence,
	} {
		bubble.Run(t, name, func(t *testing.T) {
			c := startUpgradedCache(t, fault == nil, "open")
			if fault != nil {
				c.hub.Fail(fault)
			}

			skipClusterHours(c.Cluster, 8*24)
			skipClusterHours(c.Cluster, 0)
			wantLevel(c.Cluster, "after eight days", fsm.Level)

			c.hub.Fail(upstream.Status(http.StatusBadGateway))
			c.Must(c.Nodes[0].PullDigests(c.images["open"]))
		})
	}
}

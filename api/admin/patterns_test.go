package admin_test

import (
	"strings"
	"testing"

	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestRulesForShortHubNames(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")

		grant := client.Grant{Subject: "anonymous", Right: "pull", Pattern: "docker.io/alpine"}
		policy := client.Policy{Pattern: "index.docker.io/library/alpine", KeepLast: 3}
		hook := client.WebhookRequest{
			Name:         "deploy",
			URL:          new("http://127.0.0.1:1"),
			Registry:     new("registry.lan"),
			Repositories: &[]string{"team/**", "docker.io/alpine"},
		}

		// The names are ordinary ones until Docker Hub becomes an upstream.
		f.Want(f.Admin(client.AddGrant.Path, grant), 200, "")
		f.Want(f.Admin(client.SetPolicy.Path, policy), 200, "")
		f.Want(f.Admin(client.AddWebhook.Path, hook), 200, "")

		hub := client.UpstreamRequest{
			Name:     "docker.io",
			Settings: client.UpstreamSettings{"offline": "true", "as": "docker.io"},
		}
		added := f.Want(f.Admin(client.AddUpstream.Path, hub), 200, "")
		if warnings := strings.Join(added.Header.Values("Warning"), "\n"); !strings.Contains(warnings, "library/alpine") {
			t.Errorf("adding the upstream gave the warnings %q, want the full name", warnings)
		}

		reported := 0
		for check := range f.Doctor() {
			if strings.Contains(check, " pattern ") {
				reported++
			}
		}
		if reported != 3 {
			t.Errorf("doctor reports %d rules, want 3", reported)
		}

		for path, request := range map[string]any{
			client.AddGrant.Path:   grant,
			client.AddRobot.Path:   client.RobotRequest{Name: "ci", Grants: []client.Grant{grant}},
			client.SetPolicy.Path:  policy,
			client.AddWebhook.Path: hook,
			client.SetWebhook.Path: hook,
		} {
			response := f.Admin(path, request)
			if response.StatusCode != 400 || !strings.Contains(string(response.Content), "write docker.io/library/alpine") {
				t.Errorf("%s: got %d %s, want a refusal with the full name", path, response.StatusCode, response.Content)
			}
		}

		f.Want(f.Admin(client.RevokeGrant.Path, grant), 200, "")
		f.Want(f.Admin(client.RemovePolicy.Path, policy), 200, "")
	})
}

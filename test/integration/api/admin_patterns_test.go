package api

import (
	"strings"
	"testing"

	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestRulesWithShortDockerHubNamesAreReportedOrRefused(t *testing.T) {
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

		// Rules for names such as docker.io/alpine are accepted as long as Docker Hub isn't an upstream.
		f.Want(f.Admin(client.AddGrant.Path, grant), 200, "")
		f.Want(f.Admin(client.SetPolicy.Path, policy), 200, "")
		f.Want(f.Admin(client.AddWebhook.Path, hook), 200, "")

		hub := client.UpstreamRequest{
			Name:     "docker.io",
			Settings: client.UpstreamSettings{"offline": "true", "as": "docker.io"},
		}
		added := f.Want(f.Admin(client.AddUpstream.Path, hub), 200, "")
		if warnings := strings.Join(added.Header.Values("Warning"), "\n"); !strings.Contains(warnings, "library/alpine") {
			t.Errorf("adding the upstream gave the warnings %q, want one with the full name library/alpine", warnings)
		}

		reported := 0
		for check := range f.Doctor() {
			if strings.Contains(check, " pattern ") {
				reported++
			}
		}
		if reported != 3 {
			t.Errorf("the doctor reported %d rules with noncanonical Docker Hub names, want 3", reported)
		}

		robot := client.RobotRequest{Name: "ci", Grants: []client.Grant{{Right: grant.Right, Pattern: grant.Pattern}}}
		for path, request := range map[string]any{
			client.AddGrant.Path:   grant,
			client.AddRobot.Path:   robot,
			client.SetPolicy.Path:  policy,
			client.AddWebhook.Path: hook,
			client.SetWebhook.Path: hook,
		} {
			response := f.Admin(path, request)
			if response.StatusCode != 400 || !strings.Contains(string(response.Content), "write docker.io/library/alpine") {
				t.Errorf("%s with a noncanonical Docker Hub name = %d %s, want 400 with the hint docker.io/library/alpine",
					path, response.StatusCode, response.Content)
			}
		}

		f.Want(f.Admin(client.RevokeGrant.Path, grant), 200, "")
		f.Want(f.Admin(client.RemovePolicy.Path, policy.Key()), 200, "")
	})
}

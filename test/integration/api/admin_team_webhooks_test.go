package api

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"pier/api/client"
	"pier/images"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
)

// payAndShop is a registry in which alice owns the namespace pay, and bob owns shop.
type payAndShop struct{ *apitest.Fixture }

func newPayAndShop(t *testing.T) payAndShop {
	f := apitest.WithAccess(t, 1, nil)
	f.User("root")
	f.User("alice", "owner:pay/**")
	f.User("bob", "owner:shop/**")
	return payAndShop{f}
}

// post sends an admin request as a user, and checks the status.
func (f payAndShop) post(status int, user, path string, request any) {
	f.Helper()

	body, err := json.Marshal(request)
	f.Must(body, err)

	if response := f.Do("POST", client.Prefix+path, body, f.As(user)); response.StatusCode != status {
		f.Errorf("%s %s as %s: got %d %s, want %d", path, body, user, response.StatusCode, response.Content, status)
	}
}

// wantVisible sends a GET request as user, and checks that the response contains want and none of the hidden texts.
func (f payAndShop) wantVisible(user, path, want string, hidden ...string) {
	f.Helper()

	got := string(f.Want(f.Do("GET", client.Prefix+path, nil, f.As(user)), 200, "").Content)
	if !strings.Contains(got, want) {
		f.Errorf("GET %s as %s: want a body with %q, got %s", path, user, want, got)
	}
	for _, text := range hidden {
		if strings.Contains(got, text) {
			f.Errorf("GET %s as %s: want a body without %q, got %s", path, user, text, got)
		}
	}
}

func TestOwnersManageTheirWebhooks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		add := func(status int, user, namespace, name string) {
			t.Helper()
			f.post(status, user, client.AddWebhook.Path, client.WebhookRequest{
				Name: name, Namespace: namespace, URL: new("http://127.0.0.1:1"), Registry: new("r.lan"),
			})
		}

		add(400, "alice", "", "pay-ci")
		f.post(200, "root", client.SetOwnerLimits.Path, client.OwnerLimitsChange{AllowHosts: []string{"127.0.0.1"}})
		add(200, "alice", "", "pay-ci")
		add(400, "alice", "", "ci")
		add(403, "alice", "shop", "shop-ci")
		add(200, "bob", "", "shop-ci")
		add(200, "root", "", "pay-audit")
		f.wantVisible("alice", client.ListWebhooks.Path, "pay-ci", "shop-ci", "pay-audit")

		set := client.SetWebhook.Path
		f.post(403, "alice", set, client.WebhookRequest{Name: "pay-ci", Repositories: &[]string{"**"}})
		f.post(400, "alice", set, client.WebhookRequest{Name: "pay-ci", URL: new("http://other.lan")})
		f.post(400, "alice", set, client.WebhookRequest{Name: "pay-ci", Headers: &map[string]string{"host": "other.lan"}})
		f.post(400, "alice", set, client.WebhookRequest{Name: "pay-ci", Namespace: "shop"})
		f.post(403, "alice", client.TestWebhook.Path,
			client.WebhookTestRequest{Name: "pay-ci", Repository: "shop/a", Tag: "1"})

		for name, status := range map[string]int{"pay-ci": 200, "shop-ci": 404, "pay-audit": 404} {
			deliveries := f.Do("GET", client.Prefix+client.ListDeliveries.Path+"?name="+name, nil, f.As("alice"))
			if deliveries.StatusCode != status {
				t.Errorf("status of listing the deliveries of the webhook %s as alice = %d, want %d",
					name, deliveries.StatusCode, status)
			}

			for _, verb := range []string{"set", "test", "pause", "resume", "remove"} {
				f.post(status, "alice", "/webhook/"+verb, client.WebhookName{Name: name})
			}
		}
		f.post(404, "alice", client.ReplayWebhook.Path, client.ReplayRequest{Name: "shop-ci", Since: "1h"})

		for i := range images.MaxPerTeam {
			add(200, "alice", "pay", fmt.Sprintf("pay-%d-ci", i))
		}
		add(409, "alice", "pay", "pay-more-ci")
		add(200, "bob", "", "shop-more")
	})
}

func TestSplittingANamespaceKeepsItsLimits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		f.post(200, "root", client.SetOwnerLimits.Path, client.OwnerLimitsChange{AllowHosts: []string{"127.0.0.1"}})

		keys := []string{cosign.NewKey().Public()}
		add := func(status int, namespace, name string) {
			t.Helper()
			f.post(status, "alice", client.AddSigner.Path, client.Signer{Name: name, Namespace: namespace, Keys: keys})
			f.post(status, "alice", client.AddWebhook.Path, client.WebhookRequest{
				Name: name, Namespace: namespace, URL: new("http://127.0.0.1:1"), Registry: new("r.lan"),
			})
		}

		add(403, "pay/a", "pay-a-ci")
		f.Grant("alice", "owner:pay/a/**", "owner:pay/b/**")

		for i := range images.MaxPerTeam {
			add(200, "pay/a", fmt.Sprint("pay-a-", i))
		}

		add(409, "pay/b", "pay-b-ci")
	})
}

func TestOwnersManageTheirSigners(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newPayAndShop(t)
		f.AddSigner("release")
		f.post(200, "root", client.SetPolicy.Path, client.Policy{Pattern: "pay/**", Signers: []string{"release"}})
		f.post(200, "root", client.SetPolicy.Path, client.Policy{Pattern: "shop/**", Signers: []string{"release"}})

		key := cosign.NewKey()
		signer := client.Signer{Name: "release", Keys: []string{key.Public()}}
		f.post(404, "alice", client.SetSigner.Path, signer)
		f.post(200, "alice", client.AddSigner.Path, signer)
		f.post(200, "bob", client.AddSigner.Path, signer)
		f.wantVisible("alice", client.ListSigners.Path, "pay/release", "shop/release", "shop/**")

		image := f.PushArtifact("pay/app", apitest.Runnable("1"), f.As("alice"))
		f.PushArtifact("pay/app", key.SignWithTag(image), f.As("alice"))
		f.wantVisible("alice", client.Verify.Path+"?repository=pay/app&tag=1",
			`"signers":["pay/release"],"missing":["release"]`)

		f.post(403, "alice", client.RemoveSigner.Path, client.NameRequest{Name: "shop/release"})
		f.post(400, "alice", client.SetSigner.Path, client.Signer{Name: "shop/release", Namespace: "pay", Keys: signer.Keys})
		f.post(200, "alice", client.RemoveSigner.Path, client.NameRequest{Name: "release"})
		f.wantVisible("root", client.ListSigners.Path, `"release"`, "pay/release")
	})
}

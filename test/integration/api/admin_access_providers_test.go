package api

import (
	"encoding/json"
	"fmt"
	"net"
	"net/url"
	"strings"
	"testing"
	"time"

	"pier/api/access/auth"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// Only administrators can read, change and test providers. No answer contains a secret.
func TestProvidersAreSetByAdministrators(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, apitest.Audits(t, false))
		corp := f.DeadProvider()
		calls := map[string]any{
			"/access/provider/add":    client.ProviderRequest{Provider: corp},
			"/access/provider/remove": client.NameRequest{Name: "corp"},
			"/access/provider/test":   client.ProviderTest{Name: "corp", User: "alice", Password: "alice's own"},
		}

		try := func(want int, code string, headers ...string) {
			t.Helper()
			f.Want(f.Do("GET", "/api/v1/access/providers", nil, headers...), want, code)
			for path, in := range calls {
				body, err := json.Marshal(in)
				f.Must(body, err)
				f.Want(f.Do("POST", "/api/v1"+path, body, headers...), want, code)
			}
		}

		// A registry without access control refuses the calls that manage providers.
		try(403, apierr.Denied)

		f.User("root")
		f.User("alice", "admin:team/**")
		try(401, apierr.Unauthorized)
		try(403, apierr.Denied, f.As("alice"))

		f.Want(f.Admin("/access/provider/add", client.ProviderRequest{Provider: corp}), 200, "")
		f.Want(f.Admin("/access/provider/add", client.ProviderRequest{Provider: corp}), 409, apierr.Conflict)
		f.Want(f.Admin("/access/provider/add", client.ProviderRequest{Provider: corp, Replace: true}), 200, "")
		f.Want(f.Admin("/access/provider/add", client.ProviderRequest{Provider: client.Provider{Name: "x"}}), 400,
			apierr.Invalid)

		large := f.DeadProvider()
		// Add the maximum number of group mappings.
		for i := range 1000 {
			large.LDAP.Groups.Map[fmt.Sprintf("cn=team-%d,ou=%s,dc=example,dc=org", i, strings.Repeat("unit", 40))] = "dev"
		}
		delete(large.LDAP.Groups.Map, "cn=devs,dc=x")
		large.Name = "large"
		f.Want(f.Admin("/access/provider/add", client.ProviderRequest{Provider: large}), 200, "")
		f.Want(f.Admin("/access/provider/remove", client.NameRequest{Name: "large"}), 200, "")

		large.LDAP.BindPassword = strings.Repeat("x", 100<<10)
		f.Want(f.Admin("/access/provider/add", client.ProviderRequest{Provider: large}), 413, apierr.Unsupported)
		large.LDAP.BindPassword = strings.Repeat("x", 1<<20)
		f.Want(f.Admin("/access/provider/add", client.ProviderRequest{Provider: large}), 413, apierr.Unsupported)

		var said []string
		for _, n := range f.Nodes {
			got := f.Want(f.DoOn(n, "GET", "/api/v1/access/providers", nil, f.As("root")), 200, "")
			var all []client.Provider
			f.Must(nil, json.Unmarshal(got.Content, &all))
			if len(all) != 1 || all[0].LDAP == nil || all[0].LDAP.BindDN != "cn=pier" ||
				all[0].LDAP.Groups.Map["cn=devs,dc=x"] != "dev" {
				t.Errorf("providers = %s, want one LDAP provider with its bind DN and group mapping", got.Content)
			}
			said = append(said, string(got.Content))
		}

		report := f.Want(f.Admin("/access/provider/test", calls["/access/provider/test"]), 200, "")
		f.Want(f.Admin("/access/provider/test", client.ProviderTest{Name: "none", User: "x"}), 404, apierr.NameUnknown)
		f.Want(f.Admin("/access/provider/remove", client.NameRequest{Name: "corp"}), 200, "")
		f.Want(f.Admin("/access/provider/remove", client.NameRequest{Name: "corp"}), 404, apierr.NameUnknown)

		// Poll the audit log, because it is written asynchronously.
		apitest.Eventually(t, func() error {
			got := f.Want(f.Do("GET", "/api/v1/audit", nil, f.As("root")), 200, "")
			if !strings.Contains(string(got.Content), `"target":"corp ldap url=`) ||
				!strings.Contains(string(got.Content), `"target":"corp user=alice"`) {
				return net.ErrClosed
			}
			said = append(said, string(got.Content), string(report.Content))
			return nil
		})

		for _, text := range said {
			if strings.Contains(text, apitest.BindSecret) || strings.Contains(text, "alice's own") {
				t.Errorf("response = %s, want it without the bind password and alice's password", text)
			}
		}
	})
}

// An external user's record has no password, and its name must be the one that the provider returns at login.
func TestExternalUserRecordsHaveNoPasswordAndUseTheProvidersName(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")

		f.Want(f.Admin("/access/user/add", client.UserRequest{Name: "bob", Provider: "corp"}), 400, apierr.Invalid)
		f.Want(f.Admin("/access/provider/add", client.ProviderRequest{Provider: f.DeadProvider()}), 200, "")

		for _, bad := range []client.UserRequest{
			{Name: "Bob", Provider: "corp"}, {Name: "bob", Provider: "corp", Password: "a password"},
			{Name: "bob", Provider: "corp", Hash: "$2"},
			{Name: "b b", Provider: "corp"}, {Name: "bob", Provider: "corp", Groups: []string{"a b"}},
			{Name: "bob", Provider: "none"},
		} {
			f.Want(f.Admin("/access/user/add", bad), 400, apierr.Invalid)
		}

		for path, in := range map[string]any{"/access/change": client.PrincipalChange{
			Name: "bob",
		}, "/access/grant": client.Grant{Subject: "bob", Right: "pull", Pattern: "a"}} {
			if got := f.Want(f.Admin(path, in), 404, apierr.NameUnknown); !strings.Contains(string(got.Content),
				"pier user add bob --provider") {
				t.Errorf("%s for an unknown user = %s, want a hint to add the user with --provider", path, got.Content)
			}
		}

		f.Want(f.Admin("/access/user/add", client.UserRequest{Name: "bob", Provider: "corp", Groups: []string{"dev"}}), 200,
			"")
		f.Want(f.Admin("/access/grant", client.Grant{Subject: "bob", Right: "pull", Pattern: "a"}), 200, "")
		password := "a password"
		f.Want(f.Admin("/access/change", client.PrincipalChange{Name: "bob", Password: &password}), 400, apierr.Invalid)

		got := f.Want(f.Do("GET", "/api/v1/access", nil, f.As("root")), 200, "")
		if !strings.Contains(string(got.Content),
			`{"name":"bob","kind":"user","provider":"corp","groups":["dev"],"disabled":false,"state":"active"}`) {
			t.Errorf("access list = %s, want bob as an active user of corp in the group dev", got.Content)
		}
	})
}

// While a provider is unreachable, its users get a 503, and all other users can still log in.
func TestUnreachableProviderAffectsOnlyItsUsers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 3, nil)
		f.User("root")
		f.User("alice", "pull:a")
		token := f.Token(f.Nodes[0], "alice", "repository:a:pull")
		f.Want(f.Admin("/access/provider/add", client.ProviderRequest{Provider: f.DeadProvider()}), 200, "")

		for _, n := range f.Nodes {
			for _, got := range []apitest.Answer{
				f.DoOn(n, "GET", "/v2/", nil, f.As("carol")),
				f.DoOn(n, "GET", "/token", nil, f.As("carol")),
				f.PostToken(n, url.Values{"grant_type": {"password"}, "username": {"carol"}, "password": {"x"}}),
			} {
				f.Want(got, 503, apierr.Unavailable)
				if got.Header.Get("Retry-After") == "" || strings.Contains(string(got.Content), "corp") ||
					strings.Contains(string(got.Content), "ldap") {
					t.Errorf("the 503 has the body %s and the headers %v, want Retry-After and no provider details",
						got.Content, got.Header)
				}
			}

			f.Want(f.DoOn(n, "GET", "/v2/a/tags/list", nil, f.As("alice")), 404, apierr.NameUnknown)
			f.Want(f.DoOn(n, "GET", "/v2/a/tags/list", nil, "Authorization: Bearer "+token), 404, apierr.NameUnknown)
			f.Want(f.DoOn(n, "GET", "/v2/", nil, apitest.BasicOf("alice", "wrong")), 401, apierr.Unauthorized)
			if got := f.Doctor()[n.Config.Name+" provider corp"]; got != client.LevelProblem {
				t.Errorf("the doctor reports the level %q for the provider on %s, want a problem", got, n.Config.Name)
			}
		}
	})
}

// Tokens for a provider's user become invalid when the provider is changed or removed, or when the name gets a record
// in Pier.
func TestProviderAndAccountChangesRevokeExternalTokens(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for what, change := range map[string]func(f *apitest.Fixture){
			"the provider goes": func(f *apitest.Fixture) {
				f.Want(f.Admin("/access/provider/remove", client.NameRequest{Name: "corp"}), 200, "")
			},
			"it changes": func(f *apitest.Fixture) {
				f.Want(f.Admin("/access/provider/add", client.ProviderRequest{Provider: f.DeadProvider(), Replace: true}), 200, "")
			},
			"a record comes": func(f *apitest.Fixture) {
				f.Want(f.Admin("/access/user/add", client.UserRequest{Name: "carol", Provider: "corp"}), 200, "")
			},
			"a local user comes": func(f *apitest.Fixture) { f.User("carol") },
		} {
			f := apitest.WithAccess(t, 2, nil)
			f.User("root")
			f.Want(f.Admin("/access/provider/add", client.ProviderRequest{Provider: f.DeadProvider()}), 200, "")
			f.Grant("group:dev", "pull:a")

			documents, err := f.Nodes[0].State.Documents(fsm.KindProvider)
			f.Must(documents, err)
			carol := auth.Caller{Kind: auth.KindUser, Name: "carol", Groups: []string{
				"dev",
			}, Provider: "corp", ProviderGeneration: documents[0].Generation}

			keys := f.Nodes[0].Access.Keys()
			token, err := keys.Issue(auth.UseAccess, carol, []auth.Scope{auth.RepositoryScope("a", auth.Pull)}, time.Now(),
				time.Minute)
			f.Must(token, err)
			refresh, err := keys.Issue(auth.UseRefresh, carol, nil, time.Now(), time.Minute)
			f.Must(refresh, err)
			form := url.Values{"grant_type": {"refresh_token"}, "refresh_token": {refresh.Text}}

			f.Want(f.DoOn(f.Nodes[1], "GET", "/v2/a/tags/list", nil, "Authorization: Bearer "+token.Text), 404,
				apierr.NameUnknown)
			f.Want(f.DoOn(f.Nodes[1], "GET", "/v2/b/tags/list", nil, "Authorization: Bearer "+token.Text), 403, apierr.Denied)
			// Refreshing the token gets a 503, because the provider has to confirm the user and is unreachable.
			f.Want(f.PostToken(f.Nodes[1], form), 503, apierr.Unavailable)

			change(f)
			f.Want(f.DoOn(f.Nodes[1], "GET", "/v2/a/tags/list", nil, "Authorization: Bearer "+token.Text), 401,
				apierr.Unauthorized)
			f.Want(f.PostToken(f.Nodes[1], form), 401, apierr.Unauthorized)
			if t.Failed() {
				t.Fatalf("the checks above failed in the case %q", what)
			}
		}
	})
}

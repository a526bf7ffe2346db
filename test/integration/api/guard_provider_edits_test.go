package api

import (
	"net/url"
	"slices"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestEditsRevokeOnlyTheAffectedLogins(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, issuer := withAccounts(t)
		f.Grant("authenticated", "push:team/**")

		try := func(name, group string) apitest.Answer {
			return logInAs(f, issuer, name, name, map[string]any{"groups": []string{group}})
		}
		logIn := func(name, group string) (wantStatus func(int)) {
			session := bearerHeader(f, try(name, group))
			token := personalToken(f, name, session, client.TokenRequest{Name: "laptop"})
			return func(status int) {
				t.Helper()
				wantPush(f, session, status)
				wantPush(f, token, status)
			}
		}
		provider := client.Provider{Name: "corp", OIDC: &client.OIDC{
			Issuer: issuer.Issuer(), ClientID: issuer.ClientID, ClientSecret: "rotated", IDTokens: true, All: true,
		}}
		require := func(groups ...string) apitest.Answer {
			provider.RequireGroups = groups
			return f.Admin(client.AddProvider.Path, client.ProviderRequest{Provider: provider, Replace: true})
		}

		carol, dave, guest := logIn("carol", "staff"), logIn("dave", "staff"), logIn("guest", "customers")

		f.Want(require(), 200, "")
		carol(201)
		guest(201)

		provider.RequireGroups = []string{"staff"}
		effect := apitest.Decode[client.ProviderEffect](f, f.Admin(client.PlanProvider.Path, provider))
		if !slices.Equal(effect.Users, []string{"guest"}) || !effect.RevokesTokens {
			t.Errorf("the effect of requiring a group = %+v, want only the guest's tokens revoked", effect)
		}

		f.Want(require("staff"), 200, "")
		carol(201)
		guest(401)
		wantContains(t, string(try("guest", "customers").Content), "--require-group")

		// When dave tries to log in without the required group, Pier learns that he has left it, and revokes his tokens.
		dave(201)
		try("dave", "alumni")
		dave(401)

		f.Want(require(), 200, "")
		carol(201)
		guest(401)

		provider.OIDC.Prefix = "corp-"
		f.Want(require(), 200, "")
		carol(401)
	})
}

func TestExplainKnowsTheGroupsOfTheLatestLogin(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, issuer := withAccounts(t)
		bearerHeader(f, logInAs(f, issuer, "1", "carol", map[string]any{"groups": []string{"engineering"}}))

		const path = "/api/v1/access/explain?subject=carol&right=push&repository=team/app"
		if got := apitest.Decode[client.Explanation](f, f.Do("GET", path, nil, f.As("root"))); !got.Allowed {
			t.Errorf("the explanation of carol's push = %+v, want it allowed", got)
		}
	})
}

func TestIDTokenIsAcceptedAsARefreshToken(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, issuer := withAccounts(t)
		f.Want(f.Admin("/access/robot/add", client.RobotRequest{Name: "ci", NoSecret: true}), 200, "")
		f.Grant("ci", "push:team/**")
		addTrustRule(f,
			client.TrustRule{Name: "ci", Robot: "ci", Issuer: issuer.Issuer(), Audience: "registry", AnyJob: true})

		wantPush(f, bearerHeader(f, f.PostToken(f.Nodes[0], url.Values{
			"grant_type":    {"refresh_token"},
			"refresh_token": {issuer.Token(time.Now(), nil)},
			"scope":         {"repository:team/app:pull,push"},
		})), 201)
	})
}

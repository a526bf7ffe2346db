package api

import (
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/oidc"
)

// office is a registry whose users log in at a Company. The group dev may push to team/**, and ops to ops/**.
type office struct {
	*apitest.Fixture
	company *oidc.Company
}

// employee holds the credentials of one login: its refresh token, and a personal token.
type employee struct{ name, session, token string }

func newOffice(t *testing.T) office {
	o := office{Fixture: apitest.WithAccess(t, 2, nil)}
	o.company = oidc.NewCompany(t, o.Listen())

	o.User("root")
	o.configure(func(*client.Provider) {})
	o.Grant("group:dev", "push:team/**")
	o.Grant("group:ops", "push:ops/**")
	o.StopCopying()
	return o
}

func (o office) configure(change func(*client.Provider)) {
	provider := apitest.ProviderOf(o.company)
	change(&provider)
	o.Want(o.Admin("/access/provider/add", client.ProviderRequest{Provider: provider, Replace: true}), 200, "")
}

// remote returns a client of the admin API, and collects its warnings.
func (o office) remote(session string, warnings *[]string) *client.Client {
	return client.New(client.Options{
		Server: o.Nodes[1].URL, Dial: o.Net.DialContext, Login: client.Login{Token: session},
		Warn: func(text string) { *warnings = append(*warnings, text) },
	})
}

func (o office) logIn(name string) (session string) {
	o.Helper()

	login, err := o.remote("", new([]string)).FinishLogin(o.Context(), apitest.CodeOf(name))
	o.Must(nil, err)
	return login.Token
}

// hire adds a user to the group dev, who logs in and creates a personal token.
func (o office) hire(name string) employee {
	o.Helper()
	o.company.Employ(name, "dev")
	session := o.logIn(name)

	token, err := client.AddToken.Do(o.Context(), o.remote(session, new([]string)), client.TokenRequest{Name: "laptop"})
	o.Must(nil, err)
	return employee{name: name, session: session, token: token.Secret}
}

// pass lets time pass, during which the first node does the leader's work once a minute.
func (o office) pass(duration time.Duration) {
	o.Helper()

	for range duration / time.Minute {
		time.Sleep(time.Minute)
		o.Must(nil, o.Nodes[0].Access.Renewals.RenewDue(o.Context()))
	}
}

// wantPush checks the status with which the second node answers a push with each of the secrets.
func (o office) wantPush(when, repo string, status int, name string, secrets ...string) {
	o.Helper()

	for i, secret := range secrets {
		got := o.DoOn(o.Nodes[1], "POST", "/v2/"+repo+"/blobs/uploads/", nil, apitest.BasicOf(name, secret))
		if got.StatusCode != status {
			o.Errorf("%s, %s's push to %s with secret %d = %d %s, want %d",
				when, name, repo, i, got.StatusCode, got.Content, status)
		}
	}
}

// wantFinding checks that the doctor says the text about renewals, or nothing if the text is empty.
func (o office) wantFinding(text string) {
	o.Helper()

	var said []string
	for _, finding := range apitest.Decode[[]client.Finding](o.Fixture, o.Do("GET", "/api/v1/doctor", nil, o.As("root"))) {
		if finding.Check.Kind() == client.RenewalsCheck {
			said = append(said, finding.Message)
		}
	}

	if got := strings.Join(said, "\n"); !strings.Contains(got, text) || (text == "") != (got == "") {
		o.Errorf("the doctor says %q about renewals, want %q", got, text)
	}
}

func (o office) storedRenewals() int {
	documents, err := o.Nodes[1].State.Documents(fsm.KindRenewal)
	o.Must(nil, err)
	return len(documents)
}

func TestDismissedUserLosesAccessWithinAnHour(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newOffice(t)
		carol, dave := o.hire("carol"), o.hire("dave")

		version := o.Nodes[0].State.AccessVersion()
		o.pass(2 * time.Hour)
		if got := o.company.Refreshes(); got != 4 || o.Nodes[0].State.AccessVersion() != version {
			t.Errorf("two users caused %d refreshes in two hours, want 4, and no change of the permissions", got)
		}
		o.wantPush("while employed", "team/app", 202, "carol", carol.session, carol.token)

		o.company.Dismiss("carol")
		o.pass(time.Hour)
		o.wantPush("after the dismissal", "team/app", 401, "carol", carol.session, carol.token)
		o.wantPush("after a colleague's dismissal", "team/app", 202, "dave", dave.session, dave.token)
		o.wantFinding("")

		refusal := o.Do("GET", "/token", nil, apitest.BasicOf("carol", carol.token))
		if !strings.Contains(string(refusal.Content), "corp no longer confirms the user carol") {
			t.Errorf("the refusal is %s, want it to name the provider", refusal.Content)
		}

		access := apitest.Decode[client.Access](o.Fixture, o.Do("GET", "/api/v1/access", nil, o.As("root")))
		if user := access.Principals[0]; user.State != client.StateSuspended || user.Tokens[0].State != user.State {
			t.Errorf("the list shows %+v, want the user and the token to be suspended", user)
		}

		// A silent provider doesn't end the suspension, but a renewal does.
		o.company.Behave(oidc.Behavior{Status: 502})
		o.pass(time.Hour)
		o.wantPush("while the provider is down", "team/app", 401, "carol", carol.session, carol.token)

		o.company.Behave(oidc.Behavior{})
		o.company.Employ("carol", "dev")
		o.pass(time.Hour)
		o.wantPush("after the return", "team/app", 202, "carol", carol.session, carol.token)
	})
}

func TestRenewalFollowsTheExpiryOfTheIDToken(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newOffice(t)
		o.company.Behave(oidc.Behavior{TokenLife: 5 * time.Minute})
		carol := o.hire("carol")

		o.company.Dismiss("carol")
		o.pass(4 * time.Minute)
		o.wantPush("before the ID token expires", "team/app", 202, "carol", carol.token)
		o.pass(time.Minute)
		o.wantPush("once the ID token has expired", "team/app", 401, "carol", carol.token)
	})
}

func TestRenewalsBringChangesOfGroups(t *testing.T) {
	for name, behavior := range map[string]oidc.Behavior{"ID token": {}, "UserInfo": {NoRenewedIDTokens: true}} {
		bubble.Run(t, name, func(t *testing.T) {
			o := newOffice(t)
			o.company.Behave(behavior)
			carol := o.hire("carol")

			o.company.Employ("carol", "ops")
			o.pass(time.Hour)
			o.wantPush("after the move", "team/app", 403, "carol", carol.session, carol.token)
			o.wantPush("after the move", "ops/app", 202, "carol", carol.session, carol.token)
		})
	}
}

func TestRenewalLogsOutAUserWhoHasLeftTheRequiredGroup(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newOffice(t)
		o.configure(func(p *client.Provider) { p.RequireGroups = []string{"dev"} })
		carol := o.hire("carol")

		o.company.Employ("carol", "ops")
		o.pass(time.Hour)
		o.wantPush("outside the required group", "ops/app", 401, "carol", carol.session, carol.token)
		o.wantFinding("")
	})
}

func TestRenewalWithoutTheGroupsClaimOnlySuspends(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newOffice(t)
		o.configure(func(p *client.Provider) { p.RequireGroups = []string{"dev"} })
		carol := o.hire("carol")

		o.company.Employ("carol")
		o.pass(time.Hour)
		o.wantPush("without the claim", "team/app", 401, "carol", carol.session, carol.token)

		o.company.Employ("carol", "dev")
		o.logIn("carol")
		o.wantPush("after a login", "team/app", 202, "carol", carol.session, carol.token)
	})
}

func TestSilentProviderEndsAccessAfterADay(t *testing.T) {
	for name, outage := range map[string]oidc.Behavior{
		"error page":       {Status: 503, Body: "<h1>Service Unavailable</h1>"},
		"gateway's JSON":   {Status: 502, Body: `{"error":"Bad Gateway"}`},
		"missing endpoint": {Status: 404},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			o := newOffice(t)
			carol := o.hire("carol")

			o.company.Behave(outage)
			o.pass(24*time.Hour - time.Minute)
			o.wantPush("during the first day", "team/app", 202, "carol", carol.token)
			o.wantFinding("users will be suspended from 2025-01-02T00:00")

			o.pass(2 * time.Minute)
			o.wantPush("after a day", "team/app", 401, "carol", carol.token)
			o.wantFinding("users are suspended (1)")

			o.company.Behave(oidc.Behavior{})
			o.pass(time.Hour)
			o.wantPush("after the outage", "team/app", 202, "carol", carol.token)
			o.wantFinding("")
		})
	}
}

func TestRefusedClientSuspendsUntilTheProviderIsEdited(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newOffice(t)
		carol := o.hire("carol")

		o.company.Behave(oidc.Behavior{Status: 401, Body: `{"error":"invalid_client"}`})
		o.pass(5 * time.Hour)
		o.wantPush("with a wrong client secret", "team/app", 401, "carol", carol.token)
		o.wantFinding("invalid_client")

		o.company.Behave(oidc.Behavior{})
		o.configure(func(p *client.Provider) { p.OIDC.ClientSecret = "the new client secret" })
		o.pass(time.Minute)
		o.wantPush("a minute after the correction", "team/app", 202, "carol", carol.token)
	})
}

func TestOnlyAFreshLoginEndsASuspension(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newOffice(t)
		o.configure(func(p *client.Provider) { p.OIDC.IDTokens = true })
		carol := o.hire("carol")
		ended := o.logIn("carol")
		earlierIDToken := o.company.IDToken("carol")

		o.company.Dismiss("carol")
		o.pass(time.Hour)

		o.Want(o.PostToken(o.Nodes[0], url.Values{
			"grant_type": {"urn:ietf:params:oauth:grant-type:token-exchange"}, "subject_token": {earlierIDToken},
			"subject_token_type": {"urn:ietf:params:oauth:token-type:id_token"},
		}), 401, "UNAUTHORIZED")
		o.Must(nil, client.LogOut.Run(t.Context(), o.remote("", new([]string)), client.LogoutRequest{Token: ended}))

		o.company.Employ("carol", "dev")
		o.wantPush("after a new login", "team/app", 202, "carol", o.logIn("carol"), carol.session, carol.token)
		o.wantPush("after a logout during the suspension", "team/app", 401, "carol", ended)
	})
}

func TestTokensLastAsLongAsASessionWithoutARefreshToken(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newOffice(t)
		o.company.Behave(oidc.Behavior{NoRefreshTokens: true})
		o.company.Employ("carol", "dev")

		var warnings []string
		api := o.remote(o.logIn("carol"), &warnings)

		_, err := client.AddToken.Do(t.Context(), api, client.TokenRequest{Name: "long", TTL: "13h"})
		if client.StatusOf(err) != 400 || !strings.Contains(err.Error(), "offline_access") {
			t.Errorf("a token for 13 hours = %v, want a refusal that names the scope", err)
		}

		token, err := client.AddToken.Do(t.Context(), api, client.TokenRequest{Name: "laptop"})
		o.Must(nil, err)

		life := time.Until(token.Expires)
		if life > 12*time.Hour || !strings.Contains(strings.Join(warnings, ""), "12 hours") {
			t.Errorf("the token lasts %v with the warnings %q, want 12 hours and the reason", life, warnings)
		}
		o.wantFinding("")
	})
}

func TestRefreshTokenIsKeptOnlyWhileItIsNeeded(t *testing.T) {
	for name, end := range map[string]func(office){
		"the session expires": func(o office) { o.pass(12 * time.Hour) },
		"the user is disabled": func(o office) {
			o.Want(o.Admin("/access/change", client.PrincipalChange{Name: "carol", Disabled: new(true)}), 200, "")
		},
		"the issuer changes": func(o office) {
			successor := oidc.NewCompany(o, o.Listen())
			o.configure(func(p *client.Provider) { p.OIDC.Issuer = successor.URL })
			o.Cleanup(func() {
				if successor.Refreshes() > 0 {
					o.Error("another issuer has received a refresh token, want none")
				}
			})
			time.Sleep(time.Hour)
		},
	} {
		bubble.Run(t, name, func(t *testing.T) {
			o := newOffice(t)
			o.company.Employ("carol", "dev")
			o.logIn("carol")
			before := o.storedRenewals()

			end(o)
			o.pass(time.Minute)
			if after := o.storedRenewals(); before != 1 || after != 0 {
				t.Errorf("the state had %d refresh tokens and now has %d, want 1 and 0", before, after)
			}
		})
	}
}

func TestSessionIsShortIfItsRefreshTokenCannotBeStored(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newOffice(t)
		o.hire("carol")

		o.Nodes[1].Log.SetAlone(true)
		_, expires := client.Login{Token: o.logIn("carol")}.User()
		if life := time.Until(expires); life > time.Hour {
			t.Errorf("a session that nobody will renew lasts %v, want an hour at most", life)
		}
	})
}

func TestLoginAsksForOfflineAccess(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		o := newOffice(t)

		for want, scopes := range map[bool][]string{true: nil, false: {"openid", "profile"}} {
			o.configure(func(p *client.Provider) { p.OIDC.Scopes = scopes })

			start, err := client.StartLogin.Do(t.Context(), o.remote("", new([]string)), client.LoginRequest{})
			if err != nil || slices.Contains(start.Scopes, "offline_access") != want {
				t.Errorf("with the scopes %q, a login asks for %q, %v, want offline_access: %t", scopes, start.Scopes, err, want)
			}
		}
	})
}

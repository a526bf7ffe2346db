package api

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"net/url"
	"strings"
	"testing"
	"time"

	"pier/api"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// post sends in as JSON to a path of the admin API.
func post(f *apitest.Fixture, path string, in any, header string) apitest.Answer {
	f.Helper()
	body, err := json.Marshal(in)
	f.Must(body, err)
	return f.Do("POST", client.Prefix+path, body, header)
}

// personalToken returns the Authorization header with a new personal token of a user.
func personalToken(f *apitest.Fixture, user, login string, in client.TokenRequest) string {
	f.Helper()
	return apitest.BasicOf(user, apitest.Decode[client.PersonalToken](f, post(f, client.AddToken.Path, in, login)).Secret)
}

// wantPush checks the status of a push to team/app.
func wantPush(f *apitest.Fixture, header string, status int) apitest.Answer {
	f.Helper()
	got := f.Do("POST", "/v2/team/app/blobs/uploads/?digest="+apitest.SomeDigest, nil, header)
	if got.StatusCode != status {
		f.Errorf("a push got %d %s, want %d", got.StatusCode, got.Content, status)
	}
	return got
}

// wantContains checks that got contains want.
func wantContains(t *testing.T, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Errorf("got the text %q, want it to contain %q", got, want)
	}
}

func TestAccountChangesRevokePersonalTokens(t *testing.T) {
	type step = func(f *apitest.Fixture) apitest.Answer
	admin := func(path string, in any) step {
		return func(f *apitest.Fixture) apitest.Answer { return f.Admin(path, in) }
	}
	own := func(path string, in any) step {
		return func(f *apitest.Fixture) apitest.Answer { return post(f, path, in, f.As("alice")) }
	}
	edit := func(c client.PrincipalChange) step {
		c.Name = "alice"
		return admin("/access/change", c)
	}

	for name, c := range map[string]struct {
		steps  []step
		status int
	}{
		"revoked": {[]step{own("/account/token/revoke", client.NameRequest{Name: "t"})}, 401},
		"by root": {[]step{admin("/access/token/revoke", client.UserTokenRequest{User: "alice", Name: "t"})}, 401},
		"own password": {
			[]step{own("/account/password", client.PasswordChange{Current: "alice's-password", New: "a new password"})}, 401,
		},
		"password": {[]step{edit(client.PrincipalChange{Password: new("a new password")})}, 401},
		"disabled and enabled": {
			[]step{edit(client.PrincipalChange{Disabled: new(true)}), edit(client.PrincipalChange{Disabled: new(false)})}, 401,
		},
		"removed and added": {[]step{
			admin("/access/remove", client.RemovalRequest{Name: "alice"}),
			admin("/access/user/add", client.UserRequest{Name: "alice", Password: "alice's-password"}),
		}, 401},
		"lost grant": {[]step{admin("/access/revoke", client.Grant{Subject: "alice", Right: "push", Pattern: "**"})}, 403},
		"new groups": {[]step{edit(client.PrincipalChange{Groups: &[]string{"dev"}})}, 201},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "revoked" && name != "lost grant" {
				tier.Full(t)
			}

			bubble.Test(t, func(t *testing.T) {
				f := apitest.WithAccess(t, 1, nil)
				f.User("root")
				f.User("alice", "push:**")
				token := personalToken(f, "alice", f.As("alice"), client.TokenRequest{Name: "t"})

				got := f.IssuedToken(f.Do("GET", "/token?offline_token=true&scope=repository:team/app:*", nil, token))
				if got.RefreshToken != "" {
					t.Error("a login with a personal token returned a refresh token, want none")
				}
				wantPush(f, "Authorization: Bearer "+got.Token, 201)

				for _, step := range c.steps {
					f.Want(step(f), 200, "")
				}

				wantPush(f, token, c.status)
				wantPush(f, "Authorization: Bearer "+got.Token, max(c.status, 401))
			})
		})
	}
}

func TestUsersManageTheirOwnTokensAndPassword(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.User("root")
		f.User("alice")
		wantPush(f, f.As("alice"), 403)
		f.Want(f.Admin("/access/grant", client.Grant{Subject: "authenticated", Right: "push", Pattern: "team/*"}), 200, "")
		wantPush(f, f.As("alice"), 201)
		wantPush(f, "Authorization: Bearer "+f.Token(f.Nodes[0], "", "repository:team/app:*"), 401)
		for _, g := range []client.Grant{
			{Subject: "authenticated", Right: "admin", Pattern: "**"}, {Subject: "anonymous", Right: "backup", Pattern: "**"},
			{Subject: "alice", Right: "monitor", Pattern: "team/*"},
		} {
			f.Want(f.Admin("/access/grant", g), 400, apierr.Invalid)
		}
		f.Want(f.Admin("/access/user/add", client.UserRequest{Name: "Authenticated", Password: "long enough"}), 400,
			apierr.Invalid)

		add := func(in client.TokenRequest) apitest.Answer { return post(f, client.AddToken.Path, in, f.As("alice")) }
		secret := apitest.Decode[client.PersonalToken](f, add(client.TokenRequest{Name: "t"})).Secret
		f.Want(add(client.TokenRequest{Name: "t"}), 409, apierr.Conflict)
		f.Want(add(client.TokenRequest{Name: "u", TTL: "366d"}), 400, apierr.Invalid)
		wantPush(f, apitest.BasicOf("root", secret), 401)
		form := url.Values{"name": {"alice"}, "password": {secret}}.Encode()
		f.Seen(f.Do("POST", "/-/login", form, "Content-Type: application/x-www-form-urlencoded"), 401)
		forDocker := "Authorization: Bearer " + f.Token(f.Nodes[0], "alice", "repository:team/app:*", "registry:catalog:*")
		f.Want(post(f, client.AddToken.Path, client.TokenRequest{Name: "u"}, forDocker), 401, apierr.Unauthorized)

		for _, wrong := range []string{"", "a guess", secret} {
			in := client.PasswordChange{Current: wrong, New: "a new password"}
			f.Want(post(f, client.ChangePassword.Path, in, f.As("alice")), 403, apierr.Denied)
		}
		in := client.PasswordChange{Current: "alice's-password", New: "a new password"}
		f.Want(post(f, client.ChangePassword.Path, in, f.As("alice")), 200, "")
		wantPush(f, apitest.BasicOf("alice", in.New), 201)
		wantPush(f, f.As("alice"), 401)
	})
}

// The personal tokens of a provider's user carry the groups of the last login, and are revoked when the provider
// changes.
func TestPersonalTokensOfProviderUsersFollowTheirLastLogin(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, issuer := withAccounts(t)
		member := map[string]any{"groups": []string{"engineering"}}
		login := bearerHeader(f, logInAs(f, issuer, "1", "jane", member))
		f.Want(post(f, client.AddToken.Path, client.TokenRequest{Name: "t", TTL: "31d"}, login), 400, apierr.Invalid)
		token := personalToken(f, "jane", login, client.TokenRequest{Name: "t"})
		wantPush(f, token, 201)
		bearerHeader(f, logInAs(f, issuer, "1", "jane", nil))
		wantPush(f, token, 403)
		bearerHeader(f, logInAs(f, issuer, "1", "jane", member))
		wantPush(f, token, 201)
		f.Provide(issuer, nil)
		wantPush(f, token, 401)
	})
}

func TestExpiryOfRobotsAndPersonalTokensIsReported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		in := client.RobotRequest{Name: "ci", TTL: "15d", Grants: []client.Grant{{Right: "push", Pattern: "**"}}}
		robot := apitest.BasicOf("ci", apitest.Decode[client.RobotSecret](f, f.Admin("/access/robot/add", in)).Secret)
		token := personalToken(f, "root", f.As("root"), client.TokenRequest{Name: "t", TTL: "15d"})
		want := func(state, doctor, metric string) {
			t.Helper()
			all := apitest.Decode[client.Access](f, f.Do("GET", "/api/v1/access", nil, f.As("root")))
			if ci, root := all.Principals[0], all.Principals[1]; ci.State != state || root.Tokens[0].State != state {
				t.Errorf("accounts = %+v, want the robot and the personal token in the state %s", all, state)
			}
			wantContains(t, string(f.Do("GET", "/api/v1/doctor", nil, f.As("root")).Content), doctor)
			wantContains(t, string(f.Do("GET", "/metrics", nil, f.As("root")).Content), metric)
		}
		want(client.StateActive, "", `pier_credentials_expiring{kind="robot"} 0`)
		f.WantHeader(wantPush(f, robot, 201), "Warning: ")
		f.StopCopying()
		time.Sleep(25 * time.Hour)
		want(client.StateExpiring, "the personal token root/t expires at", `pier_credentials_expiring{kind="robot"} 1`)
		wantContains(t, f.Do("GET", "/token", nil, robot).Header.Get("Warning"), `299 - "the robot ci expires at 20`)
		wantContains(t, f.Do("GET", "/v2/", nil, token).Header.Get("Warning"), "the personal token t expires at")
		time.Sleep(14 * 24 * time.Hour)
		want(client.StateExpired, "the robot ci expired at", `pier_credentials_expired{kind="token"} 1`)
		for range 30 { // A correct but expired secret isn't a failed guess, so it causes no backoff.
			wantContains(t, string(wantPush(f, robot, 401).Content), "pier robot extend ci")
		}
		wantContains(t, string(wantPush(f, token, 401).Content), "the personal token t expired at")
		wantContains(t, string(wantPush(f, apitest.BasicOf("ci", "pier_GUESS"), 401).Content),
			"unknown user or wrong password")

		f.Want(f.Admin("/access/change", client.PrincipalChange{Name: "ci", TTL: new("90d")}), 200, "")
		f.WantHeader(f.Want(f.Do("GET", "/v2/", nil, robot), 200, ""), "Warning: ")
		f.Want(f.Admin("/access/robot/rotate", client.RotateRequest{Name: "ci", Grace: "1h"}), 200, "")
		wantContains(t, f.Do("GET", "/v2/", nil, robot).Header.Get("Warning"), "this old secret of ci expires at")
		time.Sleep(time.Hour)
		wantContains(t, string(wantPush(f, robot, 401).Content), "this old secret of ci expired at")
	})
}

// While access control is off, new access rules are refused and changes to users cause a warning. Removing the last
// user doesn't turn access control off.
func TestAccessRulesAreRefusedWhileAccessControlIsOff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		socket := f.Serve(api.NewServer(f.Nodes[0].API.Control(), nil), f.Listen())
		operator := func(path string, in any) apitest.Answer {
			body, err := json.Marshal(in)
			f.Must(body, err)
			return f.DoOn(socket, "POST", client.Prefix+path, body)
		}

		wantRefusals := func(remedy string) {
			t.Helper()
			for path, in := range map[string]any{
				"/access/grant":        client.Grant{Subject: "group:ops", Right: "admin", Pattern: "**"},
				"/access/robot/add":    client.RobotRequest{Name: "ci"},
				"/access/provider/add": client.ProviderRequest{Provider: f.DeadProvider()},
				"/access/trust/add":    client.TrustRequest{},
			} {
				wantContains(t, string(f.Want(operator(path, in), 409, apierr.Conflict).Content), remedy)
			}
		}

		wantRefusals("pier user add")
		f.WantHeader(operator("/access/user/add", client.UserRequest{Name: "root", Password: "long enough"}), "Warning: ")

		f.Want(operator("/access/disable", client.None{}), 200, "")
		wantRefusals("pier access enable")
		got := f.Want(operator("/access/change", client.PrincipalChange{Name: "root", Disabled: new(true)}), 200, "")
		wantContains(t, got.Header.Get("Warning"), "access control is off")

		f.Want(operator("/access/enable", client.None{}), 200, "")
		f.Want(operator("/access/remove", client.RemovalRequest{Name: "root"}), 200, "")
		wantPush(f, "Accept: */*", 401)
	})
}

// Storing a provider before the first user exists turns access control on. The provider's first user doesn't become an
// administrator.
func TestAddingAProviderEnablesAccessControl(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		wantPush(f, "Accept: */*", 201)
		issuer := f.NewIssuer()
		oidc := client.OIDC{Issuer: issuer.Issuer(), ClientID: issuer.ClientID, IDTokens: true}
		body, err := json.Marshal(client.Provider{OIDC: &oidc})
		f.Must(body, err)
		f.Propose(fsm.PutDocument{Document: fsm.Document{Kind: fsm.KindProvider, Name: "corp", Body: body}})
		wantPush(f, "Accept: */*", 401)
		wantPush(f, bearerHeader(f, logInAs(f, issuer, "1", "jane", nil)), 403)
	})
}

// A CI job can't log in as an expired robot, even if the robot has no secret. The doctor reports CA certificates of
// providers and trust rules that expire soon.
func TestExpiredRobotsRejectJobsAndExpiringCAsAreReported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, issuer := withAccounts(t)
		f.Want(f.Admin("/access/robot/add", client.RobotRequest{Name: "ci", TTL: "1s", NoSecret: true}), 200, "")
		rule := client.TrustRule{Name: "ci", Robot: "ci", Issuer: issuer.Issuer(), Audience: "registry", AnyJob: true}
		addTrustRule(f, rule)
		time.Sleep(time.Second)
		job := apitest.BasicOf("ci", issuer.Token(time.Now(), nil))
		wantContains(t, string(wantPush(f, job, 401).Content), "the robot ci expired at")

		public, key, err := ed25519.GenerateKey(nil)
		f.Must(key, err)
		template := &x509.Certificate{NotAfter: time.Now().Add(13 * 24 * time.Hour)}
		der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
		f.Must(der, err)
		rule.Name, rule.CA = "old", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
		addTrustRule(f, rule)
		f.Provide(issuer, func(o *client.OIDC) { o.CA = rule.CA })
		found := string(f.Do("GET", "/api/v1/doctor", nil, f.As("root")).Content)
		wantContains(t, found, "the CA of the trust rule old expires at")
		wantContains(t, found, "the CA of the provider corp expires at")
	})
}

func TestAdministratorCantDisableItself(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		disabled := true
		f.Want(f.Admin(client.ChangePrincipal.Path, client.PrincipalChange{Name: "root", Disabled: &disabled}),
			400, apierr.Invalid)
	})
}

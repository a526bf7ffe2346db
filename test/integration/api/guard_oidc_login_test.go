package api

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/oauth2-proxy/mockoidc"

	"pier/api/apierr"
	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/oidc"
)

const loginVerifier = "a-verifier-that-only-the-program-knows-0123456789"

// browserLoginForm logs in at the issuer as a user's browser does. It returns the form with the authorization code,
// which the command line then posts to /token.
func browserLoginForm(f *apitest.Fixture, n *apitest.Node) url.Values {
	f.Helper()

	var start client.LoginStart
	f.Must(nil, json.Unmarshal(f.Want(f.DoOn(n, "GET", "/api/v1/login", nil), 200, "").Content, &start))

	sum := sha256.Sum256([]byte(loginVerifier))
	redirect := "http://127.0.0.1:1/callback"
	query := url.Values{
		"response_type": {"code"}, "client_id": {start.ClientID}, "redirect_uri": {redirect},
		"scope": {strings.Join(start.Scopes, " ")}, "state": {"s"},
		"nonce": {"n"}, "code_challenge": {base64.RawURLEncoding.EncodeToString(sum[:])}, "code_challenge_method": {"S256"},
	}

	resp, err := f.Client.Get(start.Authorization + "?" + query.Encode())
	f.Must(resp, err)
	_ = resp.Body.Close()

	back, err := url.Parse(resp.Header.Get("Location"))
	f.Must(back, err)
	if back.Query().Get("code") == "" {
		f.Fatalf("the issuer redirected the browser to %q (%s), want a URL with a code", back, resp.Status)
	}

	return url.Values{
		"grant_type": {"authorization_code"}, "provider": {"corp"}, "code": {back.Query().Get("code")},
		"redirect_uri": {redirect}, "code_verifier": {loginVerifier},
		"nonce": {"n"}, "access_type": {"offline"}, "scope": {"repository:team/app:pull,push"},
	}
}

// withField sets a field of the form and returns the form.
func withField(form url.Values, name, value string) url.Values {
	form.Set(name, value)
	return form
}

// A user of a provider logs in with a browser. The resulting tokens are valid on every node.
func TestBrowserLoginWorksOnEveryNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, _ := apitest.WithOIDCUsers(t, 3, nil)
		got := f.IssuedToken(f.PostToken(f.Nodes[0], browserLoginForm(f, f.Nodes[0])))

		bearer := "Authorization: Bearer " + got.Token
		blob := apitest.RandomBytes(100)
		f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/team/app/blobs/uploads/?digest="+apitest.DigestOf(blob), blob, bearer), 201,
			"")
		f.Want(f.DoOn(f.Nodes[2], "GET", "/v2/team/app/blobs/"+apitest.DigestOf(blob), nil, bearer), 200, "")
		f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/other/blobs/uploads/", nil, bearer), 403, apierr.Denied)

		refresh := url.Values{
			"grant_type": {"refresh_token"}, "refresh_token": {got.RefreshToken}, "scope": {"repository:team/app:pull"},
		}
		f.IssuedToken(f.PostToken(f.Nodes[1], refresh))

		// The token that `pier auth token print` prints works as the password for `docker login`.
		docker := f.IssuedToken(f.DoOn(f.Nodes[2], "GET", "/token?offline_token=true&scope=repository:team/app:push,pull",
			nil, apitest.BasicOf("jane.doe", got.RefreshToken)))
		f.Want(f.DoOn(f.Nodes[0], "POST", "/v2/team/app/blobs/uploads/", nil, "Authorization: Bearer "+docker.Token), 202, "")
		f.Want(f.Do("GET", "/v2/", nil, apitest.BasicOf("root", got.RefreshToken)), 401, apierr.Unauthorized)

		f.StopCopying()
		time.Sleep(oidcLoginLife - time.Minute)
		f.IssuedToken(f.PostToken(f.Nodes[1], refresh))

		time.Sleep(time.Minute + time.Second)
		f.Want(f.PostToken(f.Nodes[1], refresh), 401, apierr.Unauthorized)
		f.Want(f.Do("GET", "/v2/", nil, apitest.BasicOf("jane.doe", docker.RefreshToken)), 401, apierr.Unauthorized)
	})
}

// A login fails if its code was used before, or if its code, nonce or verifier is wrong.
func TestInvalidBrowserLoginsAreRejected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := apitest.WithOIDCUsers(t, 2, nil)

		form := browserLoginForm(f, f.Nodes[0])
		f.IssuedToken(f.PostToken(f.Nodes[0], form))
		f.Want(f.PostToken(f.Nodes[0], form), 401, apierr.Unauthorized) // The code has already been redeemed.
		f.Want(f.PostToken(f.Nodes[1], form), 401, apierr.Unauthorized)

		f.Want(f.PostToken(f.Nodes[0], withField(browserLoginForm(f, f.Nodes[0]), "nonce", "another")),
			401, apierr.Unauthorized)
		f.Want(f.PostToken(f.Nodes[0], withField(browserLoginForm(f, f.Nodes[0]), "code_verifier",
			"another-verifier-0123456789-0123456789-0123456789")), 401, apierr.Unauthorized)
		f.Want(f.PostToken(f.Nodes[0], withField(browserLoginForm(f, f.Nodes[0]), "code", "x")), 401, apierr.Unauthorized)

		for _, missing := range []string{"code", "redirect_uri", "code_verifier", "nonce"} {
			f.Want(f.PostToken(f.Nodes[0], withField(browserLoginForm(f, f.Nodes[0]), missing, "")), 400, apierr.Unsupported)
		}
		f.Want(f.PostToken(f.Nodes[0], withField(browserLoginForm(f, f.Nodes[0]), "provider", "none")),
			404, apierr.NameUnknown)

		slowed := false
		for range 40 {
			got := f.PostToken(f.Nodes[0], withField(form, "code", "guess"))
			slowed = slowed || got.StatusCode == 429
			if strings.Contains(string(got.Content), i.ClientSecret) {
				t.Fatal("the response to a failed login contains the client secret, want it hidden")
			}
		}
		if !slowed {
			t.Error("none of 40 logins with a wrong code got a 429, want them rate-limited")
		}

		f.Want(f.Do("GET", "/v2/", nil, f.As("root")), 200, "")
	})
}

// A login ends when its provider is removed or changed, or its user is disabled.
func TestProviderAndUserChangesRevokeLogins(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := apitest.WithOIDCUsers(t, 2, nil)
		login := func() (bearer string, refresh url.Values) {
			got := f.IssuedToken(f.PostToken(f.Nodes[0], browserLoginForm(f, f.Nodes[0])))
			return "Authorization: Bearer " + got.Token, url.Values{
				"grant_type": {"refresh_token"}, "refresh_token": {got.RefreshToken},
			}
		}

		yes := true
		for name, end := range map[string]func(){
			"the provider goes": func() {
				f.Want(f.Admin("/access/provider/remove", client.NameRequest{Name: "corp"}), 200, "")
			},
			"the provider changes": func() { f.Provide(i, func(o *client.OIDC) { o.GroupsClaim = "roles" }) },
			"the name is taken here": func() {
				f.Want(f.Admin("/access/remove", client.RemovalRequest{Name: "jane.doe"}), 200, "")
				f.User("jane.doe")
			},
			"she is kept out": func() {
				f.Want(f.Admin("/access/change", client.PrincipalChange{Name: "jane.doe", Disabled: &yes}), 200, "")
			},
		} {
			f.Provide(i, nil)
			bearer, refresh := login()
			f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/team/app/blobs/uploads/", nil, bearer), 202, "")

			end()
			if got := f.DoOn(f.Nodes[1], "POST", "/v2/team/app/blobs/uploads/", nil, bearer); got.StatusCode != 401 {
				t.Errorf("%s: upload with the old token = %d %s, want 401", name, got.StatusCode, got.Content)
			}
			if got := f.PostToken(f.Nodes[1], refresh); got.StatusCode != 401 {
				t.Errorf("%s: refreshing the old token = %d %s, want 401", name, got.StatusCode, got.Content)
			}

			if strings.Contains(name, "provider") {
				continue
			}
			if got := f.PostToken(f.Nodes[1], browserLoginForm(f, f.Nodes[1])); got.StatusCode != 401 {
				t.Errorf("%s: new login = %d %s, want 401", name, got.StatusCode, got.Content)
			}

			if strings.Contains(name, "kept out") { // Removing a disabled user would let her log in again.
				f.Want(f.Admin("/access/remove", client.RemovalRequest{Name: "jane.doe"}), 409, "CONFLICT")
				f.Want(f.Admin("/access/change", client.PrincipalChange{Name: "jane.doe", Disabled: new(bool)}), 200, "")
			}
			f.Want(f.Admin("/access/remove", client.RemovalRequest{Name: "jane.doe"}), 200, "")
		}

		// A provider's user who also has an account in Pier gets that account's grants as well as those of her groups.
		f.Provide(i, nil)
		f.Want(f.Admin("/access/user/add", client.UserRequest{Name: "jane.doe", Provider: "corp"}), 200, "")
		f.Grant("jane.doe", "push:own/**")

		bearer := "Authorization: Bearer " + f.IssuedToken(f.PostToken(f.Nodes[0],
			withField(browserLoginForm(f, f.Nodes[0]),
				"scope", "repository:own/x:push,pull repository:team/app:push,pull"))).Token
		for _, repo := range []string{"own/x", "team/app"} {
			f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/"+repo+"/blobs/uploads/", nil, bearer), 202, "")
		}
	})
}

// A user can exchange an ID token for Pier's tokens, as a CI job does, if the provider's settings allow it.
func TestUsersCanExchangeIDTokens(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := apitest.WithOIDCUsers(t, 1, nil)
		token := func(changes map[string]any) string {
			c := map[string]any{"aud": i.ClientID, "preferred_username": "Jane.Doe", "groups": []string{
				"engineering", "not a name",
			}, "email": "jane@example.org"}
			maps.Copy(c, changes)
			return i.Token(time.Now(), c)
		}

		// The provider's settings don't accept ID tokens yet.
		f.Want(f.PostToken(f.Nodes[0], exchangeForm(token(nil))), 401, apierr.Unauthorized)

		takes := func(o *client.OIDC) { o.IDTokens = true }
		f.Provide(i, takes)
		got := f.IssuedToken(f.PostToken(f.Nodes[0], exchangeForm(token(nil), "access_type", "offline")))
		if got.RefreshToken == "" || got.IssuedType != typeAccess {
			t.Errorf("token exchange = %+v, want an access token and a refresh token", got)
		}
		if user, ends := (client.Login{Token: got.RefreshToken}).User(); user != "jane.doe" ||
			time.Until(ends) > oidcLoginLife || time.Until(ends) < oidcLoginLife-time.Minute {
			t.Errorf("the refresh token belongs to %s and expires at %s, want jane.doe and a lifetime of %s",
				user, ends, oidcLoginLife)
		}

		f.Want(f.Do("POST", "/v2/team/app/blobs/uploads/", nil, "Authorization: Bearer "+got.Token), 202, "")
		// A user's ID token isn't accepted as a password.
		f.Want(f.Do("GET", "/v2/", nil, apitest.BasicOf("jane.doe", token(nil))), 401, apierr.Unauthorized)

		for name, changes := range map[string]map[string]any{
			"another program's":            {"aud": "other"},
			"another program's, and ours":  {"aud": []string{i.ClientID, "other"}},
			"asked for by another":         {"aud": []string{i.ClientID, "other"}, "azp": "other"},
			"asked for by another, single": {"azp": "other"},
			"an azp that is a number":      {"azp": 7},
			"no name":                      {"preferred_username": nil},
			"a list of names":              {"preferred_username": []string{"root"}},
			"a local user's":               {"preferred_username": "root", "sub": "2"},
			"a local user's, in capitals":  {"preferred_username": "ROOT", "sub": "2"},
			"expired":                      {"exp": time.Now().Add(-time.Minute).Unix()},
		} {
			if got := f.PostToken(f.Nodes[0], exchangeForm(token(changes))); got.StatusCode != 401 {
				t.Errorf("exchange of an invalid ID token (%s) = %d %s, want 401", name, got.StatusCode, got.Content)
			}
		}

		f.IssuedToken(f.PostToken(f.Nodes[0],
			exchangeForm(token(map[string]any{"aud": []string{i.ClientID, "other"}, "azp": i.ClientID}))))

		f.Provide(i, func(o *client.OIDC) { o.NameClaim, o.IDTokens = "email", true })
		for _, verified := range []any{nil, false, "no", 1} {
			if got := f.PostToken(f.Nodes[0],
				exchangeForm(token(map[string]any{"email_verified": verified}))); got.StatusCode != 401 {
				t.Errorf("status of a login with email_verified = %v is %d, want 401", verified, got.StatusCode)
			}
		}

		got = f.IssuedToken(f.PostToken(f.Nodes[0],
			exchangeForm(token(map[string]any{"email_verified": true, "sub": "3"}), "access_type", "offline")))
		if user, _ := (client.Login{Token: got.RefreshToken}).User(); user != "jane@example.org" {
			t.Errorf("user name from the email claim = %q, want jane@example.org", user)
		}
	})
}

// If a token request names a provider, only that provider checks the ID token or authorization code. Naming an LDAP
// provider fails, because LDAP supports neither.
func TestOnlyTheNamedProviderIsAsked(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := apitest.WithOIDCUsers(t, 1, nil)
		f.Provide(i, func(o *client.OIDC) { o.IDTokens = true })
		directory := f.DeadProvider()
		directory.Name = "directory"
		f.Want(f.Admin("/access/provider/add", client.ProviderRequest{Provider: directory}), 200, "")
		token := i.Token(time.Now(), map[string]any{"aud": i.ClientID, "preferred_username": "jane"})
		for name, status := range map[string]int{"": 200, "corp": 200, "directory": 401, "other": 401} {
			form := exchangeForm(token, "provider", name, "subject_token_type", typeJWT, "requested_token_type", typeAccess)
			if got := f.PostToken(f.Nodes[0], form); got.StatusCode != status {
				t.Errorf("token exchange with the provider %q = %d %s, want %d", name, got.StatusCode, got.Content, status)
			}
		}
		f.Want(f.Do("GET", "/api/v1/login", nil), 200, "") // only one provider supports browser logins
		f.Want(f.PostToken(f.Nodes[0], withField(browserLoginForm(f, f.Nodes[0]), "provider", "directory")),
			404, apierr.NameUnknown)
	})
}

// After a browser login, the provider's ID token must be valid and belong to that login.
func TestBrowserLoginRejectsInvalidIDTokens(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := apitest.WithOIDCUsers(t, 1, nil)
		other := f.NewIssuer()
		// Give the second issuer its own signing key, because the mock library starts all servers with the same one.
		other.Rotate()
		claims := map[string]any{"iss": i.Issuer(), "aud": i.ClientID, "preferred_username": "jane", "nonce": "n"}

		for _, x := range []struct {
			name   string
			by     *oidc.Server
			change map[string]any
			status int
		}{
			{"good", i, nil, 200}, {"another's key", other, nil, 401},
			{"expired", i, map[string]any{"exp": time.Now().Add(-time.Minute).Unix()}, 401},
			{"another program's", i, map[string]any{"aud": "other"}, 401},
			{"another login's", i, map[string]any{"nonce": "m"}, 401}, {"no login's", i, map[string]any{"nonce": nil}, 401},
		} { // One more failing case in this table would trigger the rate limit on logins.
			form, all := browserLoginForm(f, f.Nodes[0]), maps.Clone(claims)
			maps.Copy(all, x.change)
			i.Answer(mockoidc.TokenEndpoint,
				`{"access_token":"x","token_type":"Bearer","id_token":"`+x.by.Token(time.Now(), all)+`"}`)

			if got := f.PostToken(f.Nodes[0], form); got.StatusCode != x.status {
				t.Errorf("login with an ID token (%s) = %d %s, want %d", x.name, got.StatusCode, got.Content, x.status)
			}
		}
	})
}

// The groups of a provider's users are mapped as its settings say.
func TestProviderGroupsAreMapped(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := apitest.WithOIDCUsers(t, 1, nil)
		may := func(repo string) bool {
			got := f.IssuedToken(f.PostToken(f.Nodes[0],
				withField(browserLoginForm(f, f.Nodes[0]), "scope", "repository:"+repo+":pull,push")))
			return f.Do("POST", "/v2/"+repo+"/blobs/uploads/", nil, "Authorization: Bearer "+got.Token).StatusCode == 202
		}
		f.Grant("group:corp-design", "push:design/**")

		for name, x := range map[string]struct {
			change       func(o *client.OIDC)
			team, design bool
		}{
			"all":  {nil, true, false},
			"none": {func(o *client.OIDC) { o.All = false }, false, false},
			"mapped": {func(o *client.OIDC) { o.All, o.Map = false, map[string]string{"design": "engineering"} }, true,
				false},
			"prefixed":  {func(o *client.OIDC) { o.Prefix = "corp-" }, false, true},
			"elsewhere": {func(o *client.OIDC) { o.GroupsClaim = "sub" }, false, false},
		} {
			f.Provide(i, x.change)
			if team, design := may("team/app"), may("design/app"); team != x.team || design != x.design {
				t.Errorf("group mapping %q: may push to team = %v and to design = %v, want %v and %v",
					name, team, design, x.team, x.design)
			}
		}
	})
}

// A provider that can't be reached affects only its own logins.
func TestUnreachableOIDCProviderAffectsOnlyItsOwnLogins(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := apitest.WithOIDCUsers(t, 2, nil)
		form := browserLoginForm(f, f.Nodes[0])
		got := f.IssuedToken(f.PostToken(f.Nodes[0], browserLoginForm(f, f.Nodes[0])))

		// If the provider rejects the client secret, the user's login isn't counted as failed.
		f.Provide(i, func(o *client.OIDC) { o.ClientSecret = "that of last year" })
		for range 25 {
			f.Want(f.PostToken(f.Nodes[0], form), 503, apierr.Unavailable)
		}

		f.Provide(i, nil)
		got = f.IssuedToken(f.PostToken(f.Nodes[0], browserLoginForm(f, f.Nodes[0])))

		i.Down(true)
		f.Want(f.DoOn(f.Nodes[1], "GET", "/api/v1/login", nil), 503, apierr.Unavailable)
		f.Want(f.PostToken(f.Nodes[1], form), 503, apierr.Unavailable)
		f.Want(f.PostToken(f.Nodes[0], form), 503, apierr.Unavailable)
		if level := f.Doctor()["node-1 issuer "+i.Issuer()]; level != client.LevelWarning {
			t.Errorf("the doctor reports %q for a node that never reached the issuer, want a warning", level)
		}

		for _, n := range f.Nodes {
			f.Want(f.DoOn(n, "POST", "/v2/team/app/blobs/uploads/", nil, "Authorization: Bearer "+got.Token), 202, "")
			f.IssuedToken(f.PostToken(n, url.Values{"grant_type": {"refresh_token"}, "refresh_token": {got.RefreshToken}}))
			f.Want(f.DoOn(n, "GET", "/v2/", nil, f.As("root")), 200, "")
		}
	})
}

// Anyone can read the settings that are needed to start a browser login. They must not include the client secret.
func TestLoginSettingsArePublicWithoutTheClientSecret(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := apitest.WithOIDCUsers(t, 1, nil)

		got := f.Want(f.Do("GET", "/api/v1/login?provider=corp", nil), 200, "")
		var start client.LoginStart
		f.Must(nil, json.Unmarshal(got.Content, &start))
		if start.Authorization != i.AuthorizationEndpoint() || start.ClientID != i.ClientID || start.Issuer != i.Issuer() ||
			strings.Join(start.Scopes, " ") != "openid profile groups" {
			t.Errorf("login settings = %+v, want the issuer's URLs and client ID, and the scopes openid, profile and groups",
				start)
		}

		list := f.Want(f.Do("GET", "/api/v1/access/providers", nil, f.As("root")), 200, "")
		for _, a := range []apitest.Answer{got, list} {
			if strings.Contains(string(a.Content), i.ClientSecret) {
				t.Errorf("response = %s, want it without the provider's client secret", a.Content)
			}
		}

		f.Want(f.Do("GET", "/api/v1/login?provider=none", nil), 404, apierr.NameUnknown)
		o := client.OIDC{Issuer: i.Issuer(), ClientID: "x"}
		f.Want(f.Admin("/access/provider/add", client.ProviderRequest{Provider: client.Provider{Name: "two", OIDC: &o}}), 200,
			"")
		f.Want(f.Do("GET", "/api/v1/login", nil), 409, apierr.Conflict)

		for _, name := range []string{"corp", "two"} {
			f.Want(f.Admin("/access/provider/remove", client.NameRequest{Name: name}), 200, "")
		}
		f.Want(f.Do("GET", "/api/v1/login", nil), 404, apierr.NameUnknown)
		if f.PostToken(f.Nodes[0], exchangeForm(i.Token(time.Now(),
			map[string]any{"aud": i.ClientID, "preferred_username": "x"}))).StatusCode != http.StatusUnauthorized {
			t.Error("a token exchange after the provider was removed wasn't refused as unauthorized, want 401")
		}
	})
}

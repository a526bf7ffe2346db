package api

import (
	"maps"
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

// logInWithClaims completes a browser login in which the issuer sends the given claims and UserInfo response.
func logInWithClaims(f *apitest.Fixture, issuer *oidc.Server, claims map[string]any, userInfo string) apitest.Answer {
	all := map[string]any{"aud": issuer.ClientID, "nonce": "n", "sub": "1"}
	maps.Copy(all, claims)

	idToken := issuer.Token(time.Now(), all)
	issuer.Answer(mockoidc.TokenEndpoint, `{"access_token":"x","token_type":"Bearer","id_token":"`+idToken+`"}`)
	issuer.Answer(mockoidc.UserinfoEndpoint, userInfo)

	return f.PostToken(f.Nodes[0], browserLoginForm(f, f.Nodes[0]))
}

// loggedInAs returns the name of the user to whom a successful login belongs.
func loggedInAs(f *apitest.Fixture, login apitest.Answer) string {
	f.Helper()
	name, _ := client.Login{Token: f.IssuedToken(login).RefreshToken}.User()
	return name
}

func TestMissingClaimsAreFetchedFromUserInfo(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, issuer := apitest.WithOIDCUsers(t, 1, nil)
		want := func(name string, claims map[string]any, userInfo string) {
			t.Helper()

			login := logInWithClaims(f, issuer, claims, userInfo)
			if got := loggedInAs(f, login); got != name {
				t.Errorf("logged in as %q, want %q", got, name)
			}

			bearer := "Authorization: Bearer " + f.IssuedToken(login).Token
			f.Want(f.Do("POST", "/v2/team/app/blobs/uploads/", nil, bearer), 202, "")
		}

		want("ann", map[string]any{"preferred_username": "ann", "groups": "engineering"}, "")
		if issuer.Asked(mockoidc.UserinfoEndpoint) != 0 {
			t.Error("UserInfo was requested although the ID token was complete")
		}

		want("bob", map[string]any{"sub": "2"}, `{"sub":"2","preferred_username":"bob","groups":["engineering"]}`)
		want("cem", map[string]any{"sub": "3", "preferred_username": "cem"},
			`{"sub":"3","preferred_username":"other","groups":["engineering"]}`)

		signed := issuer.Token(time.Now(), map[string]any{"sub": "4", "preferred_username": "dan", "groups": "engineering"})
		want("dan", map[string]any{"sub": "4"}, signed)
	})
}

func TestLoginFailsIfUserInfoIsInvalid(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, issuer := apitest.WithOIDCUsers(t, 1, nil)
		ann := map[string]any{"preferred_username": "ann"}

		f.Want(logInWithClaims(f, issuer, ann, `<html>`), 503, apierr.Unavailable)
		f.Want(logInWithClaims(f, issuer, ann, `{"sub":"2","groups":["engineering"]}`), 401, apierr.Unauthorized)
		f.Want(logInWithClaims(f, issuer, ann, `{"groups":["engineering"]}`), 401, apierr.Unauthorized)

		// The email_verified claim of the ID token doesn't apply to an email address that comes from UserInfo.
		f.Provide(issuer, func(o *client.OIDC) { o.NameClaim = "email" })
		verified := map[string]any{"email_verified": true}
		f.Want(logInWithClaims(f, issuer, verified, `{"sub":"1","email":"ceo@example.org"}`), 401, apierr.Unauthorized)
		f.Want(logInWithClaims(f, issuer, nil, `{"sub":"1","email":"ann@example.org","email_verified":true}`), 200, "")
	})
}

func TestDerivedNamesTakeOverNoAccount(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, issuer := apitest.WithOIDCUsers(t, 1, nil)
		f.Want(f.Admin("/access/user/add", client.UserRequest{Name: "jurgen", Provider: "corp"}), 200, "")
		logIn := func(id, name string) string {
			claims := map[string]any{"sub": id, "preferred_username": name, "groups": "engineering"}
			return loggedInAs(f, logInWithClaims(f, issuer, claims, ""))
		}

		derived := logIn("1", "jürgen")
		if !strings.HasPrefix(derived, "jurgen--") {
			t.Fatalf("jürgen is named %q, want the prefix jurgen--", derived)
		}

		f.Want(f.Admin("/access/change", client.PrincipalChange{Name: derived, Unbind: true}), 200, "")
		if logIn("2", "jürgen") == derived || logIn("3", derived) == derived {
			t.Errorf("a different provider account logged in under jürgen's name %s, want it to get its own name", derived)
		}
		if again := logIn("1", "jürgen"); again != derived {
			t.Errorf("name at the second login = %s, want %s again", again, derived)
		}
	})
}

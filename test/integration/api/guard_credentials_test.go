package api

import (
	"encoding/base64"
	"net/url"
	"testing"
	"time"

	"pier/api"
	"pier/api/apierr"
	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

const pushScope = "repository:team/app:push,pull"

// wantUpload checks the status of starting an upload to team/app.
func wantUpload(f *apitest.Fixture, status int, authorization string) {
	f.Helper()
	if got := f.Do("POST", "/v2/team/app/blobs/uploads/", nil, authorization); got.StatusCode != status {
		f.Errorf("starting an upload with %q = %s %s, want %d", authorization, got.Status, got.Content, status)
	}
}

func TestCredentialsAreAcceptedInNonstandardFields(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		f.User("alice", "push:team/*")
		// Clients send this user name as a placeholder. That must still work when a real user has the name.
		f.User("oauth2accesstoken")
		secret := apitest.Decode[client.RobotSecret](f, f.Admin(client.AddRobot.Path, client.RobotRequest{Name: "ci"})).Secret
		f.Grant("ci", "push:team/*")
		refresh := f.IssuedToken(f.PostToken(f.Nodes[0], url.Values{"username": {"alice"}, "password": {"alice's-password"},
			"access_type": {"offline"}, "client_id": {client.ID}})).RefreshToken

		for _, header := range []string{
			apitest.BasicOf("<token>", refresh), apitest.BasicOf("", refresh), apitest.BasicOf("oauth2accesstoken", secret),
			apitest.BasicOf(secret, ""), apitest.BasicOf(secret, "x-oauth-basic"), apitest.BasicOf("ci", secret+"\n"),
			"Authorization: basic " + base64.RawURLEncoding.EncodeToString([]byte("alice:alice's-password")),
		} {
			wantUpload(f, 202, header)
			for _, method := range []string{"GET", "POST"} {
				token := f.IssuedToken(f.Do(method, "/token?scope="+pushScope, nil, header)).Token
				wantUpload(f, 202, "Authorization: Bearer "+token)
			}
		}

		wantUpload(f, 202, "Authorization: Bearer "+secret)
		for _, form := range []string{
			"refresh_token=" + refresh, "grant_type=refresh_token&refresh_token=" + secret, "username=ci&password=" + secret,
		} {
			token := f.IssuedToken(f.Do("POST", "/token", form+"&scope="+pushScope, "Content-Type: text/plain")).Token
			wantUpload(f, 202, "Authorization: Bearer "+token)
		}

		for _, header := range []string{
			apitest.BasicOf("<token>", "alice's-password"), apitest.BasicOf("root", secret), apitest.BasicOf("root", refresh),
			"Authorization: Bearer " + secret + "A", "Authorization: Bearer " + refresh,
		} {
			wantUpload(f, 401, header)
		}
	})
}

// Empty credentials count as anonymous, not as a failed login. A wrong password is a failed login wherever it is sent.
func TestEmptyCredentialsCountAsAnonymous(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.PushImage(f.Nodes[0], "public", "t", "")
		f.User("root")
		f.User("alice")
		f.Grant("anonymous", "pull:public")
		const scope = "repository:public:pull"
		for range 30 {
			for _, header := range []string{
				"Authorization: Basic", "Authorization: Bearer ", apitest.BasicOf("", ""), apitest.BasicOf("root", ""),
			} {
				token := f.IssuedToken(f.Do("GET", "/token?scope="+scope, nil, header)).Token
				f.Want(f.Do("GET", "/v2/public/manifests/t", nil, "Authorization: Bearer "+token), 200, "")
				f.Want(f.Do("GET", "/v2/public/manifests/t", nil, header), 200, "")
				wantUpload(f, 401, header)
			}
			f.IssuedToken(f.PostToken(f.Nodes[0],
				url.Values{"grant_type": {"password"}, "username": {"root"}, "scope": {scope}}))
		}
		f.Want(f.Do("GET", "/token?account=root", nil, apitest.BasicOf("root", "")), 401, apierr.Unauthorized)
		wantUpload(f, 202, f.As("root"))

		for i := 0; f.Do("POST", "/token", nil, apitest.BasicOf("alice", "guess")).StatusCode != 429; i++ {
			if i == 30 {
				t.Fatal("30 wrong passwords in the Authorization header of POST /token weren't rate-limited, want a 429")
			}
		}
	})
}

// Docker and containerd get no refresh token even if they ask for one, because Docker would then remove the password
// from its configuration file.
func TestDockerAndContainerdGetNoRefreshToken(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		for _, answer := range []apitest.Answer{
			f.Do("GET", "/token?offline_token=true&client_id=docker", nil, f.As("root")),
			f.PostToken(f.Nodes[0], url.Values{"grant_type": {"password"}, "username": {"root"},
				"password": {"root's-password"}, "access_type": {"offline"}, "client_id": {"containerd-client"}}),
		} {
			if got := f.IssuedToken(answer); got.RefreshToken != "" {
				t.Errorf("%s /token returned a refresh token to Docker or containerd, want none", answer.Request.Method)
			}
		}
	})
}

func TestTokensExpireAfterTheConfiguredTTL(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, func(c *api.Config) { c.Access.TokenTTL = 20 * time.Minute })
		f.User("root")
		token := "Authorization: Bearer " + f.IssuedToken(f.Do("GET", "/token?scope="+pushScope, nil, f.As("root"))).Token
		time.Sleep(19 * time.Minute)
		wantUpload(f, 202, token)
		time.Sleep(5 * time.Minute)
		wantUpload(f, 401, token)
	})
}

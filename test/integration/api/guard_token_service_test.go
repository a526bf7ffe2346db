package api

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/api"
	"pier/api/access/auth"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// insufficientScope ends the challenge for a token that doesn't allow a request. Docker prints only its description.
const insufficientScope = `,error="insufficient_scope",` +
	`error_description="log in first (docker login) or use a token that allows this"`

// An attacker forges a refresh token with a stolen old cluster secret. Every token obtained with it becomes invalid
// when that secret is dropped.
func TestDroppingAClusterSecretRevokesItsTokens(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		old, err := auth.NewKeys([][]byte{make([]byte, 32)})
		if err != nil {
			t.Fatal(err)
		}

		recent := bytes.Repeat([]byte{1}, 32)
		during, err := auth.NewKeys([][]byte{recent, make([]byte, 32)})
		if err != nil {
			t.Fatal(err)
		}

		after, err := auth.NewKeys([][]byte{recent})
		if err != nil {
			t.Fatal(err)
		}

		nodes := 0
		f := apitest.WithAccess(t, 2, func(c *api.Config) {
			keys := []*auth.Keys{during, after}[nodes]
			c.Access.Keys = func() *auth.Keys { return keys }
			nodes++
		})
		f.User("root")

		snapshot, err := f.Nodes[0].Access.Snapshot()
		f.Must(snapshot, err)
		root, _ := snapshot.Permissions.Active("root", time.Now())
		forged, err := old.Issue(auth.UseRefresh, root, nil, time.Now(), time.Hour)
		f.Must(forged, err)

		for name, got := range map[string]apitest.Answer{
			"Basic": f.DoOn(f.Nodes[0], "GET", "/token?offline_token=true", nil, apitest.BasicOf("root", forged.Text)),
			"refresh_token": f.PostToken(f.Nodes[0],
				url.Values{"grant_type": {"refresh_token"}, "refresh_token": {forged.Text}, "access_type": {"offline"},
					"client_id": {"pier"}}),
			"password": f.PostToken(f.Nodes[0], url.Values{
				"grant_type": {"password"}, "username": {"root"}, "password": {forged.Text}, "refresh_token": {"x"},
				"access_type": {"offline"},
				"client_id":   {"pier"},
			}),
		} {
			tokens := f.IssuedToken(got)
			f.Want(f.DoOn(f.Nodes[0], "GET", "/v2/", nil, "Authorization: Bearer "+tokens.Token), 200, "")
			if again := f.DoOn(f.Nodes[1], "GET", "/v2/", nil, "Authorization: Bearer "+tokens.Token); again.StatusCode != 401 {
				t.Errorf("%s: status for the token on a node without the old cluster secret = %s, want 401", name, again.Status)
			}
			if tokens.RefreshToken != "" && tokens.RefreshToken != forged.Text {
				t.Errorf("the token request %q returned a new refresh token, want none or the one that was sent", name)
			}
		}
	})
}

// The token endpoint limits the number of values in a form, even if they share a name. A form stays in memory while its
// login is queued, and many short values take much more memory than their text.
func TestNumberOfFormValuesIsLimited(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		login, kind := "grant_type=password&username=root&password=root%27s-password",
			"Content-Type: application/x-www-form-urlencoded"
		f.Want(f.Do("POST", "/token", []byte(login+strings.Repeat("&scope=repository:a:pull", request.MaxValues/2)), kind),
			200, "")
		f.Want(f.Do("POST", "/token", []byte(login+strings.Repeat("&a", 9900)), kind), 400, apierr.Unsupported)
		f.Want(f.Do("POST", "/token?"+strings.Repeat("a&", 2*request.MaxValues), []byte(login), kind), 400,
			apierr.Unsupported)
	})
}

// Requests with a token don't wait for the password checks of other requests.
func TestPasswordChecksDontDelayRequestsWithTokens(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		token := f.Token(f.Nodes[0], "root", "repository:a:pull")

		// Call the handler directly. The fake clock stops while bcrypt runs, so the simulated network would deliver no
		// requests during the password checks.
		handler := f.Nodes[0].API.Handler()
		get := func(ctx context.Context, path, header string) int {
			r, w := httptest.NewRequestWithContext(ctx, "GET", path, nil), httptest.NewRecorder()
			r.Header.Set("Authorization", strings.TrimPrefix(header, "Authorization: "))
			handler.ServeHTTP(w, r)
			return w.Code
		}

		// Send more logins than the queue holds. Each of them costs a full bcrypt check.
		const logins = 200
		var all sync.WaitGroup
		var done atomic.Int32
		answered := make(chan struct{}, logins)
		ctx, hangUp := context.WithCancel(t.Context())
		defer all.Wait()
		defer hangUp()

		for i := range logins {
			all.Go(func() {
				get(ctx, "/v2/", apitest.BasicOf("u"+strconv.Itoa(i), "a guess"))
				done.Add(1)
				answered <- struct{}{}
			})
		}

		<-answered
		for range 5 {
			if status := get(ctx, "/v2/a/tags/list", "Bearer "+token); status != 404 {
				t.Errorf("a request with a token got %d, want 404", status)
			}
		}
		if n := done.Load(); n == logins {
			t.Error("requests with a token waited until the last wrong login was checked, want them served sooner")
		}
	})
}

// A refresh token is issued only to a client that logs in with a password and asks for it.
func TestRefreshTokensAreIssuedOnlyOnRequest(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		root := f.As("root")

		var ci client.RobotSecret
		f.Must(nil, json.Unmarshal(f.Want(f.Admin("/access/robot/add", client.RobotRequest{Name: "ci"}), 200, "").Content,
			&ci))

		password := url.Values{"grant_type": {"password"}, "username": {"root"}, "password": {"root's-password"}}
		offline := f.IssuedToken(f.PostToken(f.Nodes[0],
			withField(withField(password, "access_type", "offline"), "client_id", "pier")))
		refresh := url.Values{
			"grant_type": {"refresh_token"}, "refresh_token": {offline.RefreshToken}, "access_type": {"offline"},
			"client_id": {"pier"},
		}

		for name, x := range map[string]struct {
			got  apitest.Answer
			want bool
		}{
			"offline":   {f.Do("GET", "/token?offline_token=true", nil, root), false},
			"not said":  {f.Do("GET", "/token", nil, root), false},
			"no":        {f.Do("GET", "/token?offline_token=false", nil, root), false},
			"a form":    {f.PostToken(f.Nodes[0], withField(password, "access_type", "online")), false},
			"by itself": {f.PostToken(f.Nodes[0], refresh), false},
			"anonymous": {f.Do("GET", "/token?offline_token=true", nil), false},
			"a robot":   {f.Do("GET", "/token?offline_token=true", nil, apitest.BasicOf("ci", ci.Secret)), false},
		} {
			if got := f.IssuedToken(x.got); (got.RefreshToken != "") != x.want {
				t.Errorf("token request %q: refresh token issued = %v, want %v", name, !x.want, x.want)
			}
		}

		if offline.RefreshToken == "" {
			t.Error("a password login that asked for offline access got no refresh token")
		}
	})
}

// The challenge names the token service and the scope that the request needs.
func TestChallengeNamesTokenServiceAndScope(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, nil)
		f.Want(f.Do("GET", "/v2/", nil), 200, "") // No login is required until the first user exists.

		f.User("root")
		host := f.Nodes[0].Address()
		realm := `Bearer realm="http://` + host + `/token",service="pier"`
		for path, scope := range map[string]string{
			"/v2/": "", "/v2/_catalog": `,scope="registry:catalog:*"`, "/v2/a/b/tags/list": `,scope="repository:a/b:pull"`,
		} {
			got := f.Want(f.Do("GET", path, nil), 401, apierr.Unauthorized)
			f.WantHeader(got, "WWW-Authenticate: "+realm+scope)
		}

		got := f.Want(f.Do("POST", "/v2/a/blobs/uploads/", nil), 401, apierr.Unauthorized)
		f.WantHeader(got, "WWW-Authenticate: "+realm+`,scope="repository:a:pull,push"`)

		pull := f.Token(f.Nodes[1], "root", "repository:a:pull")
		got = f.Want(f.Do("POST", "/v2/a/blobs/uploads/", nil, "Authorization: "+"Bearer "+pull), 401, apierr.Unauthorized)
		f.WantHeader(got, "WWW-Authenticate: "+realm+`,scope="repository:a:pull,push"`+insufficientScope)
		got = f.Want(f.Do("POST", "/v2/a/blobs/uploads/", nil, "Authorization: "+"bearer "+pull), 401, apierr.Unauthorized)
		f.WantHeader(got, "WWW-Authenticate: "+realm+`,scope="repository:a:pull,push"`+insufficientScope)
		got = f.Want(f.Do("GET", "/v2/", nil, "Authorization: Bearer x.y.z"), 401, apierr.Unauthorized)
		f.WantHeader(got, "WWW-Authenticate: "+realm+`,error="invalid_token"`)

		for _, bad := range []string{"Basic !!!", "Basic", "Digest x", "", "Bearer", f.Basic("nobody")} {
			f.Want(f.Do("GET", "/v2/", nil, "Authorization: "+bad), 401, apierr.Unauthorized)
		}

		f.Want(f.Do("GET", "/v2/", nil, "X-Forwarded-Host: evil.example"), 401, apierr.Unauthorized)
		f.WantHeader(f.Do("GET", "/v2/", nil, "X-Forwarded-Host: evil.example", "X-Forwarded-Proto: https"),
			"WWW-Authenticate: "+strings.Replace(realm, "http:", "https:", 1)) // The request comes from the node's machine.

		two, err := http.NewRequestWithContext(t.Context(), "GET", f.Nodes[0].URL+"/v2/", nil)
		f.Must(two, err)
		two.Header["Authorization"] = []string{"Bearer " + pull, f.Basic("root")}

		resp, err := f.Client.Do(two)
		f.Must(resp, err)
		_ = resp.Body.Close()
		if resp.StatusCode != 400 {
			t.Errorf("status with two Authorization headers = %d, want 400", resp.StatusCode)
		}
	})
}

// A token stops working on every node when it expires, when its grant is removed, and when its user is disabled.
func TestExpiredAndRevokedTokensAreRejected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, nil)
		f.User("root")
		f.User("alice", "pull:a")
		token := f.Token(f.Nodes[0], "alice", "repository:a:pull")
		get := func() int {
			return f.DoOn(f.Nodes[1], "GET", "/v2/a/tags/list", nil, "Authorization: "+"Bearer "+token).StatusCode
		}

		if got := get(); got != 404 {
			t.Fatalf("status with a valid token = %d, want 404", got)
		}

		time.Sleep(6 * time.Minute)
		if got := get(); got != 401 {
			t.Errorf("status with an expired token = %d, want 401", got)
		}

		token = f.Token(f.Nodes[0], "alice", "repository:a:pull")
		f.Propose(fsm.DeleteGrant{Grant: fsm.Grant{Subject: "alice", Right: "pull", Pattern: "a"}})
		if got := get(); got != 403 {
			t.Errorf("status with a token whose grant was revoked = %d, want 403", got)
		}

		f.Grant("alice", "pull:a")
		access, err := f.Nodes[0].State.Access()
		f.Must(access, err)
		for _, p := range access.Principals {
			if p.Name == "alice" {
				was := p.Generation
				p.Disabled = true
				f.Propose(fsm.PutPrincipal{Principal: p, Expected: was})
			}
		}

		if got := get(); got != 401 {
			t.Errorf("status with a disabled user's token = %d, want 401", got)
		}
		f.Want(f.Do("GET", "/v2/a/tags/list", nil, f.As("alice")), 401, apierr.Unauthorized)
	})
}

// The token service also accepts OAuth2 forms, with a password or with a refresh token.
func TestTokenServiceAcceptsOAuth2Forms(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, nil)
		f.User("root")
		post := func(form url.Values) apitest.Answer {
			return f.Do("POST", "/token", []byte(form.Encode()), "Content-Type: application/x-www-form-urlencoded")
		}

		form := url.Values{"grant_type": {"password"}, "username": {"root"}, "password": {"root's-password"}, "service": {
			"pier",
		}, "access_type": {"offline"},
			"client_id": {"pier"}, "scope": {"repository:a:pull"}}
		var first, second apitest.TokenAnswer
		f.Must(nil, json.Unmarshal(f.Want(post(form), 200, "").Content, &first))
		if first.RefreshToken == "" {
			t.Fatal("a password login that asked for offline access got no refresh token")
		}

		form = url.Values{"grant_type": {"refresh_token"}, "refresh_token": {first.RefreshToken}, "service": {
			"pier",
		}, "scope": {"repository:a:push,pull"}}
		f.Must(nil, json.Unmarshal(f.Want(post(form), 200, "").Content, &second))
		f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/a/blobs/uploads/", nil, "Authorization: "+"Bearer "+second.Token), 202, "")
		f.Want(f.Do("GET", "/v2/", nil, "Authorization: "+"Bearer "+first.RefreshToken), 401, apierr.Unauthorized)

		for name, bad := range map[string]url.Values{
			"wrong password": {"grant_type": {"password"}, "username": {"root"}, "password": {"x"}},
			"unknown user":   {"grant_type": {"password"}, "username": {"who"}, "password": {"x"}},
			"access token":   {"grant_type": {"refresh_token"}, "refresh_token": {first.Token}},
		} {
			if got := post(bad); got.StatusCode != 401 {
				t.Errorf("token request (%s) = %d %s, want 401", name, got.StatusCode, got.Content)
			}
		}

		f.Want(post(url.Values{"grant_type": {"magic"}}), 400, apierr.Unsupported)
		f.Want(post(url.Values{"grant_type": {strings.Repeat("x", 32<<10)}}), 400, apierr.Unsupported)
		f.Want(f.Do("GET", "/token?scope=nonsense", nil), 200, "")
		f.Want(f.Do("GET", "/token", nil, "Authorization: "+"Bearer "+first.Token), 401, apierr.Unauthorized)
	})
}

// A token expires no later than the robot's secret that it was issued for. Otherwise a secret that is valid for a day
// could give access for a month.
func TestTokensDontOutliveTheirSecret(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		text, kept := auth.NewSecret()
		f.Propose(fsm.PutPrincipal{Principal: fsm.Principal{
			Name: "ci", Robot: true,
			Secrets: []fsm.RobotSecret{{ID: kept.ID, Hash: kept.Hash, Expires: time.Now().Add(time.Hour).UnixMilli()}},
		}})

		secret := url.Values{"grant_type": {"password"}, "username": {"ci"}, "password": {text}, "access_type": {"offline"},
			"client_id": {"pier"}}
		if first := f.IssuedToken(f.PostToken(f.Nodes[0], secret)); first.ExpiresIn != 270 || first.RefreshToken != "" {
			t.Errorf("the robot's token = %+v, want a lifetime of 270 seconds and no refresh token", first)
		}

		time.Sleep(58 * time.Minute)
		if second := f.IssuedToken(f.PostToken(f.Nodes[0], secret)); second.ExpiresIn > 90 || second.ExpiresIn < 80 {
			t.Errorf("token issued two minutes before the secret expires = %+v, want a lifetime of 80 to 90 seconds", second)
		}

		time.Sleep(3 * time.Minute)
		f.Want(f.PostToken(f.Nodes[0], secret), 401, apierr.Unauthorized)
	})
}

// A refresh token works as its user's password, so that docker login accepts the output of pier auth token print.
func TestRefreshTokenIsAcceptedAsAPassword(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 2, nil)
		f.User("root")
		f.User("alice", "push:a")

		login := url.Values{
			"grant_type": {"password"}, "username": {"alice"}, "password": {"alice's-password"}, "access_type": {"offline"},
			"client_id": {"pier"},
		}
		first := f.IssuedToken(f.PostToken(f.Nodes[0], login))

		own := apitest.BasicOf("alice", first.RefreshToken)
		f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/a/blobs/uploads/", nil, own), 202, "")
		docker := f.IssuedToken(f.DoOn(f.Nodes[1], "GET", "/token?offline_token=true&scope=repository:a:push,pull", nil, own))
		f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/a/blobs/uploads/", nil, "Authorization: Bearer "+docker.Token), 202, "")

		said := func(a apitest.Answer, what string) {
			t.Helper()
			if f.Want(a, 401, apierr.Unauthorized); !strings.Contains(string(a.Content), what) {
				t.Errorf("refusal = %s, want it to contain %q", a.Content, what)
			}
		}

		said(f.Do("GET", "/v2/", nil, apitest.BasicOf("root", first.RefreshToken)), "another user")
		f.Want(f.Do("GET", "/v2/", nil, apitest.BasicOf("alice", first.Token)), 401, apierr.Unauthorized)
		if docker.RefreshToken != "" {
			t.Error("Docker got a refresh token, want none so that it keeps the stored password")
		}

		// A form that sends a refresh token as the password gets the same refresh token back. A new one would stay valid
		// after the cluster secret that signed the original is replaced.
		login.Set("password", first.RefreshToken)
		if form := f.IssuedToken(f.DoOn(f.Nodes[0], "POST", "/token", []byte(login.Encode()),
			"Content-Type: application/x-www-form-urlencoded",
			apitest.BasicOf("alice", "unused"))); form.RefreshToken != first.RefreshToken {
			t.Error("a login with a refresh token as the password didn't return that token, want the same refresh token")
		}

		f.StopCopying()
		time.Sleep(29 * 24 * time.Hour)
		again := f.IssuedToken(f.PostToken(f.Nodes[1], login))
		time.Sleep(24*time.Hour + time.Second)
		for _, text := range []string{first.RefreshToken, again.RefreshToken} {
			said(f.Do("GET", "/v2/", nil, apitest.BasicOf("alice", text)), "has expired")
		}

		login.Set("password", "alice's-password")
		own = apitest.BasicOf("alice", f.IssuedToken(f.PostToken(f.Nodes[0], login)).RefreshToken)
		f.Want(f.Do("GET", "/v2/", nil, own), 200, "")

		disabled := true
		f.Want(f.Admin("/access/change", client.PrincipalChange{Name: "alice", Disabled: &disabled}), 200, "")
		f.Want(f.DoOn(f.Nodes[1], "GET", "/v2/", nil, own), 401, apierr.Unauthorized)
	})
}

package api

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"pier/api"
	"pier/api/apierr"
	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

const (
	alpine     = "/v2/library/alpine/manifests/1?ns=docker.io"
	private    = "/v2/acme/private/manifests/1?ns=docker.io"
	pullAlpine = "/token?ns=docker.io&scope=repository:library/alpine:pull"
)

// withMirror returns a mirror of Docker Hub. Everyone may pull library/alpine, and alice may pull acme/private too.
func withMirror(t *testing.T, change func(*api.Config)) *apitest.Fixture {
	f := apitest.WithAccess(t, 1, change)
	f.PushImage(f.Nodes[0], "docker.io/library/alpine", "1", "")
	f.PushImage(f.Nodes[0], "docker.io/acme/private", "1", "")
	f.User("root", "admin:**")
	f.User("alice", "pull:docker.io/**")
	f.Grant("anonymous", "pull:docker.io/library/**")
	f.AddUpstream("docker.io", client.UpstreamSettings{"offline": "true"})
	return f
}

// tokenHeader returns the Authorization header for the token in a response of the token service.
func tokenHeader(f *apitest.Fixture, a apitest.Answer) string {
	f.Helper()
	return "Authorization: Bearer " + f.IssuedToken(a).Token
}

func TestMirrorNeedsPullOnTheResolvedName(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withMirror(t, nil)
		f.User("bob", "pull:acme/**")

		f.Want(f.Do("GET", private, nil, f.As("bob")), 403, apierr.Denied)
		f.Want(f.Do("GET", private, nil, f.As("alice")), 200, "")

		realm := `realm="` + f.Nodes[0].URL + `/token?ns=docker.io"`
		for path, want := range map[string]string{
			"/docker.io/v2/": realm, private: realm + `,service="pier",scope="repository:docker.io/acme/private:pull"`,
			"/v2/": `/token",`, "/v2/?ns=quay.io": `/token",`,
		} {
			got := f.Want(f.Do("GET", path, nil), 401, apierr.Unauthorized).Header.Get("WWW-Authenticate")
			if !strings.Contains(got, want) {
				t.Errorf("%s: the challenge is %s, want %s", path, got, want)
			}
		}

		// Docker requests a token for the upstream's repository name. containerd also requests the name in the challenge.
		for _, scope := range []string{"acme/private", "docker.io/acme/private"} {
			ask := "/token?ns=docker.io&scope=repository:" + scope + ":pull"
			f.Want(f.Do("GET", private, nil, tokenHeader(f, f.Do("GET", ask, nil, f.As("alice")))), 200, "")
			f.Want(f.Do("GET", private, nil, tokenHeader(f, f.Do("GET", ask, nil, f.As("bob")))), 403, apierr.Denied)
		}

		short := tokenHeader(f, f.Do("GET", "/token?scope=repository:docker.io/alpine:pull", nil))
		f.Want(f.Do("GET", "/v2/docker.io/alpine/manifests/1", nil, short), 200, "")
	})
}

func TestMirrorIgnoresTheLoginForTheMirroredRegistry(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withMirror(t, apitest.Audits(t, false))
		// Send more logins than the limit on failed logins per address allows.
		for i := range 50 {
			hub := apitest.BasicOf(fmt.Sprint("hub-user-", i), "dckr_pat_secret")
			f.Want(f.Do("GET", alpine, nil, hub), 200, "")
			f.Want(f.Do("GET", alpine, nil, tokenHeader(f, f.Do("GET", pullAlpine, nil, hub))), 200, "")
		}
		f.Want(f.Do("GET", alpine, nil, "Authorization: Bearer a-token-of-Docker-Hub"), 200, "")
		for _, form := range []url.Values{
			{"grant_type": {"password"}, "username": {"hub-user"}, "password": {"dckr_pat_secret"}},
			{"grant_type": {"refresh_token"}, "refresh_token": {"an identity token"}},
		} {
			form.Set("scope", "repository:library/alpine:pull")
			token := tokenHeader(f, f.Do("POST", "/token?ns=docker.io", []byte(form.Encode())))
			f.Want(f.Do("GET", alpine, nil, token), 200, "")
		}
		f.Want(f.Do("GET", private, nil, f.As("alice")), 200, "") // the address isn't rate-limited
		if slices.ContainsFunc(f.Nodes[0].AuditLines(), func(l client.AuditLine) bool { return l.Status == 401 }) {
			t.Error("the audit log recorded a failed login, want Docker Hub credentials to be ignored")
		}

		// The wrong password is still reported where anonymous access isn't enough, and for requests that don't use the
		// mirror.
		hub := apitest.BasicOf("hub-user", "dckr_pat_secret")
		for _, path := range []string{
			private, "/token?ns=docker.io&scope=repository:acme/private:pull", "/token?ns=docker.io",
			"/v2/docker.io/library/alpine/manifests/1", "/token?ns=quay.io&scope=repository:docker.io/library/alpine:pull",
		} {
			if got := f.Do("GET", path, nil, hub); !strings.Contains(string(got.Content), "wrong password") {
				t.Errorf("GET %s with Docker Hub credentials = %d %s, want a \"wrong password\" error",
					path, got.StatusCode, got.Content)
			}
		}
	})
}

func TestMirrorCountsWrongPasswordsOfAccounts(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		for _, path := range []string{alpine, pullAlpine} {
			f := withMirror(t, apitest.Audits(t, false))
			for i := range 6 {
				f.Want(f.Do("GET", path, nil, apitest.BasicOf("alice", fmt.Sprint("guess ", i))), 200, "")
			}
			f.Want(f.Do("GET", private, nil, f.As("alice")), 429, apierr.TooManyRequests)
			f.Want(f.Do("GET", path, nil, f.As("alice")), 200, "")
			failed := func(l client.AuditLine) bool { return l.Status == 401 && l.Claimed == "alice" }
			if !slices.ContainsFunc(f.Nodes[0].AuditLines(), failed) {
				t.Errorf("%s: the audit log has no entry for alice's wrong password, want one with status 401", path)
			}
		}
	})
}

// A mirror without TLS sends no login challenge, because Docker would then send its Docker Hub password in plaintext.
func TestMirrorWithoutTLSAsksForNoLogin(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := withMirror(t, func(c *api.Config) { c.Access.RequireHTTPS = true })
		const remote = "X-Forwarded-For: 192.0.2.1"
		f.Want(f.Do("GET", "/docker.io/v2/", nil, remote), 200, "")
		f.Want(f.Do("GET", alpine, nil, remote), 200, "")
		f.WantHeader(f.Want(f.Do("GET", private, nil, remote, f.As("alice")), 426, apierr.Denied), "WWW-Authenticate: ")
	})
}

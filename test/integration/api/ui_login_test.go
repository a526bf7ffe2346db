package api

import (
	"net/http"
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

// Pier doesn't learn that an identity provider has removed a user, so using a session must not prolong it.
func TestSessionEndsTwelveHoursAfterItsLogin(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		f.User("root", "admin:**")
		root := logIn(f, n, "root")

		f.StopCopying()
		time.Sleep(12*time.Hour - time.Minute)
		if cookies := f.See(n, "/", 200, root).Cookies(); len(cookies) > 0 {
			t.Errorf("a page sets the cookies %v, want the session unchanged", cookies)
		}

		time.Sleep(time.Minute + time.Second)
		f.See(n, "/", 401, root, `action="/-/login"`)
	})
}

func TestSessionCookieAuthenticatesOnlyPagesOnEveryNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 2, func(c *api.Config) { c.Access.Proxies = apitest.Prefixes("127.0.0.1/32") })
		first, second := f.Nodes[0], f.Nodes[1]
		f.PushImage(first, "team/app", "1", "")
		f.PushImage(first, "secret/app", "1", "")
		f.User("root", "admin:**")
		f.User("alice", "pull:team/**")

		f.See(first, "/", 401, "", `action="/-/login"`, "!Browse public repositories")
		f.See(first, "/?q=1", 401, "", `action="/-/login"`)
		f.Seen(submit(f, first, "/-/login", "", "name=alice", "password=wrong"), 401, "Wrong name or password.")
		alice, root := logIn(f, first, "alice"), logIn(f, first, "root")

		// Every node accepts the session cookie for web pages, but not for API requests.
		f.See(second, "/", 200, alice, "/team/app", "!secret", "!/-/cluster")
		f.See(second, "/?q=1", 200, alice, "/team/app:1", "!secret")
		f.See(second, "/", 200, root, "/secret/app", "/-/cluster")
		f.See(second, "/-/cluster", 403, alice)
		f.Want(f.DoOn(second, "GET", "/v2/team/app/manifests/1", nil, "Cookie: "+alice), 401, apierr.Unauthorized)
		f.Want(f.DoOn(second, "GET", "/api/v1/access", nil, "Cookie: "+root), 401, apierr.Unauthorized)
		_, token, _ := strings.Cut(alice, "=")
		f.Want(f.DoOn(second, "GET", "/v2/team/app/manifests/1", nil, "Authorization: Bearer "+token), 401,
			apierr.Unauthorized)
		bearer := f.Token(first, "alice", "repository:team/app:pull")
		f.Seen(f.Do("GET", "/team/app", nil, "Authorization: Bearer "+bearer), 401, `action="/-/login"`)
		f.See(first, "/team/app", 401, "pier="+bearer)

		// After logging in, a visitor is redirected to the original page, but never to another site.
		f.See(first, "/-/login?to=%2Fteam%2Fapp%3Ffilter%3D1", 200, "", `value="/team/app?filter=1"`)
		f.See(first, "/-/login?to=%2F%2Fother.example", 200, "", `name="to" value="/"`)

		f.See(second, "/Team", 404, root, "Log out", "/-/cluster", "Image not found")

		// A hidden repository looks like one that doesn't exist.
		hidden := f.See(first, "/secret/app", 403, alice)
		missing := f.See(first, "/secret/nop", 403, alice)
		same := strings.NewReplacer("secret/nop", "secret/app", missing.Header.Get("X-Request-Id"),
			hidden.Header.Get("X-Request-Id"))
		if same.Replace(string(missing.Content)) != string(hidden.Content) {
			t.Errorf("the pages of a hidden and a missing repository differ, want them identical:\n%s\n%s",
				hidden.Content, missing.Content)
		}

		// After a user is disabled, their next page request is refused and their session ends.
		now, err := first.State.Access()
		f.Must(now, err)
		for _, p := range now.Principals {
			if p.Name == "alice" {
				p.Disabled = true
				f.Must(first.Log.Propose(f.Context(), fsm.PutPrincipal{Principal: p, Expected: p.Generation}))
			}
		}
		if a := f.See(second, "/team/app", 401, alice); len(a.Cookies()) != 1 || a.Cookies()[0].MaxAge >= 0 {
			t.Errorf("cookies sent to a disabled user = %v, want one that deletes the session", a.Cookies())
		}

		// Over HTTPS, which a proxy terminates here, the session uses a separate, secure cookie.
		a := f.Do("POST", "/-/login", "name=root&password=root's-password&to=//other.example/", "X-Forwarded-Proto: https",
			"Content-Type: application/x-www-form-urlencoded")
		if c := a.Cookies(); len(c) != 1 || c[0].Name != "__Host-pier" || !c[0].Secure || !c[0].HttpOnly ||
			c[0].SameSite != http.SameSiteLaxMode {
			t.Errorf("over HTTPS, the cookies are %v, want one __Host-pier cookie with Secure, HttpOnly and SameSite=Lax", c)
		}
		f.WantHeader(a, "Location: /")
		f.Seen(f.Do("POST", "/-/login", "name=root&password=root's-password", "Sec-Fetch-Site: cross-site",
			"Content-Type: application/x-www-form-urlencoded"), 403)
	})
}

// TestLoginIsRefusedUntilTheNodeServesClients checks that a node refuses logins until it serves clients.
func TestLoginIsRefusedUntilTheNodeServesClients(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.Nodes[0].Config.Ready = func(bool) error { return api.ErrStarting }
		f.Nodes[0].Renew()
		for _, path := range []string{"/", "/-/login", "/-/login/provider", "/-/login/callback"} {
			f.See(f.Nodes[0], path, 503, "", "has not joined")
		}
		f.Seen(submit(f, f.Nodes[0], "/-/login", "", "name=root", "password=wrong"), 503, "has not joined")
		f.Want(f.Do("GET", "/-/assets/pier.css", nil), 200, "")
	})
}

func TestPageLoginsAreLimited(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.User("root", "admin:**")
		for range 100 {
			a := submit(f, f.Nodes[0], "/-/login", "", "name=root", "password=wrong")
			if a.StatusCode == http.StatusTooManyRequests {
				f.Seen(a, 429, `action="/-/login"`)
				return
			}
		}
		t.Error("100 logins with a wrong password never got status 429, want them to be rate limited")
	})
}

// TestProviderLoginCanFinishOnAnotherNode starts a login at one node and finishes it at another.
func TestProviderLoginCanFinishOnAnotherNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, _ := apitest.WithOIDCUsers(t, 2, func(c *api.Config) {
			c.UI = true
			apitest.Audits(t, false)(c)
		})
		first, second := f.Nodes[0], f.Nodes[1]
		start := "/-/login/provider?provider=corp&to=/-/trash"
		f.See(first, "/-/login?to=/-/trash", 200, "", "Log in with corp",
			`href="/-/login/provider?provider=corp&amp;to=%2f-%2ftrash"`)

		// away starts a login at the provider, and returns the callback path and the browser's login cookie.
		away := func() (back, cookie string) {
			t.Helper()
			a := f.Do("GET", start, nil)
			if a.StatusCode != http.StatusSeeOther || len(a.Cookies()) != 1 || !a.Cookies()[0].HttpOnly {
				t.Fatalf("starting the login returned status %d and headers %v, want 303 and one HttpOnly cookie",
					a.StatusCode, a.Header)
			}
			resp, err := f.Client.Get(a.Header.Get("Location"))
			f.Must(resp, err)
			_ = resp.Body.Close()
			back, found := strings.CutPrefix(resp.Header.Get("Location"), first.URL)
			if !found {
				t.Fatalf("the issuer sends the browser to %q, want a URL of the first node", resp.Header.Get("Location"))
			}
			return back, a.Cookies()[0].Name + "=" + a.Cookies()[0].Value
		}
		back, cookie := away()
		a := f.DoOn(second, "GET", back, nil, "Cookie: "+cookie)
		f.WantHeader(a, "Location: /-/trash")
		session := ""
		for _, c := range a.Cookies() {
			if c.Name == "pier" {
				session = c.Name + "=" + c.Value
			} else if c.MaxAge >= 0 {
				t.Errorf("the temporary cookie %s wasn't deleted after the login", c.Name)
			}
		}
		f.See(first, "/-/trash", 200, session, "jane.doe")
		f.See(first, "/-/access", 403, session)

		root := logIn(f, second, "root")
		time.Sleep(time.Second) // The audit log is written in the background.
		var logins []string
		for _, line := range second.AuditLines() {
			logins = append(logins, line.Principal+" "+line.Action)
		}
		if got := strings.Join(logins, ", "); got != "jane.doe GET login, root POST login" {
			t.Errorf("the audit log has %q, want the logins of jane.doe and root", got)
		}
		f.See(second, "/-/activity", 200, root, "logged in")

		f.Seen(f.DoOn(second, "GET", back, nil, "Cookie: "+cookie), 401, `action="/-/login"`) // A code works only once.
		f.Seen(f.DoOn(second, "GET", back, nil), 400, "This login attempt has expired")
		other, _ := away()
		f.Seen(f.DoOn(second, "GET", other, nil, "Cookie: "+cookie), 400, "This login attempt has expired")
		refused, cookie := away()
		refused = refused[:strings.Index(refused,
			"?")] + "?error=access_denied&state=" + url.QueryEscape(queryOf(t, refused).Get("state"))
		f.Seen(f.DoOn(second, "GET", refused, nil, "Cookie: "+cookie), 401, "Corp refused the login")
		f.Seen(f.Do("GET", "/-/login/provider?provider=none", nil), 404, "No OpenID provider")

		// Only a recent login can create a personal token.
		secretOf(f, submit(f, first, "/-/account/token", session, "name=early", "ttl=7d"))
		time.Sleep(6 * time.Minute)
		f.See(first, "/-/account", 200, session, "Log in again", "!Your password")
		f.Seen(submit(f, first, "/-/account/token", session, "name=late", "ttl=7d"), 403, "needs a recent login")

		f.Want(f.Admin("/access/provider/remove", client.NameRequest{Name: "corp"}), 200, "")
		f.See(first, "/-/trash", 401, session, "!Log in with")
	})
}

// queryOf returns the query parameters of a URL.
func queryOf(t *testing.T, address string) url.Values {
	t.Helper()
	u, err := url.Parse(address)
	if err != nil {
		t.Fatal(err)
	}
	return u.Query()
}

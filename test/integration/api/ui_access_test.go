package api

import (
	"errors"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"pier/api/apierr"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// rootPassword is the form field with which root confirms the creation of a credential.
const rootPassword = "current=root's-password"

// secretOf returns the secret that a page shows.
func secretOf(f *apitest.Fixture, a apitest.Answer) string {
	f.Helper()
	found := regexp.MustCompile(`class="command secret"><code>([^<]+)<`).FindSubmatch(a.Content)
	if found == nil || a.Header.Get("Cache-Control") != "no-store" {
		f.Fatalf("the response has status %d and headers %v, want a no-store page that shows a secret: %s",
			a.StatusCode, a.Header, a.Content)
	}
	return string(found[1])
}

func TestAccessPageManagesAccountsAndGrants(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 2, apitest.Audits(t, false))
		n, other := f.Nodes[0], f.Nodes[1]
		f.See(n, "/-/access", 200, "", "pier user add admin", "!Add user<")
		f.Seen(submit(f, n, "/-/access/user", "", "name=eve"), 403)

		f.User("root", "admin:**")
		f.User("alice", "push:team/**", "admin:team/**")
		f.See(n, "/-/access", 401, "")
		root, alice := logIn(f, n, "root"), logIn(f, n, "alice")
		f.See(n, "/-/access", 403, alice, "!root", "!href=\"/-/access")
		f.See(n, "/-/access/root", 403, alice)
		f.See(n, "/-/access", 200, root, `href="/-/access/alice"`, "<code>team/**</code>", "you")

		// A new user gets a password, and can use it at once at each node.
		password := secretOf(f, submit(f, n, "/-/access/user", root, rootPassword, "name=bob", "groups=dev, ops"))
		if a := submit(f, other, "/-/login", "", "name=bob", "password="+password); a.StatusCode != http.StatusSeeOther {
			t.Errorf("logging in as the new user returned status %d, want 303", a.StatusCode)
		}
		f.See(n, "/-/access/bob", 200, root, "No grants.", `href="/-/access/group:dev"`)
		f.See(n, "/-/access/group:ops", 200, root, `href="/-/access/bob"`)
		f.Seen(submit(f, n, "/-/access/user", root, rootPassword, "name=bob"), 409)
		f.See(n, "/-/access/nobody", 404, root, "No such user", "!Image not found")

		// Grants take effect immediately, and the page explains which grant allows an action.
		question := "/-/access?right=push&repository=team/app&who="
		f.See(n, question+"bob", 200, root, "no grant allows it")
		grant := []string{"subject=group:dev", "right=push", "pattern=team/*", "to=/-/access/group:dev"}
		f.WantHeader(submit(f, n, "/-/access/grant", root, grant...), "Location: /-/access/group:dev")
		f.See(other, question+"bob", 200, root, "Yes,", `href="/-/access/group:dev"`, "<code>team/*</code>")
		f.WantHeader(submit(f, n, "/-/access/revoke", root, grant...), "Location: /-/access/group:dev")
		f.See(other, question+"bob", 200, root, "No:")
		f.See(other, question+`"><script>alert(1)</script>`, 200, root, "there is no such user or robot", "!<script>alert")
		f.See(other, "/-/access?who=bob&repository=%3Cb%3E&form=check&form-page=/-/access", 400, root,
			"Repository: ", "invalid repository name", `value="bob"`, "!<b><")
		f.Seen(submit(f, n, "/-/access/grant", root, "subject=bob", "right=push", "pattern=<script>"), 400, "!<script>")

		f.WantHeader(submit(f, n, "/-/access/change", root, "name=bob", "disabled=yes", "to=/-/access/bob"),
			"Location: /-/access/bob")
		f.See(n, question+"bob", 200, root, "is disabled")
		submit(f, n, "/-/access/change", root, "name=bob", "disabled=no", "groups=")
		f.See(n, "/-/access/bob", 200, root, "No grants.", "!group:dev", "Disable")
		next := secretOf(f, submit(f, n, "/-/access/secret", root, rootPassword, "name=bob", "kind=user"))
		if next == password {
			t.Error("resetting bob's password returned the old password, want a new one")
		}
		f.Seen(submit(f, other, "/-/login", "", "name=bob", "password="+password), 401)

		secret := secretOf(f, submit(f, n, "/-/access/robot", root, rootPassword,
			"name=ci", "ttl=30d", "right=push", "pattern=team/app"))
		f.Want(f.Do("GET", "/v2/", nil, apitest.BasicOf("ci", secret)), 200, "")
		secretOf(f, submit(f, n, "/-/access/secret", root, rootPassword, "name=ci", "kind=robot"))
		f.Want(f.Do("GET", "/v2/", nil, apitest.BasicOf("ci", secret)), 401, apierr.Unauthorized)
		f.See(n, "/-/access?kind=robot", 200, root, "<code>team/app</code>", "secret, <span>until", "!alice")
		f.WantHeader(submit(f, n, "/-/access/remove", root, "name=ci", "kind=robot", "to=/-/access"), "Location: /-/access")
		f.See(n, "/-/access?kind=robot", 200, root, "No robots yet")
		f.See(n, "/-/access?kind=provider", 200, root, "pier access provider add")

		// The audit log records a change made on a page as the equivalent admin API call.
		apitest.Eventually(t, func() error {
			for _, l := range n.AuditLines() {
				if l.Action == "POST /api/v1/access/grant" && l.Principal == "root" && l.Target == "group:dev push team/*" &&
					l.Status < 400 {
					return nil
				}
			}
			return errors.New("the grant is not in the audit log")
		})

		n.Log.SetAlone(true)
		n.Log.ServeStale()
		f.See(n, "/-/access", 200, root, "can&#39;t reach a quorum", "!Add user")
		f.See(n, "/-/access/bob", 200, root, "!New password", "!Disable")
		f.Seen(submit(f, n, "/-/access/grant", root, grant...), 503)
	})
}

// Only administrators may submit the forms of the Access page, and cross-site requests are refused.
func TestAccessPageRefusesUnauthorizedChanges(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		f.User("root", "admin:**")
		f.User("alice", "push:team/**", "admin:team/**")
		root, alice := logIn(f, n, "root"), logIn(f, n, "alice")
		for _, path := range []string{"user", "robot", "secret", "change", "remove", "grant", "revoke"} {
			fields := []string{"name=root", "disabled=yes", "subject=alice", "right=admin", "pattern=**"}
			f.Seen(submit(f, n, "/-/access/"+path, "", fields...), 401)
			f.Seen(submit(f, n, "/-/access/"+path, alice, fields...), 403)
			f.Seen(f.Do("POST", "/-/access/"+path, strings.Join(fields, "&"), "Cookie: "+root, "Sec-Fetch-Site: cross-site",
				"Content-Type: application/x-www-form-urlencoded"), 403, "Another site")
		}
		f.See(n, "/-/access", 200, root)
	})
}

func TestCookieAloneCreatesNoCredential(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		n := f.Nodes[0]
		f.User("root", "admin:**")
		root := logIn(f, n, "root")
		f.See(n, "/-/account", 200, root, `type="password" name="current"`)

		for _, form := range []struct {
			path, fields string
			status       int
		}{
			{"/-/account/token", "name=laptop ttl=365d", 200},
			{"/-/access/user", "name=bob", 200},
			{"/-/access/robot", "name=ci ttl=30d", 200},
			{"/-/access/secret", "name=bob kind=user", 200},
			{"/-/access/secret", "name=ci kind=robot", 200},
			{"/-/access/change", "name=ci ttl=never", 303},
		} {
			fields := strings.Fields(form.fields)
			f.Seen(submit(f, n, form.path, root, fields...), 403, "needs your password")
			f.Want(submit(f, n, form.path, root, append(fields, rootPassword)...), form.status, "")
		}

		f.Seen(submit(f, n, "/-/access/change", root, "name=bob", "unbind=yes"), 403, "needs your password")
		f.Seen(submit(f, n, "/-/account/token", root, "name=x", "current=a guess"), 403, "password is wrong")
	})
}

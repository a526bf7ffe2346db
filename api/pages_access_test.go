package api

import (
	"errors"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"pier/api/apierr"
)

// secretOf returns the secret that a page shows.
func (f *fixture) secretOf(a answer) string {
	f.Helper()
	found := regexp.MustCompile(`class="command secret"><code>([^<]+)<`).FindSubmatch(a.body)
	if found == nil || a.Header.Get("Cache-Control") != "no-store" {
		f.Fatalf("%d %v shows no secret: %s", a.StatusCode, a.Header, a.body)
	}
	return string(found[1])
}

func TestPageOfAccess(t *testing.T) {
	t.Parallel()
	f := withPages(t, 2, audits(t, false))
	n, other := f.nodes[0], f.nodes[1]
	f.see(n, "/-/access", 200, "", "pier user add root", "!Add user<")
	f.seen(f.submit(n, "/-/access/user", "", "name=eve"), 403)

	f.user("root", "admin:**")
	f.user("alice", "push:team/**", "admin:team/**")
	f.see(n, "/-/access", 401, "")
	root, alice := f.logIn(n, "root"), f.logIn(n, "alice")
	f.see(n, "/-/access", 403, alice, "!root", "!href=\"/-/access")
	f.see(n, "/-/access/root", 403, alice)
	f.see(n, "/-/access", 200, root, `href="/-/access/alice"`, "<code>team/**</code>", "you")

	// A new user gets a password, and can use it at once at each node.
	password := f.secretOf(f.submit(n, "/-/access/user", root, "name=bob", "groups=dev, ops"))
	if a := f.submit(other, "/-/login", "", "name=bob", "password="+password); a.StatusCode != http.StatusSeeOther {
		t.Errorf("the new user can't log in: %d", a.StatusCode)
	}
	f.see(n, "/-/access/bob", 200, root, "No grants of its own", `href="/-/access/group:dev"`)
	f.see(n, "/-/access/group:ops", 200, root, `href="/-/access/bob"`)
	f.seen(f.submit(n, "/-/access/user", root, "name=bob"), 409)
	f.see(n, "/-/access/nobody", 404, root, "No such user", "!such image")

	// Grants count at once. The page explains them.
	question := "/-/access?right=push&repository=team/app&who="
	f.see(n, question+"bob", 200, root, "no grant allows it")
	grant := []string{"subject=group:dev", "right=push", "pattern=team/*", "to=/-/access/group:dev"}
	f.wantHeader(f.submit(n, "/-/access/grant", root, grant...), "Location: /-/access/group:dev")
	f.see(other, question+"bob", 200, root, "Yes,", `href="/-/access/group:dev"`, "<code>team/*</code>")
	f.wantHeader(f.submit(n, "/-/access/revoke", root, grant...), "Location: /-/access/group:dev")
	f.see(other, question+"bob", 200, root, "No:")
	f.see(other, question+`"><script>alert(1)</script>`, 200, root, "there is no such user or robot", "!<script>alert")
	f.see(other, "/-/access?who=bob&repository=%3Cb%3E", 200, root, "No:", "!<b><")
	f.seen(f.submit(n, "/-/access/grant", root, "subject=bob", "right=push", "pattern=<script>"), 400, "!<script>")

	f.wantHeader(f.submit(n, "/-/access/change", root, "name=bob", "disabled=yes", "to=/-/access/bob"),
		"Location: /-/access/bob")
	f.see(n, question+"bob", 200, root, "is disabled")
	f.submit(n, "/-/access/change", root, "name=bob", "disabled=no", "groups=")
	f.see(n, "/-/access/bob", 200, root, "No grants.", "!group:dev", "Disable")
	if next := f.secretOf(f.submit(n, "/-/access/secret", root, "name=bob", "kind=user")); next == password {
		t.Error("the new password is the old one")
	}
	f.seen(f.submit(other, "/-/login", "", "name=bob", "password="+password), 401)

	secret := f.secretOf(f.submit(n, "/-/access/robot", root, "name=ci", "ttl=30d", "right=push", "pattern=team/app"))
	f.want(f.do("GET", "/v2/", nil, basicOf("ci", secret)), 200, "")
	f.secretOf(f.submit(n, "/-/access/secret", root, "name=ci", "kind=robot"))
	f.want(f.do("GET", "/v2/", nil, basicOf("ci", secret)), 401, apierr.Unauthorized)
	f.see(n, "/-/access?kind=robot", 200, root, "<code>team/app</code>", "secret until", "!alice")
	f.wantHeader(f.submit(n, "/-/access/remove", root, "name=ci", "kind=robot", "to=/-/access"), "Location: /-/access")
	f.see(n, "/-/access?kind=robot", 200, root, "None yet.")
	f.see(n, "/-/access?kind=provider", 200, root, "pier provider add")

	// The audit log has changes as those of the admin API, without secrets.
	eventually(t, func() error {
		for _, l := range auditLines(t, n) {
			if l.Action == "POST /api/v1/access/grant" && l.Principal == "root" && l.Target == "group:dev push team/*" &&
				l.Status < 400 {
				return nil
			}
		}
		return errors.New("the grant is not in the audit log")
	})

	n.log.set(func(l *nodeLog) { l.alone = true })
	f.see(n, "/-/access", 200, root, "can&#39;t reach a majority", "!Add user")
	f.see(n, "/-/access/bob", 200, root, "!New password", "!Disable")
	f.seen(f.submit(n, "/-/access/grant", root, grant...), 503)
}

// Only administrators change anything, and only from these pages.
func TestPageOfAccessRefusesChanges(t *testing.T) {
	t.Parallel()
	f := withPages(t, 1, nil)
	n := f.nodes[0]
	f.user("root", "admin:**")
	f.user("alice", "push:team/**", "admin:team/**")
	root, alice := f.logIn(n, "root"), f.logIn(n, "alice")
	for _, path := range []string{"user", "robot", "secret", "change", "remove", "grant", "revoke"} {
		fields := []string{"name=root", "disabled=yes", "subject=alice", "right=admin", "pattern=**"}
		f.seen(f.submit(n, "/-/access/"+path, "", fields...), 401)
		f.seen(f.submit(n, "/-/access/"+path, alice, fields...), 403)
		f.seen(f.do("POST", "/-/access/"+path, strings.Join(fields, "&"), "Cookie: "+root, "Sec-Fetch-Site: cross-site",
			"Content-Type: application/x-www-form-urlencoded"), 403, "Another site")
	}
	f.see(n, "/-/access", 200, root)
}

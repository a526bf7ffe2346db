//go:build e2e

package browser

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"pier/api/client"
	"pier/test/kit/ociclient"
)

// A session from one node works at the others. It survives failed logins by registry clients, and ends when the user is
// disabled.
func TestSessionWorksOnEveryNode(t *testing.T) {
	t.Parallel()

	c := startCluster(t)
	b := openBrowser(t)
	if status := b.visit(c.Nodes[0].URL()); status != http.StatusUnauthorized {
		t.Errorf("status of the home page without a login = %d, want 401", status)
	}

	b.logIn(c.Nodes[0], "alice")
	for _, x := range c.Nodes[1:] {
		if status := b.visit(x.URL()); status != http.StatusOK {
			t.Errorf("%s: status of the home page with another node's session = %d, want 200", x.Name, status)
		}

		_, _, err := x.As(ociclient.Basic("alice", "wrong")).Want(http.StatusUnauthorized, "GET", "/v2/", nil)
		c.Must(err)
		if status := evaluate[int](b, "fetch('/v2/').then(answer => answer.status)"); status != http.StatusUnauthorized {
			t.Errorf("%s: status of /v2/ with a browser session = %d, want 401", x.Name, status)
		}

		if status := b.follow("Repositories"); status != http.StatusOK {
			t.Errorf("%s: status of a page after a failed login to /v2/ = %d, want 200", x.Name, status)
		}
	}

	c.Must(client.ChangePrincipal.Run(t.Context(), c.Nodes[0].Control(),
		client.PrincipalChange{Name: "alice", Disabled: new(true)}))
	if status := b.follow("Repositories"); status != http.StatusUnauthorized {
		t.Errorf("status of a page for a disabled user = %d, want 401", status)
	}
	b.waitForText("Password")
}

// While an administrator is logged in, other web sites submit a form that would delete a tag. The node must refuse the
// form with status 403, and keep the tag.
func TestCrossSiteFormsAreRefused(t *testing.T) {
	t.Parallel()

	c := startCluster(t)
	x, root := c.Nodes[0], asUser(c, "root")
	tag := host(x) + "/team/app:1"
	digest := root.pushRandom(tag)

	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		_, _ = io.WriteString(w,
			fmt.Sprintf(`<form method="post" action="%s/-/tag/delete"><input type="hidden" name="repository" value="team/app">
			<input type="hidden" name="tag" value="1">
		<input type="hidden" name="digest" value="%s"><button>Win</button></form>`, x.URL(), digest))
	}))
	defer site.Close()

	b := openBrowser(t)
	b.logIn(x, "root")

	// Submit the form from two origins. Although the session cookie has SameSite=Lax, browsers send it from the first
	// origin, which differs from the node's only in its port and so counts as the same site.
	for _, address := range []string{site.URL, strings.Replace(site.URL, "127.0.0.1", "localhost", 1)} {
		b.visit(address)
		if status := b.follow("Win"); status != http.StatusForbidden {
			t.Errorf("status of a form submitted from %s = %d, want 403", address, status)
		}
		if got := root.digest(tag); got != digest {
			t.Fatalf("a form submitted from %s changed the tag to %s, want the tag unchanged", address, got)
		}
	}
}

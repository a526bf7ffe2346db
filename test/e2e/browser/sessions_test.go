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

// TestSessions logs in at one node and continues at the others. Failed logins of clients don't end the session;
// disabling the user does.
func TestSessions(t *testing.T) {
	t.Parallel()

	c := start(t)
	b := open(t)
	if status := b.visit(c.Nodes[0].URL()); status != http.StatusUnauthorized {
		t.Errorf("without a login, the first page has status %d", status)
	}

	b.logIn(c.Nodes[0], "alice")
	for _, x := range c.Nodes[1:] {
		if status := b.visit(x.URL()); status != http.StatusOK {
			t.Errorf("%s doesn't accept the session: %d", x.Name, status)
		}

		_, _, err := x.As(ociclient.Basic("alice", "wrong")).Want(http.StatusUnauthorized, "GET", "/v2/", nil)
		c.Must(err)
		if status := evaluate[int](b, "fetch('/v2/').then(answer => answer.status)"); status != http.StatusUnauthorized {
			t.Errorf("%s accepts the session for /v2/: %d", x.Name, status)
		}

		if status := b.follow("Repositories"); status != http.StatusOK {
			t.Errorf("%s ended the session after a failed login to /v2/: %d", x.Name, status)
		}
	}

	c.Must(client.ChangePrincipal.Run(t.Context(), c.Nodes[0].Control(),
		client.PrincipalChange{Name: "alice", Disabled: new(true)}))
	if status := b.follow("Repositories"); status != http.StatusUnauthorized {
		t.Errorf("a disabled user gets a page with status %d", status)
	}
	b.see("Password")
}

// TestOtherSites submits a form to delete a tag from other sites, while an administrator is logged in.
func TestOtherSites(t *testing.T) {
	t.Parallel()

	c := start(t)
	x, root := c.Nodes[0], as(c, "root")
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

	b := open(t)
	b.logIn(x, "root")

	// The cookie has SameSite=Lax. Browsers send it from the first address, because ports don't make a site.
	for _, address := range []string{site.URL, strings.Replace(site.URL, "127.0.0.1", "localhost", 1)} {
		b.visit(address)
		if status := b.follow("Win"); status != http.StatusForbidden {
			t.Errorf("a form of %s gets status %d", address, status)
		}
		if got := root.digest(tag); got != digest {
			t.Fatalf("a form of %s changed the tag to %s", address, got)
		}
	}
}

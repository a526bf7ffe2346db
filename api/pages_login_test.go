package api

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"pier/api/client"
)

// TestPageLoginAtProvider starts a login at one node and finishes it at another.
func TestPageLoginAtProvider(t *testing.T) {
	t.Parallel()
	f, _ := withOIDCUsers(t, 2, func(c *Config) { c.UI = true })
	first, second := f.nodes[0], f.nodes[1]
	start := "/-/login/provider?provider=corp&to=/-/trash"
	f.see(first, "/-/login?to=/-/trash", 200, "", "Log in with corp",
		`href="/-/login/provider?provider=corp&amp;to=%2f-%2ftrash"`)

	// away returns where the issuer sends the browser, and the cookie that it has then.
	away := func() (back, cookie string) {
		t.Helper()
		a := f.do("GET", start, nil)
		if a.StatusCode != http.StatusSeeOther || len(a.Cookies()) != 1 || !a.Cookies()[0].HttpOnly {
			t.Fatalf("the login starts with %d %v", a.StatusCode, a.Header)
		}
		resp, err := f.client.Get(a.Header.Get("Location"))
		f.must(resp, err)
		_ = resp.Body.Close()
		back, found := strings.CutPrefix(resp.Header.Get("Location"), first.url)
		if !found {
			t.Fatalf("the issuer sends the browser to %q", resp.Header.Get("Location"))
		}
		return back, a.Cookies()[0].Name + "=" + a.Cookies()[0].Value
	}
	back, cookie := away()
	a := f.doOn(second, "GET", back, nil, "Cookie: "+cookie)
	f.wantHeader(a, "Location: /-/trash")
	session := ""
	for _, c := range a.Cookies() {
		if c.Name == "pier" {
			session = c.Name + "=" + c.Value
		} else if c.MaxAge >= 0 {
			t.Errorf("the cookie %s stays", c.Name)
		}
	}
	f.see(first, "/-/trash", 200, session, "jane.doe")
	f.see(first, "/-/access", 403, session)

	f.seen(f.doOn(second, "GET", back, nil, "Cookie: "+cookie), 401, `action="/-/login"`) // the code was used
	f.seen(f.doOn(second, "GET", back, nil), 400, "This login has ended")
	other, _ := away()
	f.seen(f.doOn(second, "GET", other, nil, "Cookie: "+cookie), 400, "This login has ended")
	refused, cookie := away()
	refused = refused[:strings.Index(refused,
		"?")] + "?error=access_denied&state=" + url.QueryEscape(queryOf(t, refused).Get("state"))
	f.seen(f.doOn(second, "GET", refused, nil, "Cookie: "+cookie), 401, "Corp refused the login")
	f.seen(f.do("GET", "/-/login/provider?provider=none", nil), 404, "No OpenID provider")

	f.want(f.admin("/access/provider/remove", client.NameRequest{Name: "corp"}), 200, "")
	f.see(first, "/-/trash", 401, session, "!Log in with")
}

func queryOf(t *testing.T, address string) url.Values {
	t.Helper()
	u, err := url.Parse(address)
	if err != nil {
		t.Fatal(err)
	}
	return u.Query()
}

//go:build e2e

package ldap

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pier/api/client"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
)

// registry is a cluster of three nodes with users from an LDAP directory, and an image that developers may pull.
type registry struct {
	*harness.Cluster
	dir   *Server
	proxy *Proxy
	img   harness.Image
	ahead atomic.Int64 // how far the nodes' clock for tokens and cached logins is ahead
	devs  string
}

func secretOf(name string) string { return name + "'s own secret" }

func basic(name string) string { return ociclient.Basic(name, secretOf(name)) }

func startRegistry(t testing.TB) *registry {
	t.Helper()

	g := &registry{dir: Start(t), img: harness.NewImage("team/app", "1", 100<<10)}
	g.proxy = g.dir.Proxy()
	alice, dora := g.dir.Person("alice", secretOf("alice")), g.dir.Person("dora", secretOf("dora"))
	g.dir.Person("carol", secretOf("carol"))
	g.devs = g.dir.Group("devs", alice, dora)

	g.Cluster = harness.StartWith(t, 3, harness.Options{Loopback: true, Clock: func() time.Time {
		return time.Now().Add(time.Duration(g.ahead.Load()))
	}})

	ctl := g.Nodes[0].Control()
	_, err := client.AddUser.Do(t.Context(), ctl, client.UserRequest{Name: "root", Password: secretOf("root")})
	g.Must(err)

	l := g.dir.provider(g.devs+"=developers", g.dir.Group("staff", alice)+"=staff")
	l.URLs, l.Filter = []string{g.proxy.URL}, "(&(uid={user})(!(employeeType=disabled)))"
	g.Must(client.AddProvider.Run(t.Context(), ctl,
		client.ProviderRequest{Provider: client.Provider{Name: "corp", LDAP: &l}}))
	g.Must(client.AddGrant.Run(t.Context(), ctl,
		client.Grant{Subject: "group:developers", Right: "pull", Pattern: "team/**"}))

	g.Must(g.Nodes[0].As(basic("root")).Push(g.img))
	g.waitOnAllNodes("alice can log in", func(x *harness.Node) bool { return g.pull(x, basic("alice")) == 200 })

	t.Cleanup(g.wantNoLeakedPasswords)
	return g
}

// pull requests the image's manifest by digest, and returns the status.
func (g *registry) pull(x *harness.Node, credentials string) int {
	resp, _, err := x.As(credentials).Do("GET", "/v2/team/app/manifests/"+g.img.Digest.String(), nil)
	if err != nil {
		return 0
	}
	return resp.StatusCode
}

// waitOnAllNodes waits until a condition holds on every running node.
func (g *registry) waitOnAllNodes(what string, ok func(x *harness.Node) bool) {
	g.T.Helper()
	for _, x := range g.Nodes {
		if x.Running() {
			g.Eventually(x.Name+": "+what, func() bool { return ok(x) })
		}
	}
}

// tokens requests an access token for pulls, and a refresh token.
func (g *registry) tokens(x *harness.Node, form url.Values) (status int, access, refresh string) {
	g.T.Helper()
	form.Set("service", "pier")
	form.Set("scope", "repository:team/app:pull")
	resp, body, err := x.Do("POST", "/token", []byte(form.Encode()), "Content-Type", "application/x-www-form-urlencoded")
	g.Must(err)
	var out struct {
		Access  string `json:"access_token"`
		Refresh string `json:"refresh_token"`
	}
	if resp.StatusCode == http.StatusOK {
		g.Must(json.Unmarshal(body, &out))
	}
	return resp.StatusCode, out.Access, out.Refresh
}

// logIn exchanges a user's password for an access token and a refresh token.
func (g *registry) logIn(x *harness.Node, name string) (access, refresh string) {
	g.T.Helper()
	status, access, refresh := g.tokens(x,
		url.Values{"grant_type": {"password"}, "username": {name}, "password": {secretOf(name)}, "access_type": {"offline"},
			"client_id": {"pier"}})
	if status != http.StatusOK || refresh == "" {
		g.T.Fatalf("login of %s: status = %d, want 200 and a refresh token", name, status)
	}
	return access, refresh
}

func (g *registry) refresh(x *harness.Node, token string) (status int, access string) {
	status, access, _ = g.tokens(x, url.Values{"grant_type": {"refresh_token"}, "refresh_token": {token}})
	return status, access
}

// wantNoLeakedPasswords checks that the nodes' logs and files contain no passwords.
func (g *registry) wantNoLeakedPasswords() {
	for _, x := range g.Nodes {
		secrets := []string{secretOf("alice"), secretOf("carol"), secretOf("dora"), Secret}
		for _, s := range secrets {
			if n := x.Logged(s); n > 0 {
				g.T.Errorf("%s leaked the password %q in %d lines of its log", x.Name, s, n)
			}
		}

		_ = filepath.WalkDir(x.Dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return nil
			}

			data, _ := os.ReadFile(path)
			for _, s := range secrets {
				// The state and its log contain the bind user's password, as documented.
				if bytes.Contains(data, []byte(s)) && (s != Secret || strings.Contains(d.Name(), "audit")) {
					g.T.Errorf("%s leaked the password %q to the file %s", x.Name, s, path)
				}
			}
			return nil
		})
	}
}

// Users of the directory can log in at every node. They have the permissions of their groups, and no others.
func TestDirectoryUsersLogInAtEveryNode(t *testing.T) {
	t.Parallel()

	g := startRegistry(t)
	token, _ := g.logIn(g.Nodes[0], "alice")
	payload, err := base64.RawURLEncoding.DecodeString(strings.Split(token, ".")[1])
	g.Must(err)
	if !strings.Contains(string(payload), `"groups":["developers"]`) {
		t.Errorf("token payload = %s, want it to list only developers, the group that has grants", payload)
	}

	// Run the cases in parallel, because each failed login takes half a second.
	var work sync.WaitGroup
	for _, x := range g.Nodes {
		for what, c := range map[string]struct {
			credentials string
			status      int
		}{
			"password": {basic("alice"), 200}, "written otherwise": {ociclient.Basic("ALICE", secretOf("alice")), 200},
			"another's token": {"Bearer " + token, 200},
			"no group":        {basic("carol"), 403}, "wrong": {ociclient.Basic("alice", "wrong"), 401},
			"unknown": {basic("nobody"), 401}, "empty": {ociclient.Basic("dora", ""), 401},
			"injection":      {ociclient.Basic("*)(uid=*", secretOf("alice")), 401},
			"injection more": {ociclient.Basic("alice)(|(cn=*", secretOf("alice")), 401},
			"star":           {ociclient.Basic("*", secretOf("alice")), 401}, "local": {basic("root"), 200},
		} {
			work.Go(func() {
				if got := g.pull(x, c.credentials); got != c.status {
					t.Errorf("%s: status of a pull in the case %q = %d, want %d", x.Name, what, got, c.status)
				}
			})
		}

		if resp, body, err := x.As(basic("alice")).Do("POST", "/v2/team/app/blobs/uploads/", nil); err != nil ||
			resp.StatusCode != 403 {
			t.Errorf("%s: push by alice, who may only pull = %s, %v, want status 403", x.Name, body, err)
		}
	}
	work.Wait()

	// The answer to a failed login doesn't reveal the reason.
	var answers []string
	for _, credentials := range []string{
		ociclient.Basic("alice", "wrong"), basic("nobody"), ociclient.Basic("root", "wrong"), ociclient.Basic("*", "x"),
	} {
		_, body, err := g.Nodes[1].As(credentials).Do("GET", "/v2/", nil)
		g.Must(err)
		answers = append(answers, string(body))
	}
	if len(slices.Compact(answers)) != 1 {
		t.Errorf("responses to failed logins = %q, want them all to be the same", answers)
	}

	ctl := g.Nodes[1].Control()
	report, err := client.TestProvider.Do(t.Context(), ctl,
		client.ProviderTest{Name: "corp", User: "alice", Password: secretOf("alice")})
	if err != nil || !report.OK || !slices.Equal(report.Groups, []string{"developers", "staff"}) {
		t.Errorf("provider test for alice = %+v, %v, want success with the groups developers and staff", report, err)
	}

	findings, err := client.Diagnose.Do(t.Context(), ctl, client.None{})
	g.Must(err)
	found := 0
	for _, f := range findings {
		if f.Check == "provider corp" && f.Level == client.LevelOK {
			found++
		}
	}
	if found != len(g.Nodes) {
		t.Errorf("%d nodes report that they can reach the directory, want all of them: %+v", found, findings)
	}

	e, err := client.ExplainAccess.Do(t.Context(), ctl,
		client.ExplainRequest{Subject: "alice", Right: "pull", Repository: "team/app"})
	if err != nil || !e.Allowed || e.Reason != "group:developers pull team/**" {
		t.Errorf("explanation of alice's pull = %+v, %v, want it allowed by the grant to group:developers", e, err)
	}
}

// A new directory entry that reuses the name of a removed entry counts as a different user.
func TestNewLDAPEntryWithReusedNameIsADifferentUser(t *testing.T) {
	t.Parallel()
	g := startRegistry(t)
	ctx, x := t.Context(), g.Nodes[0]
	g.Must(client.AddGrant.Run(ctx, x.Control(), client.Grant{Subject: "alice", Right: "pull", Pattern: "**"}))
	_, body, err := x.As(basic("alice")).Do("POST", client.Prefix+client.AddToken.Path, []byte(`{"name":"laptop"}`))
	g.Must(err)
	var made client.PersonalToken
	g.Must(json.Unmarshal(body, &made))
	token := ociclient.Basic("alice", made.Secret)
	g.waitOnAllNodes("alice's token works", func(x *harness.Node) bool { return g.pull(x, token) == 200 })

	g.dir.Remove("uid=alice," + People)
	g.dir.Person("alice", secretOf("alice"))
	g.ahead.Add(int64(time.Minute))
	for _, x := range g.Nodes {
		if newcomer, old := g.pull(x, basic("alice")), g.pull(x, token); newcomer != 401 || old != 401 {
			t.Errorf("%s: pull status = %d for the new alice, and %d with the old alice's token, want 401 for both",
				x.Name, newcomer, old)
		}
	}
	g.Must(client.ChangePrincipal.Run(ctx, x.Control(), client.PrincipalChange{Name: "alice", Unbind: true}))
	g.waitOnAllNodes("the new alice can log in", func(x *harness.Node) bool { return g.pull(x, basic("alice")) == 200 })
	if got := g.pull(x, token); got != 401 {
		t.Errorf("status of a pull with the old alice's token after the new alice has logged in = %d, want 401", got)
	}
}

func TestEarlierTokensLoseGroups(t *testing.T) {
	t.Parallel()

	g := startRegistry(t)
	old, refresh := g.logIn(g.Nodes[0], "dora")

	for name, logInAgain := range map[string]func(){
		"password":      func() { g.logIn(g.Nodes[1], "dora") },
		"refresh token": func() { g.refresh(g.Nodes[1], refresh) },
	} {
		g.dir.Set(g.devs, "member", "uid=dora,"+People)
		g.refresh(g.Nodes[1], refresh)
		g.waitOnAllNodes("the token works", func(x *harness.Node) bool { return g.pull(x, "Bearer "+old) == 200 })

		g.dir.Set(g.devs, "member", "uid=alice,"+People)
		logInAgain()
		g.waitOnAllNodes("a login with a "+name+" takes the group away", func(x *harness.Node) bool {
			return g.pull(x, "Bearer "+old) == 403
		})
	}
}

// A user who is disabled or removed from a group in the LDAP directory loses access with the next token. If the change
// is made in Pier itself, the user loses access at once.
func TestRemovedUsersLoseAccess(t *testing.T) {
	t.Parallel()

	g := startRegistry(t)
	_, alice := g.logIn(g.Nodes[0], "alice")
	status, access := g.refresh(g.Nodes[1], alice)
	if status != 200 || g.pull(g.Nodes[2], "Bearer "+access) != 200 {
		t.Fatalf("token refresh at another node: status = %d, want 200 and a token that can pull", status)
	}

	dora := "uid=dora," + People
	g.dir.Set(g.devs, "member", dora)
	if status, access := g.refresh(g.Nodes[1], alice); status != 200 || g.pull(g.Nodes[1], "Bearer "+access) != 403 {
		t.Errorf("token refresh after leaving the group: status = %d, want 200 and a token whose pull gets 403", status)
	}

	g.ahead.Add(int64(time.Minute))
	if got := g.pull(g.Nodes[0], basic("alice")); got != 403 {
		t.Errorf("status of a pull with a password after leaving the group = %d, want 403", got)
	}

	token, refresh := g.logIn(g.Nodes[0], "dora")
	g.dir.Set(dora, "employeeType", "disabled")
	if status, _ := g.refresh(g.Nodes[2], refresh); status != 401 {
		t.Errorf("status of a token refresh by a user who is disabled in the directory = %d, want 401", status)
	}

	g.ahead.Add(int64(time.Minute))
	if got := g.pull(g.Nodes[0], basic("dora")); got != 401 {
		t.Errorf("status of a pull with the password of a user who is disabled in the directory = %d, want 401", got)
	}
	if got := g.pull(g.Nodes[0], "Bearer "+token); got != 200 {
		t.Errorf("status of a pull with the unexpired token of a user who is disabled in the directory = %d, want 200", got)
	}

	g.dir.Set(dora, "employeeType")
	ctl, yes := g.Nodes[0].Control(), true
	_, err := client.AddUser.Do(t.Context(), ctl, client.UserRequest{Name: "dora", Provider: "corp"})
	g.Must(err)
	g.waitOnAllNodes("dora's token is refused after she was added as a user", func(x *harness.Node) bool {
		return g.pull(x, "Bearer "+token) == 401
	})
	g.waitOnAllNodes("dora can log in as an added user",
		func(x *harness.Node) bool { return g.pull(x, basic("dora")) == 200 })

	token, refresh = g.logIn(g.Nodes[0], "dora")
	g.Must(client.ChangePrincipal.Run(t.Context(), ctl, client.PrincipalChange{Name: "dora", Disabled: &yes}))
	g.waitOnAllNodes("dora is refused", func(x *harness.Node) bool {
		status, _ := g.refresh(x, refresh)
		return g.pull(x, basic("dora")) == 401 && g.pull(x, ociclient.Basic("Dora", secretOf("dora"))) == 401 &&
			g.pull(x, "Bearer "+token) == 401 && status == 401
	})
}

func TestBrowserSessionEndsWithTheDirectoryAccount(t *testing.T) {
	t.Parallel()

	g := startRegistry(t)
	x := g.Nodes[0]
	browser := x.Over(&http.Client{CheckRedirect: func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse
	}})

	form := url.Values{"name": {"alice"}, "password": {secretOf("alice")}}
	_, login, err := browser.Want(303, "POST", "/-/login", []byte(form.Encode()),
		"Content-Type", "application/x-www-form-urlencoded")
	g.Must(err)
	cookie := "pier=" + login.Cookies()[0].Value

	_, _, err = browser.Want(200, "GET", "/team/app", nil, "Cookie", cookie)
	g.Must(err)

	g.dir.Set("uid=alice,"+People, "employeeType", "disabled")
	g.ahead.Add(int64(time.Minute))
	_, _, err = browser.Want(401, "GET", "/team/app", nil, "Cookie", cookie)
	g.Must(err)
}

// While the LDAP server is down or hangs, requests with tokens and requests by local users stay fast. Logins of LDAP
// users get status 503.
func TestOutageAffectsOnlyDirectoryLogins(t *testing.T) {
	g := startRegistry(t)

	// others sends requests that don't need the directory, and returns the time of the slowest.
	others := func(what, token string) (slowest time.Duration) {
		for range 20 {
			for _, x := range g.Nodes {
				for who, credentials := range map[string]string{"a token": "Bearer " + token, "a local user": basic("root")} {
					began := time.Now()
					if got := g.pull(x, credentials); got != 200 {
						t.Errorf("%s: while the directory is %s, status of a pull with %s = %d, want 200", x.Name, what, who, got)
					}
					slowest = max(slowest, time.Since(began))
				}
			}
		}
		return slowest
	}

	for what, fault := range map[string]struct{ begin, end func() }{
		"dead":  {func() { g.dir.Stop() }, func() { g.dir.Run() }},
		"stuck": {func() { g.proxy.Stick(true) }, func() { g.proxy.Stick(false) }},
	} {
		token, refresh := g.logIn(g.Nodes[0], "alice")
		g.ahead.Add(int64(2 * time.Minute)) // cached logins have expired, and the token is valid for three more minutes
		usual := others("there", token)

		fault.begin()
		waiting := make(chan int, 3*len(g.Nodes))
		for _, x := range g.Nodes {
			for range 3 {
				go func() { waiting <- g.pull(x, basic("alice")) }()
			}
		}

		slowest := others(what, token)
		t.Logf("while the directory is %s, the slowest pull with a token or a local user takes %s, and normally %s",
			what, slowest, usual)
		if slowest > 3*time.Second+4*usual {
			t.Errorf("requests that don't need the directory took up to %s while it was %s, want about the usual %s",
				slowest, what, usual)
		}

		for range cap(waiting) {
			if got := <-waiting; got != 503 {
				t.Errorf("while the directory is %s, status of a pull with alice's password = %d, want 503", what, got)
			}
		}

		for _, x := range g.Nodes {
			if status, _ := g.refresh(x, refresh); status != 503 {
				t.Errorf("while the directory is %s, status of a token refresh = %d, want 503", what, status)
			}
			if x.Logged("provider corp") == 0 {
				t.Errorf("the log of %s doesn't mention the unreachable provider corp, want it named", x.Name)
			}
		}

		fault.end()
		g.waitOnAllNodes("alice can log in again", func(x *harness.Node) bool { return g.pull(x, basic("alice")) == 200 })
		if status, _ := g.refresh(g.Nodes[1], refresh); status != 200 {
			t.Errorf("status of a token refresh after the directory has recovered = %d, want 200", status)
		}
	}
}

// On the operator's word, the last running node checks logins against the LDAP directory without a quorum. The test
// isn't parallel, because a process that another test forks would briefly hold the ports of the stopped nodes.
func TestLDAPLoginWorksWithoutQuorum(t *testing.T) {
	g := startRegistry(t)
	g.Nodes[0].Kill()
	g.Nodes[1].Kill()
	g.Must(client.ServeStale.Run(t.Context(), g.Nodes[2].Control(), client.ServeStaleRequest{}))

	for name, want := range map[string]int{"dora": 200, "carol": 403, "nobody": 401} {
		if got := g.pull(g.Nodes[2], basic(name)); got != want {
			t.Errorf("status of a pull by %s from the last node = %d, want %d", name, got, want)
		}
	}
	g.Nodes[0].Start()
	g.Nodes[1].Start()
	g.WaitReady()
}

// BenchmarkLogin measures successful and failed logins without the cache.
func BenchmarkLogin(b *testing.B) {
	g := startRegistry(b)

	for _, x := range []struct {
		name        string
		credentials string
		want        int
	}{
		{"right, of the directory", basic("alice"), 200}, {"right, of the cluster", basic("root"), 200},
		{"wrong password there", ociclient.Basic("alice", "wrong"), 401},
		{"unknown everywhere", basic("nobody"), 401}, {"wrong password here", ociclient.Basic("root", "wrong"), 401},
	} {
		b.Run(x.name, func(b *testing.B) {
			for b.Loop() {
				// Advance the clock, so that cached logins and the counts of failed logins expire.
				g.ahead.Add(int64(20 * time.Minute))
				if got := g.pull(g.Nodes[0], x.credentials); got != x.want {
					b.Fatalf("status of the pull = %d, want %d", got, x.want)
				}
			}
		})
	}
}

func TestRequiredGroupsLockOutNonMembers(t *testing.T) {
	t.Parallel()

	g := startRegistry(t)
	alice, _ := g.logIn(g.Nodes[0], "alice")
	dora, _ := g.logIn(g.Nodes[0], "dora")

	ctl := g.Nodes[0].Control()
	listed, err := client.ListProviders.Do(t.Context(), ctl, client.None{})
	g.Must(err)
	listed[0].RequireGroups = []string{"CN=Staff," + Groups}
	request := client.ProviderRequest{Provider: listed[0], Replace: true, KeepSecret: true}
	g.Must(client.AddProvider.Run(t.Context(), ctl, request))

	g.waitOnAllNodes("only the member's token works", func(x *harness.Node) bool {
		return g.pull(x, "Bearer "+dora) == 401 && g.pull(x, "Bearer "+alice) == 200
	})
	for name, want := range map[string]int{"alice": 200, "dora": 401} {
		if got := g.pull(g.Nodes[0], basic(name)); got != want {
			t.Errorf("status of a pull with the password of %s = %d, want %d", name, got, want)
		}
	}
}

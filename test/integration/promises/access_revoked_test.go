package promises

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"pier/api/client"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/ociclient"
	"pier/test/kit/tier"
)

// testUser is a user or a robot, with all its credentials.
type testUser struct {
	name, secret   string
	token, refresh string
	hasBrowser     bool // whether the secret is a password, with which the web UI can be used
}

// securedCluster is a cluster with access control, and an image that only some users may pull.
type securedCluster struct {
	*harness.Cluster
	img  harness.Image
	root *testUser
}

// startSecured starts a three-node cluster with access control.
func startSecured(t testing.TB) *securedCluster {
	t.Helper()
	return enableAccessControl(t, harness.Start(t, 3), nil)
}

// enableAccessControl creates the first user, root, which turns on access control, and pushes an image. ca is the CA of
// the nodes' certificates (PEM), or nil without TLS.
func enableAccessControl(t testing.TB, c *harness.Cluster, ca []byte) *securedCluster {
	t.Helper()
	g := &securedCluster{Cluster: c, img: harness.NewImage("team/app", "1", 100<<10)}
	if ca != nil {
		c.Trust(ca)
	}
	g.root = g.user("root")
	g.Must(g.Nodes[0].As(g.root.basic()).Push(g.img))
	for _, x := range g.Nodes {
		g.Eventually(x.Name+" knows root", func() bool { return x.As(g.root.basic()).Pull(g.img) == nil })
	}
	return g
}

// user creates a user with grants, written as RIGHT:PATTERN.
func (g *securedCluster) user(name string, grants ...string) *testUser {
	g.T.Helper()
	s := &testUser{name: name, secret: name + "'s password", hasBrowser: true}

	// Create the user from a cheap bcrypt hash to keep the test fast. Only root is created from a password, because the
	// first user can't be imported as a hash.
	request := client.UserRequest{Name: name, Password: s.secret}
	if name != "root" {
		hash, err := bcrypt.GenerateFromPassword([]byte(s.secret), bcrypt.MinCost)
		g.Must(err)
		request = client.UserRequest{Name: name, Hash: string(hash)}
	}
	g.Must(client.AddUser.Run(g.T.Context(), g.Nodes[0].Control(), request))

	for _, text := range grants {
		g.Must(client.AddGrant.Run(g.T.Context(), g.Nodes[0].Control(), grant(name, text)))
	}
	return s
}

// robot creates a robot with one grant, written as RIGHT:PATTERN.
func (g *securedCluster) robot(name, text string) *testUser {
	g.T.Helper()
	made, err := client.AddRobot.Do(g.T.Context(), g.Nodes[0].Control(),
		client.RobotRequest{Name: name, Grants: []client.Grant{grant(name, text)}})
	g.Must(err)
	return &testUser{name: name, secret: made.Secret}
}

// withPersonalToken creates a personal token, and returns the same user with that token as the secret.
func (g *securedCluster) withPersonalToken(s *testUser, name string) *testUser {
	g.T.Helper()

	request, err := json.Marshal(client.TokenRequest{Name: name})
	g.Must(err)
	body, _, err := g.Nodes[0].As(s.basic()).Want(http.StatusOK, "POST", "/api/v1"+client.AddToken.Path, request,
		"Content-Type", "application/json")
	g.Must(err)

	var token client.PersonalToken
	g.Must(json.Unmarshal(body, &token))
	return &testUser{name: s.name, secret: token.Secret}
}

// grant returns a subject's grant from a text of the form RIGHT:PATTERN.
func grant(subject, text string) client.Grant {
	right, pattern, _ := strings.Cut(text, ":")
	return client.Grant{Subject: subject, Right: right, Pattern: pattern}
}

func (s *testUser) basic() string { return ociclient.Basic(s.name, s.secret) }

func (s *testUser) bearer() string { return "Bearer " + s.token }

// logIn gets tokens from a node, once the node knows the user.
func (g *securedCluster) logIn(x *harness.Node, s *testUser) {
	g.T.Helper()
	g.Eventually(x.Name+" gives "+s.name+" tokens", func() bool {
		var err error
		s.token, s.refresh, err = tokens(x.Client, "pull",
			url.Values{"grant_type": {"password"}, "username": {s.name}, "password": {s.secret}, "access_type": {"offline"},
				"client_id": {"pier"}})
		return err == nil
	})
}

// errRefused means that a login or request was refused.
var errRefused = errors.New("refused")

// tokens requests an access token for the actions, and a refresh token if the form asks for one.
func tokens(x *harness.Client, actions string, form url.Values) (access, refresh string, err error) {
	form.Set("service", "pier")
	form.Set("scope", "repository:team/app:"+actions)
	resp, body, err := x.Do("POST", "/token", []byte(form.Encode()), "Content-Type", "application/x-www-form-urlencoded")
	if err == nil {
		err = responseError(resp, body)
	}
	var out struct {
		Access  string `json:"access_token"`
		Refresh string `json:"refresh_token"`
	}
	if err == nil {
		err = json.Unmarshal(body, &out)
	}
	return out.Access, out.Refresh, err
}

func responseError(resp *http.Response, body []byte) error {
	switch resp.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusUnauthorized, http.StatusForbidden:
		return errRefused
	}
	return fmt.Errorf("%s %s: %s %s", resp.Request.Method, resp.Request.URL.Path, resp.Status, body)
}

// loginMethods returns one function for each of the user's credentials: password, access token and refresh token. Each
// function pulls a manifest with its credential, and returns errRefused if the node refuses it.
func (g *securedCluster) loginMethods(s *testUser) map[string]func(x *harness.Client) error {
	pull := func(x *harness.Client, credentials string) error {
		resp, body, err := x.As(credentials).Do("GET", "/v2/team/app/manifests/"+g.img.Digest.String(), nil)
		if err != nil {
			return err
		}
		return responseError(resp, body)
	}

	// Copy the credentials, because the test may change s later.
	password, token, refresh := s.basic(), s.bearer(), s.refresh
	out := map[string]func(x *harness.Client) error{
		"token":    func(x *harness.Client) error { return pull(x, token) },
		"password": func(x *harness.Client) error { return pull(x, password) },
		"refresh": func(x *harness.Client) error {
			fresh, _, err := tokens(x, "pull", url.Values{"grant_type": {"refresh_token"}, "refresh_token": {refresh}})
			if err != nil {
				return err
			}
			return pull(x, "Bearer "+fresh)
		},
	}

	if refresh == "" { // A CI job has no refresh token.
		delete(out, "refresh")
	}
	return out
}

// revocations lists the changes that revoke access. Each entry creates an account, and returns it together with a
// function that makes the change.
func (g *securedCluster) revocations() map[string]func(ctl *client.Client) (*testUser, func() error) {
	ctx, yes := g.T.Context(), true
	count := 0
	unique := func(kind string) string { count++; return fmt.Sprint(kind, count) }

	user := func(do func(ctl *client.Client, name string) error) func(ctl *client.Client) (*testUser, func() error) {
		return func(ctl *client.Client) (*testUser, func() error) {
			s := g.user(unique("user"), "pull:team/*")
			return s, func() error { return do(ctl, s.name) }
		}
	}

	robot := func(do func(ctl *client.Client, name string) error) func(ctl *client.Client) (*testUser, func() error) {
		return func(ctl *client.Client) (*testUser, func() error) {
			s := g.robot(unique("robot"), "pull:team/app")
			return s, func() error { return do(ctl, s.name) }
		}
	}

	remove := func(ctl *client.Client, name string) error {
		return client.RemovePrincipal.Run(ctx, ctl, client.RemovalRequest{Name: name})
	}
	disable := func(ctl *client.Client, name string) error {
		return client.ChangePrincipal.Run(ctx, ctl, client.PrincipalChange{Name: name, Disabled: &yes})
	}

	job, _ := g.startCIIssuer()
	return map[string]func(ctl *client.Client) (*testUser, func() error){
		"a removed trust rule": func(ctl *client.Client) (*testUser, func() error) {
			s := job("job-a", "pull:team/app")
			return s, func() error { return client.RemoveTrustRule.Run(ctx, ctl, client.NameRequest{Name: s.name}) }
		},
		"a job's robot that is disabled": func(ctl *client.Client) (*testUser, func() error) {
			s := job("job-b", "pull:team/app")
			return s, func() error { return disable(ctl, s.name) }
		},
		"a revoked personal token": func(ctl *client.Client) (*testUser, func() error) {
			s := g.withPersonalToken(g.user(unique("user"), "pull:team/*"), "laptop")
			request := client.UserTokenRequest{User: s.name, Name: "laptop"}
			return s, func() error { return client.RevokeUserToken.Run(ctx, ctl, request) }
		},
		"a disabled user": user(disable), "a removed user": user(remove), "a disabled robot": robot(disable),
		"a removed robot": robot(remove),
		"a changed password": user(func(ctl *client.Client, name string) error {
			other := "another password"
			return client.ChangePrincipal.Run(ctx, ctl, client.PrincipalChange{Name: name, Password: &other})
		}),
		"a lost grant": user(func(ctl *client.Client, name string) error {
			return client.RevokeGrant.Run(ctx, ctl, grant(name, "pull:team/*"))
		}),
		"a replaced secret": robot(func(ctl *client.Client, name string) error {
			_, err := client.RotateRobot.Do(ctx, ctl, client.RotateRequest{Name: name})
			return err
		}),
	}
}

// Once a revocation has returned, every node refuses all credentials of the account at the first attempt. That includes
// a node that gets the leader's messages late.
func TestRevocationReachesAllNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := startSecured(t)
		for what, prepare := range g.revocations() {
			leader, far := g.Leader(), g.Follower()
			s, change := prepare(leader.Control())
			g.logIn(leader, s)

			ways := g.loginMethods(s)
			if s.hasBrowser {
				ways["session cookie"] = g.openSession(leader, s)
			}
			for _, x := range g.Nodes {
				for way, try := range ways {
					g.Eventually(x.Name+" accepts the "+way+" before "+what, func() bool { return try(x.Client) == nil })
				}
			}

			g.Net.Delay(leader.Name, far.Name, 100*time.Millisecond)
			g.Must(change())

			// All attempts begin at once, or one that makes its node catch up would help the others.
			var attempts sync.WaitGroup
			for _, x := range g.Nodes {
				for way, try := range ways {
					attempts.Go(func() {
						if err := try(x.Client); !errors.Is(err, errRefused) {
							t.Errorf("after %s, a request to %s with the %s = %v, want a refusal", what, x.Name, way, err)
						}
					})
				}
			}
			attempts.Wait()
			g.Net.Heal()
		}

		g.reenableUser()
	})
}

// openSession logs a user in to the web UI. It returns a function like those of loginMethods, for the session cookie.
func (g *securedCluster) openSession(x *harness.Node, s *testUser) func(*harness.Client) error {
	g.T.Helper()

	browser := *x.HTTP
	browser.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	form := url.Values{"name": {s.name}, "password": {s.secret}}
	_, response, err := x.Over(&browser).Want(http.StatusSeeOther, "POST", "/-/login", []byte(form.Encode()),
		"Content-Type", "application/x-www-form-urlencoded", "Sec-Fetch-Site", "same-origin")
	g.Must(err)
	cookie, _, _ := strings.Cut(response.Header.Get("Set-Cookie"), ";")

	return func(x *harness.Client) error {
		response, body, err := x.Do("GET", "/team/app", nil, "Cookie", cookie)
		if err != nil {
			return err
		}
		return responseError(response, body)
	}
}

// reenableUser disables and re-enables a user, and checks that earlier tokens stay invalid. This is how an
// administrator revokes stolen tokens without changing the password.
func (g *securedCluster) reenableUser() {
	g.T.Helper()
	s := g.user("again", "pull:team/*")
	g.logIn(g.Nodes[1], s)
	for _, disabled := range []bool{true, false} {
		g.Must(client.ChangePrincipal.Run(g.T.Context(), g.Nodes[0].Control(),
			client.PrincipalChange{Name: s.name, Disabled: &disabled}))
	}
	ways := g.loginMethods(s)
	for _, x := range g.Nodes {
		if err := ways["password"](x.Client); err != nil {
			g.T.Errorf("%s: login with the password of the user who was enabled again = %v, want success", x.Name, err)
		}
		for _, way := range []string{"token", "refresh"} {
			if err := ways[way](x.Client); !errors.Is(err, errRefused) {
				g.T.Errorf("%s: login with the %q credential issued before the user was disabled = %v, want a refusal",
					x.Name, way, err)
			}
		}
	}
}

// A node that is cut off from the majority doesn't learn that a user was disabled. It refuses the user nevertheless.
// Only on the operator's word does it accept the user's access token until that expires, and the password and refresh
// token until the partition heals.
func TestCutOffNodeAcceptsRevokedCredentialsOnlyOnTheOperatorsWord(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		g := startSecured(t)
		s := g.user("alice", "pull:team/*")
		g.logIn(g.Nodes[0], s)

		lone := g.Nodes[2]
		ways := g.loginMethods(s)
		for way, try := range ways {
			g.Eventually("the node accepts alice with the login method "+way, func() bool { return try(lone.Client) == nil })
		}

		for _, x := range g.Others(lone) {
			g.Net.Cut(lone.Name, x.Name)
		}

		yes := true
		g.Eventually("the majority disables alice", func() bool {
			return client.ChangePrincipal.Run(t.Context(), g.Nodes[0].Control(),
				client.PrincipalChange{Name: s.name, Disabled: &yes}) == nil
		})
		g.Eventually("the majority refuses alice's token", func() bool {
			return errors.Is(ways["token"](g.Nodes[1].Client), errRefused)
		})

		for way, try := range ways {
			if err := try(lone.Client); !strings.Contains(fmt.Sprint(err), "serve-stale") {
				t.Errorf("login by %s at the cut-off node = %v, want a refusal that names the switch", way, err)
			}
		}

		g.Must(client.ServeStale.Run(t.Context(), lone.Control(), client.ServeStaleRequest{}))
		for way, try := range ways {
			if err := try(lone.Client); err != nil {
				t.Errorf("login by %s at the cut-off node = %v, want success", way, err)
			}
		}

		later, _, err := tokens(lone.Client, "pull",
			url.Values{"grant_type": {"refresh_token"}, "refresh_token": {s.refresh}})
		g.Must(err)

		time.Sleep(5 * time.Minute)
		if err := ways["token"](lone.Client); !errors.Is(err, errRefused) {
			t.Errorf("pull with an expired token at the cut-off node = %v, want a refusal", err)
		}
		for _, way := range []string{"password", "refresh"} {
			if err := ways[way](lone.Client); err != nil {
				t.Errorf("alice's login by %s at the node that is still cut off = %v, want success", way, err)
			}
		}

		g.Net.Heal()
		s.token = later
		for way, try := range g.loginMethods(s) {
			g.Eventually("the node is back and refuses alice by "+way, func() bool {
				return errors.Is(try(lone.Client), errRefused)
			})
		}
	})
}

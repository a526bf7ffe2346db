package api

import (
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"pier/api"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/oidc"
)

const (
	grantExchange = "urn:ietf:params:oauth:grant-type:token-exchange"
	typeAccess    = "urn:ietf:params:oauth:token-type:access_token"
	typeIDToken   = "urn:ietf:params:oauth:token-type:id_token"
	typeJWT       = "urn:ietf:params:oauth:token-type:jwt"
	oidcLoginLife = 12 * time.Hour
)

// addRobotWithoutSecret makes a robot without a secret.
func addRobotWithoutSecret(f *apitest.Fixture, name string, grants ...string) {
	f.Helper()
	f.Propose(fsm.PutPrincipal{Principal: fsm.Principal{Name: name, Robot: true}})
	f.Grant(name, grants...)
}

// addTrustRule adds a trust rule through the admin API.
func addTrustRule(f *apitest.Fixture, rule client.TrustRule) {
	f.Helper()
	f.Want(f.Admin("/access/trust/add", client.TrustRequest{Rule: rule}), 200, "")
}

// withJobs starts n nodes. CI jobs of team/app log in as the robot ci, which may push there.
func withJobs(t *testing.T, n int, change func(*api.Config)) (*apitest.Fixture, *oidc.Server) {
	t.Helper()
	f := apitest.WithAccess(t, n, change)
	i := f.NewIssuer()
	f.User("root")
	addRobotWithoutSecret(f, "ci", "push:team/app")
	addTrustRule(f, client.TrustRule{Name: "ci", Robot: "ci", Issuer: i.Issuer(), Audience: "registry", Claims: []string{
		"sub=repo:team/app:*", "ref=refs/heads/main",
	}})
	return f, i
}

// exchangeForm returns the form that exchanges an ID token. more holds further field names and values in pairs.
func exchangeForm(token string, more ...string) url.Values {
	form := url.Values{"grant_type": {grantExchange}, "subject_token": {token}, "subject_token_type": {
		typeIDToken,
	}, "scope": {"repository:team/app:pull,push"}}
	for i := 0; i+1 < len(more); i += 2 {
		form.Set(more[i], more[i+1])
	}
	return form
}

// A CI job logs in with its ID token in every way that clients use. The tokens that it gets work on every node.
func TestCIJobsLogInWithIDTokens(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := withJobs(t, 3, nil)
		token := i.Token(time.Now(), nil)

		got := f.IssuedToken(f.PostToken(f.Nodes[0], exchangeForm(token, "access_type", "offline")))
		if got.IssuedType != typeAccess || got.Type != "Bearer" || got.AccessToken == "" || got.RefreshToken != "" ||
			got.ExpiresIn != 270 {
			t.Errorf("token exchange = %+v, want a Bearer access token for 270 seconds and no refresh token", got)
		}

		bearer := "Authorization: Bearer " + got.AccessToken
		blob := apitest.RandomBytes(1000)
		f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/team/app/blobs/uploads/", blob, bearer), 202, "")
		f.Want(f.DoOn(f.Nodes[2], "POST", "/v2/team/app/blobs/uploads/?digest="+apitest.DigestOf(blob), blob, bearer), 201,
			"")
		if pulled := f.Want(f.DoOn(f.Nodes[1], "GET", "/v2/team/app/blobs/"+apitest.DigestOf(blob), nil, bearer), 200,
			""); string(pulled.Content) != string(blob) {
			t.Error("the pulled blob differs from the pushed one")
		}
		f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/team/other/blobs/uploads/", nil, bearer), 403, apierr.Denied)

		// docker login sends the ID token as a password, and later again for each push.
		login := apitest.BasicOf("ci", token)
		docker := f.IssuedToken(f.DoOn(f.Nodes[2], "GET",
			"/token?service=pier&offline_token=true&scope=repository:team/app:push,pull", nil, login))
		if docker.RefreshToken != "" || docker.Type != "" {
			t.Errorf("token response for Docker = %+v, want no refresh token and no token type", docker)
		}

		f.Want(f.DoOn(f.Nodes[0], "POST", "/v2/team/app/blobs/uploads/", nil, "Authorization: Bearer "+docker.Token), 202, "")
		f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/team/app/blobs/uploads/", nil, login), 202, "")
		f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/team/other/blobs/uploads/", nil, login), 403, apierr.Denied)

		password := url.Values{
			"grant_type": {"password"}, "username": {"ci"}, "password": {token}, "scope": {"repository:team/app:push,pull"},
		}
		f.IssuedToken(f.PostToken(f.Nodes[0], password))

		f.Want(f.Do("GET", "/v2/", nil, apitest.BasicOf("root", token)), 401, apierr.Unauthorized)
		f.Want(f.Do("GET", "/v2/", nil, apitest.BasicOf("nobody", token)), 401, apierr.Unauthorized)
		f.Want(f.Do("GET", "/v2/", nil, "Authorization: Bearer "+token), 401, apierr.Unauthorized)
	})
}

// Invalid ID tokens are rejected by the token exchange and as a password.
func TestInvalidCIJobTokensAreRejected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := withJobs(t, 2, nil)
		stranger, err := rsa.GenerateKey(rand.Reader, 2048)
		f.Must(stranger, err)
		forge := func(method jose.SignatureAlgorithm, key any) string {
			return oidc.Sign(t, method, key, map[string]any{"kid": i.Keypair.Kid}, i.Claims(time.Now(), nil))
		}

		good := i.Token(time.Now(), nil)
		f.IssuedToken(f.PostToken(f.Nodes[0], exchangeForm(good)))

		for name, token := range map[string]string{
			"another audience":    i.Token(time.Now(), map[string]any{"aud": "elsewhere"}),
			"no audience":         i.Token(time.Now(), map[string]any{"aud": nil}),
			"another issuer":      i.Token(time.Now(), map[string]any{"iss": "https://issuer.example"}),
			"expired":             i.Token(time.Now(), map[string]any{"exp": time.Now().Add(-time.Second).Unix()}),
			"not yet valid":       i.Token(time.Now(), map[string]any{"nbf": time.Now().Add(time.Hour).Unix()}),
			"alg none":            forge(oidc.Unsigned, nil),
			"HS256":               forge(jose.HS256, i.Keypair.PublicKey.N.Bytes()),
			"another key":         forge(jose.RS256, stranger),
			"a missing claim":     i.Token(time.Now(), map[string]any{"ref": nil}),
			"a claim of a number": i.Token(time.Now(), map[string]any{"ref": 7}),
			"another repository":  i.Token(time.Now(), map[string]any{"sub": "repo:team/app-evil:ref:refs/heads/main"}),
			"a pattern trick":     i.Token(time.Now(), map[string]any{"sub": "repo:evil/x:environment:repo:team/app:"}),
			"a megabyte":          good + strings.Repeat("A", 1<<20),
			"cut off":             good[:len(good)-10],
			"garbage":             "a.b.c",
			"empty":               "",
		} {
			got := f.PostToken(f.Nodes[1], exchangeForm(token))
			if len(token) > 32<<10 {
				f.Want(got, 400, apierr.Unsupported)
			} else {
				f.Want(got, 401, apierr.Unauthorized)
			}

			for _, hidden := range []string{"team/app", "refs/heads/main", "for another audience"} {
				if strings.Contains(string(got.Content), hidden) {
					t.Errorf("refusal of an invalid ID token (%s) = %s, want no details of the trust rule", name, got.Content)
				}
			}

			if got := f.DoOn(f.Nodes[1], "GET", "/token?account=ci", nil,
				apitest.BasicOf("ci", token)); got.StatusCode != 401 && got.StatusCode != 429 && got.StatusCode != 431 {
				t.Errorf("invalid ID token (%s) as a password = %d %s, want 401, 429 or 431", name, got.StatusCode, got.Content)
			}
		}

		for name, form := range map[string]url.Values{
			"no type":         exchangeForm(good, "subject_token_type", ""),
			"an access token": exchangeForm(good, "subject_token_type", typeAccess),
			"a wish":          exchangeForm(good, "requested_token_type", typeIDToken),
			"an actor":        exchangeForm(good, "actor_token", good),
		} {
			if got := f.PostToken(f.Nodes[0], form); got.StatusCode != 400 {
				t.Errorf("unsupported token exchange (%s) = %d %s, want 400", name, got.StatusCode, got.Content)
			}
		}
	})
}

// A job's tokens become invalid at once when its trust rule is changed or removed, or its robot disabled or removed.
func TestRuleAndRobotChangesRevokeJobTokens(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := withJobs(t, 2, nil)
		rule := client.TrustRule{
			Name: "ci", Robot: "ci", Issuer: i.Issuer(), Audience: "registry", Claims: []string{"sub=repo:team/app:*"},
		}
		token := i.Token(time.Now(), nil)
		disabled := func(v bool) func() {
			return func() {
				f.Want(f.Admin("/access/change", client.PrincipalChange{Name: "ci", Disabled: &v}), 200, "")
			}
		}

		for name, x := range map[string]struct{ end, begin func() }{
			"the rule goes": {
				func() { f.Want(f.Admin("/access/trust/remove", client.NameRequest{Name: "ci"}), 200, "") }, func() {
					addTrustRule(f, rule)
				},
			},
			"the rule changes": {
				func() {
					other := rule
					other.Claims = []string{"sub=repo:team/other:*"}
					f.Want(f.Admin("/access/trust/add", client.TrustRequest{Rule: other, Replace: true}), 200, "")
				},
				func() {
					f.Want(f.Admin("/access/trust/add", client.TrustRequest{Rule: rule, Replace: true}), 200, "")
				},
			},
			"the robot is disabled": {disabled(true), disabled(false)},
			"the robot goes": {
				func() { f.Want(f.Admin("/access/remove", client.RemovalRequest{Name: "ci"}), 200, "") },
				func() { addRobotWithoutSecret(f, "ci", "push:team/app"); addTrustRule(f, rule) },
			},
		} {
			bearer := "Authorization: Bearer " + f.IssuedToken(f.PostToken(f.Nodes[0], exchangeForm(token))).Token
			for _, header := range []string{bearer, apitest.BasicOf("ci", token)} {
				f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/team/app/blobs/uploads/", nil, header), 202, "")
			}

			x.end()
			for _, header := range []string{bearer, apitest.BasicOf("ci", token)} {
				if got := f.DoOn(f.Nodes[1], "POST", "/v2/team/app/blobs/uploads/", nil, header); got.StatusCode != 401 {
					t.Errorf("%s: upload with %.30s… = %d %s, want 401", name, header, got.StatusCode, got.Content)
				}
			}
			if got := f.PostToken(f.Nodes[1], exchangeForm(token)); got.StatusCode != 401 {
				t.Errorf("%s: token exchange = %d %s, want 401", name, got.StatusCode, got.Content)
			}

			x.begin()
		}

		// Other changes to the robot also invalidate the tokens issued so far, but its CI jobs can get new tokens.
		before := "Authorization: Bearer " + f.IssuedToken(f.PostToken(f.Nodes[0], exchangeForm(token))).Token
		f.Want(f.Admin("/access/change", client.PrincipalChange{Name: "ci", Groups: &[]string{"bots"}}), 200, "")
		f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/team/app/blobs/uploads/", nil, before), 401, apierr.Unauthorized)
		f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/team/app/blobs/uploads/", nil, apitest.BasicOf("ci", token)), 202, "")

		// A new robot with the name of a removed one doesn't inherit its trust rules.
		f.Want(f.Admin("/access/remove", client.RemovalRequest{Name: "ci"}), 200, "")
		addRobotWithoutSecret(f, "ci", "push:team/app")
		f.Want(f.PostToken(f.Nodes[1], exchangeForm(token)), 401, apierr.Unauthorized)
	})
}

// A token expires no later than the ID token that it was issued for.
func TestJobTokensExpireWithTheirIDToken(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := withJobs(t, 1, nil)
		token := i.Token(time.Now(), map[string]any{"exp": time.Now().Add(2 * time.Minute).Unix()})
		got := f.IssuedToken(f.PostToken(f.Nodes[0], exchangeForm(token)))
		if got.ExpiresIn < 80 || got.ExpiresIn > 90 {
			t.Errorf("the token expires in %d seconds, want 80 to 90", got.ExpiresIn)
		}
		time.Sleep(2*time.Minute + time.Second)
		f.Want(f.Do("GET", "/v2/team/app/tags/list", nil, "Authorization: Bearer "+got.Token), 401, apierr.Unauthorized)
		f.Want(f.Do("GET", "/v2/team/app/tags/list", nil, apitest.BasicOf("ci", token)), 401, apierr.Unauthorized)
		f.Want(f.PostToken(f.Nodes[0], exchangeForm(token)), 401, apierr.Unauthorized)
	})
}

// While the issuer is down, a node returns 503 unless it has cached the issuer's keys. Other logins keep working.
func TestIssuerOutageCauses503UnlessKeysAreCached(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := withJobs(t, 2, nil)
		token := i.Token(time.Now(), nil)
		i.Down(true)
		got := f.Want(f.PostToken(f.Nodes[0], exchangeForm(token)), 503, apierr.Unavailable)
		if got.Header.Get("Retry-After") == "" {
			t.Error("the 503 response has no Retry-After header, want one")
		}
		f.Want(f.Do("GET", "/token?scope=repository:team/app:push", nil, apitest.BasicOf("ci", token)), 503,
			apierr.Unavailable)
		f.Want(f.Do("GET", "/v2/team/app/tags/list", nil, f.As("root")), 404, apierr.NameUnknown)
		i.Down(false)
		f.IssuedToken(f.PostToken(f.Nodes[1], exchangeForm(token)))
		i.Down(true)
		f.IssuedToken(f.PostToken(f.Nodes[1], exchangeForm(i.Token(time.Now(), nil))))
	})
}

// An ID token that matches no trust rule must not make the node contact an issuer. A flood of forged tokens makes the
// node fetch the trusted issuer's keys only once.
func TestUnmatchedTokensContactNoIssuer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := withJobs(t, 1, nil)
		other := f.NewIssuer()
		stranger, err := rsa.GenerateKey(rand.Reader, 2048)
		f.Must(stranger, err)

		f.Want(f.PostToken(f.Nodes[0], exchangeForm(other.Token(time.Now(), nil))), 401, apierr.Unauthorized)
		f.Want(f.Do("GET", "/v2/", nil, apitest.BasicOf("dave", i.Token(time.Now(), nil))), 401, apierr.Unauthorized)
		if i.Asked("") > 0 {
			t.Fatal("the node contacted the issuer for a login name without a trust rule, want no request")
		}

		for range 50 {
			text := oidc.Sign(t, jose.RS256, stranger, map[string]any{"kid": rand.Text()}, i.Claims(time.Now(), nil))
			f.Want(f.PostToken(f.Nodes[0], exchangeForm(text)), 401, apierr.Unauthorized)
		}

		if n := i.Asked(""); n != 2 || other.Asked("") != 0 {
			t.Errorf("the trusted issuer got %d requests and the untrusted one %d, want 2 and 0", n, other.Asked(""))
		}
	})
}

// If a token matches the rules of two robots, the request must name one of them.
func TestTokenMatchingTwoRobotsNeedsARobotName(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := withJobs(t, 1, nil)
		addRobotWithoutSecret(f, "deploy", "pull:team/app")
		addTrustRule(f, client.TrustRule{
			Name: "deploy", Robot: "deploy", Issuer: i.Issuer(), Audience: "registry", Claims: []string{"ref=refs/heads/main"},
		})
		addTrustRule(f, client.TrustRule{
			Name: "ci-too", Robot: "ci", Issuer: i.Issuer(), Audience: "registry", Claims: []string{"ref=refs/heads/main"},
		})
		token := i.Token(time.Now(), nil)

		f.Want(f.PostToken(f.Nodes[0], exchangeForm(token)), 400, apierr.Unsupported)
		for name, status := range map[string]int{"ci": 202, "deploy": 403} {
			got := f.IssuedToken(f.PostToken(f.Nodes[0], exchangeForm(token, "username", name)))
			if a := f.Do("POST", "/v2/team/app/blobs/uploads/", nil,
				"Authorization: Bearer "+got.Token); a.StatusCode != status {
				t.Errorf("upload as the robot %s = %d %s, want %d", name, a.StatusCode, a.Content, status)
			}
		}
	})
}

// Invalid rules and rules that accept too much are refused. Only administrators can read or change rules.
func TestTrustRulesAreValidatedAndNeedAnAdministrator(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := withJobs(t, 1, nil)
		good := client.TrustRule{Name: "x", Robot: "ci", Issuer: i.Issuer(), Audience: "registry", Claims: []string{"sub=x"}}

		for name, change := range map[string]func(r *client.TrustRule){
			"no claim":     func(r *client.TrustRule) { r.Claims = nil },
			"plain http":   func(r *client.TrustRule) { r.Issuer = "http://issuer.example" },
			"no robot":     func(r *client.TrustRule) { r.Robot = "nobody" },
			"a user":       func(r *client.TrustRule) { r.Robot = "root" },
			"a bad name":   func(r *client.TrustRule) { r.Name = "a:b" },
			"no audience":  func(r *client.TrustRule) { r.Audience = "" },
			"a broken CA":  func(r *client.TrustRule) { r.CA = "x" },
			"a wide claim": func(r *client.TrustRule) { r.Claims = []string{"sub=*"} },
		} {
			r := good
			change(&r)
			if got := f.Admin("/access/trust/add", client.TrustRequest{Rule: r}); got.StatusCode != 400 {
				t.Errorf("adding an invalid trust rule (%s) = %d %s, want 400", name, got.StatusCode, got.Content)
			}
		}

		taken := good
		taken.Name = "ci"
		f.Want(f.Admin("/access/trust/add", client.TrustRequest{Rule: taken}), 409, apierr.Conflict)
		f.Want(f.Admin("/access/trust/remove", client.NameRequest{Name: "none"}), 404, apierr.NameUnknown)

		list := f.Want(f.Do("GET", "/api/v1/access/trust", nil, f.As("root")), 200, "")
		var rules []client.TrustRule
		f.Must(nil, json.Unmarshal(list.Content, &rules))
		if len(rules) != 1 || rules[0].Robot != "ci" || len(rules[0].Claims) != 2 {
			t.Errorf("trust rules = %+v, want one rule for the robot ci with two claims", rules)
		}

		f.User("alice", "push:**")
		for _, path := range []string{"/access/trust/add", "/access/trust/remove", "/access/trust/test"} {
			f.Want(f.Do("POST", "/api/v1"+path, []byte("{}"), f.As("alice")), 403, apierr.Denied)
		}
		f.Want(f.Do("GET", "/api/v1/access/trust", nil, f.As("alice")), 403, apierr.Denied)

		var results []client.TrustResult
		f.Must(nil, json.Unmarshal(f.Want(f.Admin("/access/trust/test",
			client.TrustTest{Token: i.Token(time.Now(), map[string]any{"ref": "x"})}), 200, "").Content, &results))
		if len(results) != 1 || results[0].Admits ||
			!strings.Contains(results[0].Reason, "ref does not match refs/heads/main") {
			t.Errorf("trust test of a token with the wrong ref = %+v, want one refusal that names the claim", results)
		}

		f.Must(nil, json.Unmarshal(f.Want(f.Admin("/access/trust/test", client.TrustTest{Token: i.Token(time.Now(), nil)}),
			200, "").Content, &results))
		if len(results) != 1 || !results[0].Admits {
			t.Errorf("trust test of a valid token = %+v, want one rule that admits it", results)
		}

		f.Want(f.Admin("/access/trust/test", client.TrustTest{Token: "x"}), 400, apierr.Invalid)
		f.Want(f.Admin("/access/trust/test", client.TrustTest{Token: f.NewIssuer().Token(time.Now(), nil)}), 400,
			apierr.Invalid)
	})
}

// The number of trust rules is limited, because a token may have to be compared with all of them. At the limit, a rule
// can still be replaced.
func TestTrustRulesAreBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := withJobs(t, 1, nil)
		rule := client.TrustRule{
			Name: "one-more", Robot: "ci", Issuer: i.Issuer(), Audience: "registry", Claims: []string{"sub=x"},
		}
		body, err := json.Marshal(rule)
		f.Must(body, err)
		for n := range 256 - 1 {
			f.Propose(fsm.PutDocument{Document: fsm.Document{Kind: fsm.KindTrust, Name: fmt.Sprint("r", n), Body: body}})
		}
		f.Want(f.Admin("/access/trust/add", client.TrustRequest{Rule: rule}), 400, apierr.Invalid)
		rule.Name = "r0"
		f.Want(f.Admin("/access/trust/add", client.TrustRequest{Rule: rule, Replace: true}), 200, "")
		f.Want(f.Admin("/access/trust/remove", client.NameRequest{Name: "r0"}), 200, "")
		addTrustRule(f, rule)
	})
}

// Removing a robot also removes its trust rules, and no others.
func TestRemovingARobotRemovesItsTrustRules(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := withJobs(t, 1, nil)
		addRobotWithoutSecret(f, "deploy")
		addTrustRule(f, client.TrustRule{
			Name: "deploy", Robot: "deploy", Issuer: i.Issuer(), Audience: "registry", Claims: []string{"sub=x"},
		})
		f.Want(f.Admin("/access/remove", client.RemovalRequest{Name: "deploy"}), 200, "")
		f.IssuedToken(f.PostToken(f.Nodes[0], exchangeForm(i.Token(time.Now(), nil))))
		f.Want(f.Admin("/access/trust/remove", client.NameRequest{Name: "deploy"}), 404, apierr.NameUnknown)
	})
}

// A trust rule with fields of a later version accepts no token, because an unknown field may restrict it.
func TestTrustRuleWithUnknownFieldsAcceptsNoToken(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := withJobs(t, 1, nil)
		f.IssuedToken(f.PostToken(f.Nodes[0], exchangeForm(i.Token(time.Now(), nil))))
		body := `{"name":"ci","robot":"ci","issuer":"` + i.Issuer() +
			`","audience":"registry","claims":["sub=repo:team/app:*"],"only_on":"monday"}`
		f.Propose(fsm.PutDocument{Document: fsm.Document{Kind: fsm.KindTrust, Name: "ci", Body: []byte(body)},
			Overwrite: true})
		f.Want(f.PostToken(f.Nodes[0], exchangeForm(i.Token(time.Now(), nil))), 401, apierr.Unauthorized)
	})
}

// After the issuer rotates its signing key, every node accepts ID tokens that are signed with the new key.
func TestNodesFollowIssuerKeyRotation(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f, i := withJobs(t, 2, nil)
		old := i.Token(time.Now(), nil)
		for _, n := range f.Nodes {
			f.IssuedToken(f.PostToken(n, exchangeForm(old)))
		}
		i.Rotate()
		time.Sleep(30 * time.Second)
		for _, n := range f.Nodes {
			f.IssuedToken(f.PostToken(n, exchangeForm(i.Token(time.Now(), nil))))
			f.Want(f.PostToken(n, exchangeForm(old)), 401, apierr.Unauthorized)
		}
	})
}

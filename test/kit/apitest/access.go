package apitest

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"log/slog"
	"net/netip"
	"net/url"
	"strings"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"pier/api"
	"pier/api/audit"
	"pier/api/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/oidc"
)

// TokenAnswer is an answer of the token service.
type TokenAnswer struct {
	Token        string `json:"token"`
	AccessToken  string `json:"access_token"`
	ExpiresIn    int    `json:"expires_in"`
	RefreshToken string `json:"refresh_token"`
	IssuedType   string `json:"issued_token_type"`
	Type         string `json:"token_type"`
}

// WithAccess starts n nodes that share their token keys.
func WithAccess(t testing.TB, n int, change func(*api.Config)) *Fixture {
	t.Helper()
	seed := make([]byte, 32)
	return New(t, n, func(c *api.Config) {
		keys, err := auth.NewKeys([][]byte{seed})
		if err != nil {
			t.Fatal(err)
		}
		c.Access.Keys = func() *auth.Keys { return keys }
		if change != nil {
			change(c)
		}
	})
}

// User creates a user with the password NAME's-password and grants of the form RIGHT:PATTERN.
func (f *Fixture) User(name string, grants ...string) {
	f.Helper()
	// the real cost would be most of the test's time
	hash, err := bcrypt.GenerateFromPassword([]byte(name+"'s-password"), bcrypt.MinCost)
	f.Must(hash, err)
	f.Propose(fsm.PutPrincipal{Principal: fsm.Principal{Name: name, Password: hash}})
	f.Grant(name, grants...)
}

// Grant gives a subject grants of the form RIGHT:PATTERN.
func (f *Fixture) Grant(subject string, grants ...string) {
	f.Helper()
	for _, g := range grants {
		right, pattern, _ := strings.Cut(g, ":")
		f.Propose(fsm.PutGrant{Grant: fsm.Grant{Subject: subject, Right: right, Pattern: pattern}})
	}
}

// TrustProxies makes a node believe X-Forwarded-For from this machine, so that a test can send the requests
// of many clients.
func TrustProxies(c *api.Config) { c.Access.Proxies = Prefixes("127.0.0.0/8") }

// Prefixes parses networks. It panics if one is invalid.
func Prefixes(all ...string) []netip.Prefix {
	var out []netip.Prefix
	for _, s := range all {
		out = append(out, netip.MustParsePrefix(s))
	}
	return out
}

// Basic returns the value of the Authorization header with the password of a user that User has created.
func (f *Fixture) Basic(name string) string { return strings.TrimPrefix(f.As(name), "Authorization: ") }

// As returns the whole header that Basic has the value of.
func (f *Fixture) As(name string) string { return BasicOf(name, name+"'s-password") }

// Token gets a token from a node, as docker does. An empty name requests an anonymous token.
func (f *Fixture) Token(n *Node, name string, scopes ...string) string {
	f.Helper()
	var headers []string
	if name != "" {
		headers = []string{f.As(name)}
	}
	query := url.Values{"service": {auth.Service}, "scope": scopes}
	got := f.Want(f.DoOn(n, "GET", "/token?"+query.Encode(), nil, headers...), 200, "")
	var out TokenAnswer
	f.Must(nil, json.Unmarshal(got.Content, &out))
	if out.Token == "" || out.Token != out.AccessToken || out.ExpiresIn < 60 {
		f.Fatalf("the token's answer: %s", got.Content)
	}
	return out.Token
}

// Audits gives each node an audit log that runs until the test ends.
func Audits(t *testing.T, pulls bool) func(*api.Config) {
	return func(c *api.Config) {
		a := audit.Open(audit.Config{
			Dir: t.TempDir(), ID: string(c.ID), Name: c.Name, Pulls: pulls, Space: func(int64) error { return nil },
			Max: 1 << 20, Logger: slog.New(slog.DiscardHandler),
		})
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan error, 1)
		go func() { done <- a.Run(ctx) }()
		t.Cleanup(func() {
			cancel()
			if err := <-done; err != nil {
				t.Error(err)
			}
		})
		c.Audit = a
	}
}

// AuditLines returns the lines of the node's audit log.
func (n *Node) AuditLines() []client.AuditLine {
	n.fixture.Helper()
	page, err := n.Config.Audit.Read(client.AuditRequest{Limit: 10_000})
	n.fixture.Must(page, err)
	return page.Lines
}

// Doctor returns what the first node finds about all nodes, as a map from "NODE CHECK" to the level.
func (f *Fixture) Doctor() map[string]string {
	f.Helper()
	got := f.Want(f.Do("GET", "/api/v1/doctor", nil, f.As("root")), 200, "")
	var all []client.Finding
	f.Must(nil, json.Unmarshal(got.Content, &all))
	out := map[string]string{}
	for _, x := range all {
		if out[x.Node+" "+x.Check] != "" || x.Message == "" || (x.Level == client.LevelOK) != (x.Remedy == "") {
			f.Errorf("%+v", x)
		}
		out[x.Node+" "+x.Check] = x.Level
	}
	return out
}

// NewIssuer starts an OpenID issuer that the nodes can reach.
func (f *Fixture) NewIssuer() *oidc.Server { return oidc.Serve(f, f.Listen(), nil) }

// WithOIDCUsers starts n nodes that accept the users of an OpenID issuer. The issuer's groups keep their names.
func WithOIDCUsers(t *testing.T, n int, change func(*api.Config)) (*Fixture, *oidc.Server) {
	t.Helper()
	f := WithAccess(t, n, change)
	i := f.NewIssuer()
	f.User("root")
	f.Provide(i, nil)
	f.Grant("group:engineering", "push:team/**")
	return f, i
}

// Provide adds or replaces the provider corp, with the issuer i.
func (f *Fixture) Provide(i *oidc.Server, change func(o *client.OIDC)) {
	f.Helper()
	o := client.OIDC{Issuer: i.Issuer(), ClientID: i.ClientID, ClientSecret: i.ClientSecret, Scopes: []string{
		"profile", "groups",
	}, All: true}
	if change != nil {
		change(&o)
	}
	f.Want(f.Admin("/access/provider/add",
		client.ProviderRequest{Provider: client.Provider{Name: "corp", OIDC: &o}, Replace: true}), 200, "")
}

// BindSecret is the password of DeadProvider.
const BindSecret = "the secret of the bind user"

// DeadProvider is an LDAP provider whose server doesn't answer.
func (f *Fixture) DeadProvider() client.Provider {
	return client.Provider{Name: "corp", LDAP: &client.LDAP{
		URLs: []string{"ldaps://127.0.0.1:1"}, Base: "ou=people,dc=example,dc=org", BindDN: "cn=pier",
		BindPassword: BindSecret, Groups: client.LDAPGroups{Map: map[string]string{"cn=devs,dc=x": "dev"}},
	}}
}

// Admin calls the admin API as root.
func (f *Fixture) Admin(path string, in any) Answer {
	f.Helper()
	body, err := json.Marshal(in)
	f.Must(body, err)
	return f.Do("POST", "/api/v1"+path, body, f.As("root"))
}

// AddUpstream adds an upstream as the user root.
func (f *Fixture) AddUpstream(name string, settings client.UpstreamSettings) {
	f.Helper()
	f.Want(f.Admin(client.AddUpstream.Path, client.UpstreamRequest{Name: name, Settings: settings}), 200, "")
}

// PostToken sends a form to the token service.
func (f *Fixture) PostToken(n *Node, form url.Values) Answer {
	f.Helper()
	return f.DoOn(n, "POST", "/token", []byte(form.Encode()), "Content-Type: application/x-www-form-urlencoded")
}

// IssuedToken decodes a successful answer of the token service.
func (f *Fixture) IssuedToken(a Answer) TokenAnswer {
	f.Helper()
	var out TokenAnswer
	f.Must(nil, json.Unmarshal(f.Want(a, 200, "").Content, &out))
	return out
}

// BasicOf returns the Authorization header with a name and a password.
func BasicOf(name, password string) string {
	return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(name+":"+password))
}

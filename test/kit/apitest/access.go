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
	"pier/api/access/auth"
	"pier/api/audit"
	"pier/api/client"
	"pier/fsm"
	"pier/test/kit/oidc"
)

// TokenAnswer is the JSON response of the token service.
type TokenAnswer struct {
	Token        string `json:"token"`
	AccessToken  string `json:"access_token"`
	ExpiresIn    int    `json:"expires_in"`
	RefreshToken string `json:"refresh_token"`
	IssuedType   string `json:"issued_token_type"`
	Type         string `json:"token_type"`
}

// WithAccess is like New, but gives the nodes a shared signing key, so that they can issue and verify tokens.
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

// User creates a user with grants such as "push:team/**". The password is derived from the name: alice gets
// "alice's-password".
func (f *Fixture) User(name string, grants ...string) {
	f.Helper()

	// With the production cost, bcrypt would take up most of the test's time.
	hash, err := bcrypt.GenerateFromPassword([]byte(name+"'s-password"), bcrypt.MinCost)
	f.Must(hash, err)

	f.Propose(fsm.PutPrincipal{Principal: fsm.Principal{Name: name, Password: hash}})
	f.Grant(name, grants...)
}

// Grant gives permissions to a user or group. Each grant has the form PERMISSION:PATTERN, such as "push:team/**".
func (f *Fixture) Grant(subject string, grants ...string) {
	f.Helper()

	for _, grant := range grants {
		permission, pattern, _ := strings.Cut(grant, ":")
		f.Propose(fsm.PutGrant{Grant: fsm.Grant{Subject: subject, Right: permission, Pattern: pattern}})
	}
}

// TrustProxies makes a node trust the X-Forwarded-For header on loopback connections, so that a test can pose as many
// different clients. Pass it to New.
func TrustProxies(c *api.Config) { c.Access.Proxies = Prefixes("127.0.0.0/8") }

// Prefixes parses networks in CIDR notation. It panics if one is invalid.
func Prefixes(networks ...string) []netip.Prefix {
	var prefixes []netip.Prefix
	for _, network := range networks {
		prefixes = append(prefixes, netip.MustParsePrefix(network))
	}
	return prefixes
}

// Basic returns the value of the Authorization header for a user that was created with User.
func (f *Fixture) Basic(name string) string {
	return strings.TrimPrefix(f.As(name), "Authorization: ")
}

// As returns the header line "Authorization: Basic …" for a user that was created with User. Pass it to Do.
func (f *Fixture) As(name string) string { return BasicOf(name, name+"'s-password") }

// Token requests a bearer token for a user from a node, as Docker does. An empty name requests an anonymous token.
func (f *Fixture) Token(n *Node, name string, scopes ...string) string {
	f.Helper()

	var headers []string
	if name != "" {
		headers = []string{f.As(name)}
	}

	query := url.Values{"service": {auth.Service}, "scope": scopes}
	resp := f.DoOn(n, "GET", "/token?"+query.Encode(), nil, headers...)

	issued := f.IssuedToken(resp)
	if issued.Token == "" || issued.Token != issued.AccessToken || issued.ExpiresIn < 60 {
		f.Fatalf("token response = %s, want equal token and access_token fields that last at least 60 seconds", resp.Content)
	}
	return issued.Token
}

// Audits returns an option for New that gives each node a running audit log. If pulls is true, pulls are logged too.
func Audits(t *testing.T, pulls bool) func(*api.Config) {
	return func(c *api.Config) {
		log := audit.Open(audit.Config{
			Dir:    t.TempDir(),
			ID:     string(c.ID),
			Name:   c.Name,
			Pulls:  pulls,
			Space:  func(int64) error { return nil },
			Max:    1 << 20,
			Logger: slog.New(slog.DiscardHandler),
		})
		c.Audit = log

		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan error, 1)
		go func() { done <- log.Run(ctx) }()

		t.Cleanup(func() {
			cancel()
			if err := <-done; err != nil {
				t.Error(err)
			}
		})
	}
}

// AuditLines returns the lines of the node's audit log.
func (n *Node) AuditLines() []client.AuditLine {
	n.fixture.Helper()
	page, err := n.Config.Audit.Read(client.AuditRequest{Limit: 10_000}, nil)
	n.fixture.Must(page, err)
	return page.Lines
}

// Doctor runs the checks of `pier doctor` as the user root, and returns the level of each finding. Each key is a node
// name and a check name, separated by a space. Doctor fails the test if a finding is repeated or malformed.
func (f *Fixture) Doctor() map[string]string {
	f.Helper()
	findings := Decode[[]client.Finding](f, f.Do("GET", "/api/v1/doctor", nil, f.As("root")))

	levels := map[string]string{}
	for _, finding := range findings {
		key := finding.Node + " " + string(finding.Check)
		repeated := levels[key] != ""
		needsRemedy := finding.Level != client.LevelOK
		hasRemedy := finding.Remedy != ""
		if repeated || finding.Message == "" || needsRemedy != hasRemedy {
			f.Errorf("repeated or malformed finding: %+v", finding)
		}

		levels[key] = finding.Level
	}

	return levels
}

// NewIssuer starts an OpenID issuer that the nodes can reach.
func (f *Fixture) NewIssuer() *oidc.Server { return oidc.Serve(f, f.Listen(), nil) }

// WithOIDCUsers starts an OpenID issuer and n nodes that accept its users. The issuer's group names are used unchanged,
// and the group "engineering" may push to team/**. WithOIDCUsers also creates the local user root.
func WithOIDCUsers(t *testing.T, n int, change func(*api.Config)) (*Fixture, *oidc.Server) {
	t.Helper()

	f := WithAccess(t, n, change)
	issuer := f.NewIssuer()

	f.User("root")
	f.Provide(issuer, nil)
	f.Grant("group:engineering", "push:team/**")
	return f, issuer
}

// Provide registers an OpenID issuer as the identity provider "corp", replacing any provider of that name. If change
// isn't nil, it can edit the provider's settings first.
func (f *Fixture) Provide(issuer *oidc.Server, change func(o *client.OIDC)) {
	f.Helper()

	settings := client.OIDC{
		Issuer:       issuer.Issuer(),
		ClientID:     issuer.ClientID,
		ClientSecret: issuer.ClientSecret,
		Scopes:       []string{"profile", "groups"},
		All:          true,
	}
	if change != nil {
		change(&settings)
	}

	request := client.ProviderRequest{Provider: client.Provider{Name: "corp", OIDC: &settings}, Replace: true}
	f.Want(f.Admin("/access/provider/add", request), 200, "")
}

// BindSecret is the LDAP bind password in the settings that DeadProvider returns.
const BindSecret = "the secret of the bind user"

// DeadProvider returns the settings of an LDAP provider whose server is unreachable.
func (f *Fixture) DeadProvider() client.Provider {
	return client.Provider{Name: "corp", LDAP: &client.LDAP{
		URLs:         []string{"ldaps://127.0.0.1:1"},
		Base:         "ou=people,dc=example,dc=org",
		BindDN:       "cn=pier",
		BindPassword: BindSecret,
		Groups:       client.LDAPGroups{Map: map[string]string{"cn=devs,dc=x": "dev"}},
	}}
}

// Admin posts request as JSON to the first node's admin API, as the user root. The path is relative to /api/v1.
func (f *Fixture) Admin(path string, request any) Answer {
	f.Helper()

	body, err := json.Marshal(request)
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

// IssuedToken decodes a response of the token service. It fails the test unless the status is 200.
func (f *Fixture) IssuedToken(resp Answer) TokenAnswer {
	f.Helper()
	return Decode[TokenAnswer](f, resp)
}

// BasicOf returns the header line "Authorization: Basic …" for a name and a password.
func BasicOf(name, password string) string {
	return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(name+":"+password))
}

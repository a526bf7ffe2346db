package node

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/test/kit/bubble"
	"pier/test/kit/testca"
	"pier/test/kit/tier"
	"pier/test/kit/wait"
)

// issue returns a client certificate for a common name.
func issue(ca *testca.Pair, name string, change func(*x509.Certificate)) *tls.Certificate {
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	if change != nil {
		change(template)
	}
	return ca.Sign(template).TLS()
}

func newTestCA(t *testing.T) *testca.Pair { return testca.NewCA("clients "+t.Name(), 30*24*time.Hour) }

// certNode is a node that accepts client certificates, with the users root, alice (push on team/**) and eve.
type certNode struct {
	*testing.T
	node    *Node
	control *client.Client
	bundle  string
	ca      *testca.Pair
	roots   *x509.CertPool
}

// startCertNode starts a certNode, and creates its users and grants.
func startCertNode(t *testing.T) *certNode {
	t.Helper()

	c := &certNode{T: t, ca: newTestCA(t), bundle: filepath.Join(t.TempDir(), "clients.crt")}
	c.write(c.bundle, c.ca.PEM())
	c.node = startNode(t, func(cfg *config.Config) {
		cfg.Access = config.Access{TLS: "auto", TLSClientCA: c.bundle}
	})
	c.control = controlOf(c.node)

	ca, err := client.GetCA.Do(t.Context(), c.control, client.None{})
	c.must(err)
	c.roots = x509.NewCertPool()
	c.roots.AppendCertsFromPEM([]byte(ca.PEM))

	for _, name := range []string{"root", "alice", "eve"} {
		_, err = client.AddUser.Do(t.Context(), c.control, client.UserRequest{Name: name, Password: name + "'s-password"})
		c.must(err)
	}
	c.must(client.AddGrant.Run(t.Context(), c.control,
		client.Grant{Subject: "alice", Right: "push", Pattern: "team/**"}))
	c.must(client.AddGrant.Run(t.Context(), c.control,
		client.Grant{Subject: "anonymous", Right: "pull", Pattern: "public/**"}))

	return c
}

func (c *certNode) must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c *certNode) write(path, text string) {
	c.Helper()
	c.must(os.WriteFile(path, []byte(text), 0o600))
}

// clientWith returns an HTTP client that always presents cert, as curl does. If cert is nil, it presents none.
func (c *certNode) clientWith(cert *tls.Certificate) *http.Client {
	c.Helper()
	cfg := &tls.Config{RootCAs: c.roots, ClientSessionCache: tls.NewLRUClientSessionCache(0)}
	if cert != nil {
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
	}
	return clientOf(c.T, c.node, cfg)
}

type testResponse struct {
	*http.Response
	body string
}

// send sends a request to the node, and returns the response with its body. Headers have the form "Name: value".
func (c *certNode) send(client *http.Client, method, path, body string, headers ...string) testResponse {
	c.Helper()
	r, err := http.NewRequestWithContext(c.Context(), method, c.node.URL()+path, strings.NewReader(body))
	c.must(err)
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Set(name, value)
	}
	resp, err := client.Do(r)
	if err != nil {
		c.Fatalf("%s %s failed: %v", method, path, err)
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	c.must(err)
	return testResponse{resp, string(text)}
}

// want checks a response's status, that its body contains the texts, and that a 401 comes with a challenge.
func (c *certNode) want(got testResponse, status int, texts ...string) {
	c.Helper()
	for _, text := range texts {
		if !strings.Contains(got.body, text) {
			c.Errorf("%s %s returned %q, want it to contain %q", got.Request.Method, got.Request.URL.Path, got.body, text)
		}
	}
	if got.StatusCode != status {
		c.Errorf("%s %s: %s %s, want %d", got.Request.Method, got.Request.URL.Path, got.Status, got.body, status)
	}
	if status == http.StatusUnauthorized && got.Header.Get("WWW-Authenticate") == "" {
		c.Errorf("%s %s returned 401 without WWW-Authenticate, want that header", got.Request.Method, got.Request.URL.Path)
	}
}

// password returns the Authorization header line with a user's password.
func password(name string) string {
	r := &http.Request{Header: http.Header{}}
	r.SetBasicAuth(name, name+"'s-password")
	return "Authorization: " + r.Header.Get("Authorization")
}

// A client certificate has the permissions of its user on every endpoint.
func TestCertificateHasUsersRights(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := startCertNode(t)
		anonymous := c.clientWith(nil)
		alice, root := c.clientWith(issue(c.ca, "alice", nil)), c.clientWith(issue(c.ca, "root", nil))
		c.want(c.send(anonymous, "GET", "/v2/", ""), 401, "client certificate of a CA")
		c.want(c.send(anonymous, "GET", "/v2/public/x/tags/list", ""), 404)
		c.want(c.send(anonymous, "GET", "/v2/", "", password("eve")), 200)
		c.want(c.send(alice, "GET", "/v2/", ""), 200)
		c.want(c.send(alice, "GET", "/v2/_catalog", ""), 200)
		c.want(c.send(alice, "POST", "/v2/team/app/blobs/uploads/", ""), 202)
		c.want(c.send(alice, "POST", "/v2/other/blobs/uploads/", ""), 403, "alice has no push permission on other")
		c.want(c.send(alice, "GET", "/api/v1/access", ""), 403, "admin permission on **")
		c.want(c.send(root, "GET", "/api/v1/access", ""), 200, `"alice"`)
		c.want(c.send(root, "POST", "/api/v1/access/grant", `{"subject":"eve","right":"pull","pattern":"team/**"}`), 200)
		robot, err := client.AddRobot.Do(t.Context(), c.control, client.RobotRequest{Name: "ci"})
		c.must(err)
		c.want(c.send(c.clientWith(issue(c.ca, robot.Name, nil)), "GET", "/v2/", ""), 200)

		// Shared caches must not store the responses to alice.
		blob := digest.FromString("alice's own").String()
		c.want(c.send(alice, "POST", "/v2/team/app/blobs/uploads/?digest="+blob, "alice's own"), 201)
		if got := c.send(alice, "GET", "/v2/team/app/blobs/"+blob, ""); got.StatusCode != 200 ||
			!strings.HasPrefix(got.Header.Get("Cache-Control"), "private") {
			t.Errorf("a blob pull = %s with Cache-Control %q, want 200 and private", got.Status, got.Header.Get("Cache-Control"))
		}

		// A token that was issued for a certificate has the user's permissions, and can't be renewed.
		got := c.send(alice, "GET", "/token?service=pier&offline_token=true&scope=repository:team/app:push", "")
		c.want(got, 200)
		var token struct {
			Token   string `json:"token"`
			Refresh string `json:"refresh_token"`
		}
		c.must(json.Unmarshal([]byte(got.body), &token))
		if token.Refresh != "" {
			t.Error("a client certificate was exchanged for a refresh token, want only an access token")
		}
		c.want(c.send(anonymous, "POST", "/v2/team/app/blobs/uploads/", "", "Authorization: Bearer "+token.Token), 202)
	})
}

// The TLS handshake succeeds with an invalid certificate, and the response explains the refusal, even for public
// images.
func TestInvalidClientCertificateGets401WithReason(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := startCertNode(t)
		hour := func(from, to int) func(*x509.Certificate) {
			return func(x *x509.Certificate) {
				x.NotBefore = time.Now().Add(time.Duration(from) * time.Hour)
				x.NotAfter = time.Now().Add(time.Duration(to) * time.Hour)
			}
		}
		usage := func(u ...x509.ExtKeyUsage) func(*x509.Certificate) {
			return func(x *x509.Certificate) { x.ExtKeyUsage = u }
		}

		c.must(client.ChangePrincipal.Run(t.Context(), c.control, client.PrincipalChange{Name: "eve", Disabled: new(true)}))
		for text, cert := range map[string]*tls.Certificate{
			"does not trust the certificate": issue(newTestCA(t), "alice", nil),
			"expired at":                     issue(c.ca, "alice", hour(-2, -1)),
			"is not valid before":            issue(c.ca, "alice", hour(1, 2)),
			"is not for clients":             issue(c.ca, "alice", usage(x509.ExtKeyUsageServerAuth)),
			"names mallory, which is not an active user or robot": issue(c.ca, "mallory", nil),
			"names eve, which is not an active user or robot":     issue(c.ca, "eve", nil),
			"0 common names": issue(c.ca, "", func(x *x509.Certificate) {
				x.DNSNames = []string{"alice"}
				x.EmailAddresses = []string{"alice"}
			}),
			"2 common names": issue(c.ca, "", func(x *x509.Certificate) {
				x.Subject.ExtraNames = []pkix.AttributeTypeAndValue{{Type: []int{2, 5, 4, 3}, Value: "alice"},
					{Type: []int{2, 5, 4, 3}, Value: "root"}}
			}),
			"not a valid user": issue(c.ca, "anonymous", nil),
		} {
			withCert := c.clientWith(cert)
			for _, path := range []string{"/v2/", "/v2/public/x/tags/list", "/token?service=pier",
				"/api/v1/cluster/status"} {
				c.want(c.send(withCert, "GET", path, ""), 401, "UNAUTHORIZED", text)
			}
			c.want(c.send(withCert, "GET", "/v2/", "", password("alice")), 200) // a password still works
		}

		// A certificate without extended key usages is valid for any purpose, so it must be accepted.
		c.want(c.send(c.clientWith(issue(c.ca, "alice", usage())), "GET", "/v2/", ""), 200)
	})
}

// A connection keeps the client's certificates in memory, so oversized certificates and extensions are refused.
func TestOversizedClientCertificatesAreRefused(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := startCertNode(t)
		large := issue(c.ca, "alice", func(x *x509.Certificate) {
			x.ExtraExtensions = []pkix.Extension{{Id: []int{1, 2, 3}, Value: make([]byte, 32<<10)}}
		})
		extended := issue(c.ca, "alice", nil)
		extended.SignedCertificateTimestamps = [][]byte{make([]byte, 32<<10)}

		// Issue certificates with thousands of URIs or key usages, which take hundreds of kilobytes once parsed.
		uris := issue(c.ca, "alice", func(x *x509.Certificate) { x.URIs = slices.Repeat([]*url.URL{{}}, 5000) })
		usages := issue(c.ca, "alice", func(x *x509.Certificate) {
			x.UnknownExtKeyUsage = slices.Repeat([]asn1.ObjectIdentifier{{1, 2}}, 5000)
		})

		for name, cert := range map[string]*tls.Certificate{
			"certificate": large, "extension": extended, "list of URIs": uris, "list of usages": usages,
		} {
			resp, err := c.clientWith(cert).Get(c.node.URL() + "/healthz")
			if err == nil {
				_ = resp.Body.Close()
				t.Errorf("a client certificate with an oversized %s was accepted, want the connection refused", name)
			}
		}
	})
}

// Sessions with client certificates aren't resumed. A client would send both its session ticket and its certificates to
// the next node, and the handshake would fail if the certificates are large.
func TestNoTicketsForClientCertificates(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := startCertNode(t)
		h := c.clientWith(issue(c.ca, "alice", nil))
		h.Transport.(*http.Transport).TLSClientConfig.ClientSessionCache = tls.NewLRUClientSessionCache(1)
		for range 2 {
			resp, err := h.Get(c.node.URL() + "/healthz")
			c.must(err)
			_, err = io.Copy(io.Discard, resp.Body)
			c.must(errors.Join(err, resp.Body.Close()))
			if resp.TLS.DidResume {
				t.Error("a TLS session with a client certificate was resumed, want a full handshake")
			}
			h.CloseIdleConnections()
		}
	})
}

// With an Authorization header, the certificate is ignored.
func TestAuthorizationOverridesCertificate(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := startCertNode(t)
		alice, root := c.clientWith(issue(c.ca, "alice", nil)), c.clientWith(issue(c.ca, "root", nil))
		c.want(c.send(alice, "GET", "/api/v1/access", "", password("root")), 200)
		c.want(c.send(root, "GET", "/api/v1/access", "", password("alice")), 403)
		for _, header := range []string{"Authorization: Basic cm9vdDp3cm9uZw==", "Authorization: Bearer x.y.z",
			"Authorization: Digest x"} {
			c.want(c.send(root, "GET", "/v2/", "", header), 401)
		}
		c.want(c.send(root, "GET", "/v2/", "", "Authorization: "), 200) // An empty header counts as absent.
	})
}

// A disabled or removed user is refused at once, even on an open connection.
func TestCertificateOfDisabledUserIsRefused(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startCertNode(t)
		alice := c.clientWith(issue(c.ca, "alice", nil))
		c.want(c.send(alice, "GET", "/v2/", ""), 200)
		change := func(disabled bool) {
			t.Helper()
			c.must(client.ChangePrincipal.Run(t.Context(), c.control,
				client.PrincipalChange{Name: "alice", Disabled: &disabled}))
		}
		change(true)
		c.want(c.send(alice, "GET", "/v2/", ""), 401, "alice")
		change(false)
		c.want(c.send(alice, "GET", "/v2/", ""), 200)
		c.must(client.RemovePrincipal.Run(t.Context(), c.control, client.RemovalRequest{Name: "alice"}))
		c.want(c.send(alice, "POST", "/v2/team/app/blobs/uploads/", ""), 401, "alice")
	})
}

// The CA file is reloaded when it changes. If it is broken, the old CAs stay valid.
func TestClientCAsAreReloaded(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := startCertNode(t)
		other := newTestCA(t)
		alice, root := c.clientWith(issue(c.ca, "alice", nil)), c.clientWith(issue(other, "root", nil))
		until := func(withCert *http.Client, status int) {
			t.Helper()
			c.eventually(func() bool { return c.send(withCert, "GET", "/v2/", "").StatusCode == status })
		}

		c.want(c.send(alice, "GET", "/v2/", ""), 200)
		c.want(c.send(root, "GET", "/v2/", ""), 401)

		c.write(c.bundle, c.ca.PEM()+other.PEM())
		until(root, 200)
		c.want(c.send(alice, "GET", "/v2/", ""), 200)

		for _, broken := range []string{"", "broken", c.ca.PEM() + other.PEM()[:200]} {
			c.write(c.bundle, broken)
			c.eventually(func() bool { return c.node.parts.certs.Clients.Fault() != nil })
			c.want(c.send(root, "GET", "/v2/", ""), 200)
			c.want(c.send(alice, "GET", "/v2/", ""), 200)
		}

		c.write(c.bundle, other.PEM())
		until(alice, 401)
		c.want(c.send(root, "GET", "/v2/", ""), 200)
	})
}

// eventually waits until ok returns true.
func (c *certNode) eventually(ok func() bool) {
	c.Helper()
	wait.Until(c, 20*time.Second, c.Name(), func() error {
		if !ok() {
			return errors.New("the condition isn't met")
		}
		return nil
	})
}

// Web pages of other sites can't use the browser's certificate to change something.
func TestCrossSiteWritesWithCertificateAreRefused(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		c := startCertNode(t)
		root := c.clientWith(issue(c.ca, "root", nil))
		body := `{"subject":"eve","right":"admin","pattern":"**"}`
		for _, header := range []string{"Sec-Fetch-Site: cross-site", "Origin: https://evil.example"} {
			c.want(c.send(root, "POST", "/api/v1/access/grant", body, header), 403, "another site")
			c.want(c.send(root, "POST", "/v2/team/app/blobs/uploads/", "", header), 403, "another site")
		}
		c.want(c.send(root, "POST", "/api/v1/access/grant", body, "Origin: "+c.node.URL()), 200)
	})
}

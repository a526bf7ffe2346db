package node

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

const advice = "pier user add admin"

// A new registry that is reachable from other machines responds with 401 and setup advice, unless it runs with --open.
// Once it has a user, it always requires authentication.
func TestNewRegistryStartsClosed(t *testing.T) {
	tier.Full(t)

	for name, x := range map[string]struct {
		listen string
		access config.Access
		closed bool
	}{
		"loopback":        {"127.0.0.1:0", config.Access{}, false},
		"all addresses":   {"0.0.0.0:0", config.Access{}, true},
		"public-url":      {"127.0.0.1:0", config.Access{PublicURL: "https://registry.lan"}, true},
		"trusted-proxies": {"127.0.0.1:0", config.Access{TrustedProxies: []string{"10.0.0.0/8"}}, true},
		"open":            {"0.0.0.0:0", config.Access{Open: true}, false},
	} {
		bubble.Serial(t, func(t *testing.T) {
			n := startNode(t, func(c *config.Config) { c.Listen, c.Access = x.listen, x.access })
			_, port, _ := net.SplitHostPort(n.Address())

			get := func(host, path string) (*http.Response, string) {
				r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://127.0.0.1:"+port+path, nil)
				r.Host = host
				r.Header.Set("Accept", "text/html")
				resp, err := clientOf(t, n, nil).Do(r)
				if err != nil {
					t.Fatal(err)
				}
				defer func() { _ = resp.Body.Close() }()
				body, _ := io.ReadAll(resp.Body)
				return resp, string(body)
			}

			for _, host := range []string{"localhost", "192.0.2.1"} {
				for _, path := range []string{"/v2/", "/v2/_catalog", "/"} {
					resp, body := get(host, path)
					if (resp.StatusCode == 401) != x.closed || (x.closed && !strings.Contains(body, advice)) {
						t.Errorf("%s: GET %s%s = %s: %.200s, want a 401 with advice: %t",
							name, host, path, resp.Status, body, x.closed)
					}
					if x.closed && path != "/" && resp.Header.Get("WWW-Authenticate") == "" {
						t.Errorf("%s: GET %s%s returned no WWW-Authenticate header, want one so that clients show the setup advice",
							name, host, path)
					}
				}
				if resp, _ := get(host, "/readyz"); resp.StatusCode != 200 {
					t.Errorf("%s: GET /readyz = %s, want 200", name, resp.Status)
				}
			}

			root := client.UserRequest{Name: "root", Password: "correct horse"}
			if _, err := client.AddUser.Do(t.Context(), controlOf(n), root); err != nil {
				t.Fatal(err)
			}
			if resp, body := get("localhost", "/v2/"); resp.StatusCode != 401 || strings.Contains(body, advice) {
				t.Errorf("%s: GET /v2/ after adding a user = %s: %s, want a 401 without advice",
					name, resp.Status, body)
			}
			if resp, _ := get("192.0.2.1", "/v2/"); resp.Header.Get("WWW-Authenticate") != "" {
				t.Errorf("%s: GET /v2/ for a remote host over plain HTTP returned a login challenge, want none", name)
			}
		})
	}
}

// localRequests are the ends of requests that arrive from a loopback address, by their sender.
var localRequests = map[string]string{
	"a local client":              "HTTP/1.1\r\nHost: localhost:5000",
	"nginx without settings":      "HTTP/1.0\r\nHost: 127.0.0.1:5000",
	"a proxy that keeps the host": "HTTP/1.1\r\nHost: registry.lan",
	"a proxy that adds a header":  "HTTP/1.1\r\nHost: 127.0.0.1:5000\r\nX-Forwarded-For: 192.0.2.1",
}

// rawStatus sends a GET request that ends like one of localRequests, and returns the status of the response.
func rawStatus(t *testing.T, n *Node, path, end string) int {
	t.Helper()

	dial := clientOf(t, n, nil).Transport.(*http.Transport).DialContext
	conn, err := dial(t.Context(), "tcp", n.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()

	fmt.Fprintf(conn, "GET %s %s\r\n\r\n", path, end)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode
}

// A proxy on the node's machine must not publish a registry that has never had a user, or has lost its users.
func TestLocalProxyReachesOnlyADeliberatelyOpenRegistry(t *testing.T) {
	for _, how := range []string{"not opened", "--open", "pier access disable"} {
		bubble.Serial(t, func(t *testing.T) {
			n := startNode(t, func(c *config.Config) { c.Access.Open = how == "--open" })
			if how == "pier access disable" {
				if err := client.DisableAccess.Run(t.Context(), controlOf(n), client.None{}); err != nil {
					t.Fatal(err)
				}
			}

			for sender, end := range localRequests {
				want := http.StatusOK
				if how == "not opened" && sender != "a local client" {
					want = http.StatusForbidden
				}

				for _, path := range []string{"/v2/_catalog", "/metrics", "/api/v1/events", "/"} {
					if got := rawStatus(t, n, path, end); got != want {
						t.Errorf("%s: GET %s from %s = %d, want %d", how, path, sender, got, want)
					}
				}
			}
		})
	}
}

// Neither a loopback address nor public repositories replace a login.
func TestMetricsNeedALoginUnlessTheyArePublic(t *testing.T) {
	for _, isPublic := range []bool{false, true} {
		bubble.Serial(t, func(t *testing.T) {
			n := startNode(t, func(c *config.Config) { c.Access.MetricsPublic = isPublic })

			root := client.UserRequest{Name: "root", Password: "correct horse"}
			if _, err := client.AddUser.Do(t.Context(), controlOf(n), root); err != nil {
				t.Fatal(err)
			}
			everyone := client.Grant{Subject: "anonymous", Right: "pull", Pattern: "**"}
			if err := client.AddGrant.Run(t.Context(), controlOf(n), everyone); err != nil {
				t.Fatal(err)
			}

			for sender, end := range localRequests {
				if got := rawStatus(t, n, "/metrics", end); (got == http.StatusOK) != isPublic {
					t.Errorf("GET /metrics from %s = %d with metrics-public=%t, want 200 only with it", sender, got, isPublic)
				}
			}
		})
	}
}

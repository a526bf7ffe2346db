package node

import (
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
					if (resp.StatusCode == 401) != x.closed || strings.Contains(body, "--open") != x.closed {
						t.Errorf("%s: GET %s%s = %s: %.200s, want a 401 that mentions --open: %t",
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
			if resp, body := get("localhost", "/v2/"); resp.StatusCode != 401 || strings.Contains(body, "--open") {
				t.Errorf("%s: GET /v2/ after adding a user = %s: %s, want a 401 that doesn't mention --open",
					name, resp.Status, body)
			}
			if resp, _ := get("192.0.2.1", "/v2/"); resp.Header.Get("WWW-Authenticate") != "" {
				t.Errorf("%s: GET /v2/ for a remote host over plain HTTP returned a login challenge, want none", name)
			}
		})
	}
}

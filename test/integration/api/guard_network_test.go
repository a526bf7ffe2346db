package api

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api"
	"pier/api/apierr"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// A registry without authentication rejects requests for unknown host names. This defeats DNS rebinding, in which an
// attacker's host name resolves to the registry's machine.
func TestOpenRegistryRejectsUnknownHostNames(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		for host, status := range map[string]int{
			"registry.lan:5000": 200, "127.0.0.1:5000": 200, "[::1]:5000": 200, "localhost": 200, "evil.example": 403,
			"evil.example:5000": 403,
		} {
			r := httptest.NewRequest("GET", "/v2/", nil)
			r.Host = host
			w := httptest.NewRecorder()
			if f.Nodes[0].API.Handler().ServeHTTP(w, r); w.Code != status {
				t.Errorf("GET /v2/ with the host %s = %d %s, want %d", host, w.Code, w.Body, status)
			}
		}
	})
}

// Cross-site write requests from a browser are rejected even if anonymous callers may change images.
func TestAnonymousCrossSiteWritesAreRejected(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, nil)
		f.User("root")
		f.Grant("anonymous", "push:open/**", "delete:open/**")
		f.Grant("anonymous", "pull:open/**")
		push := "/v2/open/app/blobs/uploads/?digest=" + digest.FromString("x").String()
		f.Want(f.Do("POST", push, []byte("x")), 201, "")
		remove, body := "/api/v1/images/delete?repository=open/app", []byte(`{"repository":"open/app","tags":[{"tag":"1"}]}`)
		f.Want(f.Do("POST", remove, body), 404, apierr.ManifestUnknown)
		for _, header := range []string{"Sec-Fetch-Site: cross-site", "X-Forwarded-Host: evil.example"} {
			f.Want(f.Do("POST", push, []byte("x"), header), 403, apierr.Denied)
			f.Want(f.Do("POST", remove, body, header), 403, apierr.Denied)
			f.Want(f.Do("GET", "/v2/open/app/tags/list", nil, header), 200, "")
		}
	})
}

func TestForwardedHeadersOfTrustedProxiesAreUsed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, func(c *api.Config) {
			c.Access.Proxies = apitest.Prefixes("127.0.0.0/8",
				"10.0.0.0/8")
		})
		f.User("root")

		got := f.Do("GET", "/v2/", nil, "X-Forwarded-Host: registry.example", "X-Forwarded-Proto: https")
		f.WantHeader(got, "WWW-Authenticate: "+`Bearer realm="https://registry.example/token",service="pier"`)

		// With several proxies, each adds the host name of its request. The first one is the name that the client used.
		got = f.Do("GET", "/v2/", nil, "X-Forwarded-Host: registry.example, inner.example:5000",
			"X-Forwarded-Proto: https,http")
		f.WantHeader(got, "WWW-Authenticate: "+`Bearer realm="https://registry.example/token",service="pier"`)

		r, err := http.NewRequestWithContext(t.Context(), "GET", "http://x", nil)
		f.Must(r, err)
		r.RemoteAddr = "127.0.0.1:5"
		for chain, want := range map[string]string{
			"192.0.2.66, 192.0.2.7, 10.1.2.3": "192.0.2.7", "192.0.2.66:1, 192.0.2.7:5678, 10.1.2.3:80": "192.0.2.7",
			"2001:db8::66,2001:db8::7": "2001:db8::7", "[2001:db8::7]:5678, 10.1.2.3": "2001:db8::7",
			"192.0.2.66, nonsense": "127.0.0.1",
		} {
			r.Header.Set("X-Forwarded-For", chain)
			if got := f.Nodes[0].Access.Address(r); got != want {
				t.Errorf("client address for X-Forwarded-For %q = %s, want %s", chain, got, want)
			}
		}

		r.RemoteAddr = "192.0.2.9:5"
		if got := f.Nodes[0].Access.Address(r); got != "192.0.2.9" {
			t.Errorf("address of an untrusted client that sends X-Forwarded-For = %s, want 192.0.2.9", got)
		}
	})
}

// On an unencrypted connection from another machine, the node neither asks for a password nor checks one.
func TestNoPasswordIsAskedInPlaintext(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, func(c *api.Config) {
			c.Access.RequireHTTPS, c.Access.Proxies = true, apitest.Prefixes("127.0.0.0/8")
		})
		f.User("root")
		f.Grant("anonymous", "pull:public/**")
		away := "X-Forwarded-Host: registry.lan"
		for _, r := range [][]string{{"GET", "/v2/"}, {"GET", "/v2/", f.As("root")}, {"GET", "/token",
			f.As("root")}, {"POST", "/token"}} {
			got := f.Want(f.Do(r[0], r[1], nil, append(r[2:], away)...), 426, apierr.Denied)
			if got.Header.Get("WWW-Authenticate") != "" {
				t.Errorf("the plaintext request %v got a login challenge, want none", r)
			}
		}
		f.Want(f.Do("GET", "/v2/public/app/manifests/1", nil, away), 404, apierr.ManifestUnknown)
		f.Want(f.Do("GET", "/v2/", nil, f.As("root")), 200, "")
	})
}

// With DNS rebinding, an attacker's host name resolves to the proxy, which forwards it to the node. The node must
// reject the unknown name, even if the proxy isn't trusted or appends the name to a header that the attacker has set.
func TestUnknownHostNamesAreRejectedBehindAProxy(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for _, proxies := range []string{"127.0.0.0/8", "192.0.2.0/24"} {
			f := apitest.New(t, 1, func(c *api.Config) { c.Access.Proxies = apitest.Prefixes(proxies) })
			for _, x := range []struct{ host, forwarded string }{
				{"evil.example", "evil.example"}, {"pier:5000", "evil.example"}, {"pier:5000", "registry.lan, evil.example"},
			} {
				r, err := http.NewRequestWithContext(t.Context(), "POST", f.Nodes[0].URL+"/v2/a/blobs/uploads/", nil)
				f.Must(r, err)
				r.Host = x.host
				r.Header.Set("X-Forwarded-Host", x.forwarded)

				resp, err := f.Client.Do(r)
				f.Must(resp, err)
				if _ = resp.Body.Close(); resp.StatusCode != 403 {
					t.Errorf("status with Host %s and X-Forwarded-Host %s = %d, want 403", x.host, x.forwarded, resp.StatusCode)
				}
			}
		}
	})
}

package api

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"pier/api/apierr"
	"pier/fsm"
)

// An open registry rejects a web page whose host name resolves to this machine.
func TestForeignNamesOfAnOpenRegistry(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, nil)
	for host, status := range map[string]int{
		"registry.lan:5000": 200, "127.0.0.1:5000": 200, "[::1]:5000": 200, "localhost": 200, "evil.example": 403,
		"evil.example:5000": 403,
	} {
		r := httptest.NewRequest("GET", "/v2/", nil)
		r.Host = host
		w := httptest.NewRecorder()
		if f.nodes[0].api.Handler().ServeHTTP(w, r); w.Code != status {
			t.Errorf("%s: %d %s", host, w.Code, w.Body)
		}
	}
}

// Where anonymous callers can change images, web pages of other sites can't.
func TestAnonymousChangesFromOtherSites(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, nil)
	f.user("root")
	f.grant("anonymous", "push:open/**", "delete:open/**")
	f.grant("anonymous", "pull:open/**")
	push := "/v2/open/app/blobs/uploads/?digest=" + digest.FromString("x").String()
	f.want(f.do("POST", push, []byte("x")), 201, "")
	remove, body := "/api/v1/images/delete?repository=open/app", []byte(`{"repository":"open/app","tags":[{"tag":"1"}]}`)
	f.want(f.do("POST", remove, body), 404, apierr.ManifestUnknown)
	for _, header := range []string{"Sec-Fetch-Site: cross-site", "X-Forwarded-Host: evil.example"} {
		f.want(f.do("POST", push, []byte("x"), header), 403, apierr.Denied)
		f.want(f.do("POST", remove, body, header), 403, apierr.Denied)
		f.want(f.do("GET", "/v2/open/app/tags/list", nil, header), 200, "")
	}
}

func TestTrustedProxy(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, func(c *Config) { c.Access.Proxies = mustPrefixes(t, "127.0.0.0/8", "10.0.0.0/8") })
	f.user("root")
	got := f.do("GET", "/v2/", nil, "X-Forwarded-Host: registry.example", "X-Forwarded-Proto: https")
	f.wantHeader(got, "WWW-Authenticate: "+`Bearer realm="https://registry.example/token",service="pier"`)
	// With several proxies, each adds the host name of its request. The first one is the name that the client used.
	got = f.do("GET", "/v2/", nil, "X-Forwarded-Host: registry.example, inner.example:5000",
		"X-Forwarded-Proto: https,http")
	f.wantHeader(got, "WWW-Authenticate: "+`Bearer realm="https://registry.example/token",service="pier"`)
	r, err := http.NewRequestWithContext(t.Context(), "GET", "http://x", nil)
	f.must(r, err)
	r.RemoteAddr = "127.0.0.1:5"
	for chain, want := range map[string]string{
		"192.0.2.66, 192.0.2.7, 10.1.2.3": "192.0.2.7", "192.0.2.66:1, 192.0.2.7:5678, 10.1.2.3:80": "192.0.2.7",
		"2001:db8::66,2001:db8::7": "2001:db8::7", "[2001:db8::7]:5678, 10.1.2.3": "2001:db8::7",
		"192.0.2.66, nonsense": "127.0.0.1",
	} {
		r.Header.Set("X-Forwarded-For", chain)
		if got := f.nodes[0].api.access.Address(r); got != want {
			t.Errorf("the source of %s is %s, want %s", chain, got, want)
		}
	}
	r.RemoteAddr = "192.0.2.9:5"
	if got := f.nodes[0].api.access.Address(r); got != "192.0.2.9" {
		t.Errorf("the source is %s: the header of an untrusted client counts", got)
	}
}

// If others could read a password on its way, clients aren't asked for one, and none is checked.
func TestNoPasswordIsAskedInPlaintext(t *testing.T) {
	t.Parallel()
	f := withAccess(t, 1, func(c *Config) {
		c.Access.RequireHTTPS, c.Access.Proxies = true, mustPrefixes(t, "127.0.0.0/8")
	})
	f.user("root")
	f.grant("anonymous", "pull:public/**")
	away := "X-Forwarded-Host: registry.lan"
	for _, r := range [][]string{{"GET", "/v2/"}, {"GET", "/v2/", "Authorization: " + basic(f, "root")}, {"GET", "/token",
		"Authorization: " + basic(f, "root")}, {"POST", "/token"}} {
		got := f.want(f.do(r[0], r[1], nil, append(r[2:], away)...), 426, apierr.Denied)
		if got.Header.Get("WWW-Authenticate") != "" {
			t.Errorf("%v is asked for a login", r)
		}
	}
	f.want(f.do("GET", "/v2/public/app/manifests/1", nil, away), 404, apierr.ManifestUnknown)
	f.want(f.do("GET", "/v2/", nil, "Authorization: "+basic(f, "root")), 200, "")
}

// containerd asks a mirror for images of other registries. The node must not answer with its own image of the same
// name.
func TestMirrorRequestsOfOtherRegistries(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1, func(c *Config) { c.Access.Names = func() []string { return []string{"registry.lan"} } })
	f.must(f.nodes[0].log.Propose(t.Context(), fsm.PutManifest{
		Repo: "team/app", Digest: digest.FromBytes(emptyIndex()), MediaType: fsm.TypeOCIIndex, Body: emptyIndex(),
		Tags: []fsm.Tag{"1"},
	}))
	f.must(f.nodes[0].log.Propose(t.Context(), fsm.BootNode{ID: "node-0", API: "pier-0.example:5000", Epoch: 2}))
	for ns, status := range map[string]int{
		"quay.io": 404, "docker.io": 404, "registry.lan.evil": 404, "": 200, "registry.lan": 200, "registry.lan:5000": 200,
		"pier-0.example:5000": 200, strings.TrimPrefix(f.nodes[0].url, "http://"): 200,
	} {
		for _, path := range []string{
			"/v2/team/app/manifests/1", "/v2/team/app/manifests/" + digest.FromBytes(emptyIndex()).String(),
		} {
			if got := f.do("GET", path+"?ns="+url.QueryEscape(ns), nil); got.StatusCode != status {
				t.Errorf("%s for %q: %d %s", path, ns, got.StatusCode, got.body)
			}
		}
	}
}

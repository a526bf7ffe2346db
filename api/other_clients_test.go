package api_test

import (
	"strings"
	"testing"

	"pier/api"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

// Ollama gets an absolute URL for an upload, and a Location header with a blob, because it needs both. Other clients
// get relative paths, which work behind any proxy.
func TestUploadAndBlobLocationsSuitOllama(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		for origin, headers := range map[string][]string{
			f.Nodes[1].URL:          nil,
			"https://pier.lan":      {"X-Forwarded-Proto: https", "X-Forwarded-Host: pier.lan, inner.lan"},
			"https://pier.lan:8443": {`Forwarded: for=192.0.2.1;proto=https;host="pier.lan:8443", host=inner.lan`},
		} {
			started := f.Want(f.DoOn(f.Nodes[1], "POST", "/v2/a/blobs/uploads/", nil, headers...), 202, "")
			f.WantHeader(started, "Docker-Upload-Location: "+origin+started.Header.Get("Location"))
			path := f.Begin(f.Nodes[0], "a", "")
			relayed := f.Want(f.DoOn(f.Nodes[1], "PATCH", path, "x", headers...), 202, "")
			f.WantHeader(relayed, "Location: "+path, "Docker-Upload-Location: "+origin+path)
		}
		blob := "/v2/a/blobs/" + f.PushBlob(f.Nodes[0], "a", []byte("layer")).String()
		f.WantHeader(f.Want(f.Do("GET", blob, nil), 200, ""), "Location: "+blob,
			"Docker-Distribution-Api-Version: registry/2.0")
	})
}

func TestMalformedUploadRequestsAreTolerated(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 2, nil)
		d := apitest.DigestOf([]byte("x"))
		for _, query := range []string{"&digest=" + d, "?digest=" + strings.Replace(d, ":", "%253A", 1), "/?digest=" + d} {
			f.Want(f.DoOn(f.Nodes[1], "PUT", f.Begin(f.Nodes[0], "a/b", "")+query, "x"), 201, "")
		}
		f.Want(f.Do("POST", "/v2/c/blobs/uploads/?from=a%252Fb&mount="+d, nil), 201, "")
		f.Want(f.Do("PUT", f.Begin(f.Nodes[0], "a", "")+"?digest="+apitest.SomeDigest, nil, "Content-Range: 0--1"), 201, "")
	})
}

func TestCORSAllowsOnlyListedOrigins(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, func(c *api.Config) { c.CORSOrigins = []string{"https://UI.lan:443/"} })
		f.User("root")
		const listed, other, site = "Origin: https://ui.lan", "Origin: https://evil.lan", "Sec-Fetch-Site: cross-site"
		const allowed, refused = "Access-Control-Allow-Origin: https://ui.lan", "Access-Control-Allow-Origin: "
		preflight := f.Do("OPTIONS", "/v2/a/manifests/t", nil, listed, "Access-Control-Request-Headers: authorization")
		f.WantHeader(f.Want(preflight, 204, ""), allowed, "Access-Control-Allow-Headers: authorization")
		challenge := f.Do("GET", "/v2/", nil, listed, site)
		f.WantHeader(challenge, allowed)
		if !strings.Contains(challenge.Header.Get("Access-Control-Expose-Headers"), "WWW-Authenticate") {
			t.Errorf("CORS response headers = %v, want WWW-Authenticate in Access-Control-Expose-Headers", challenge.Header)
		}
		f.WantHeader(f.Want(f.Do("GET", "/token", nil, listed, site, f.As("root")), 200, ""), allowed)
		f.Want(f.Do("POST", "/v2/a/blobs/uploads/", nil, listed, site, f.As("root")), 202, "")

		f.WantHeader(f.Do("GET", "/v2/", nil, other, site), refused)
		f.WantHeader(f.Do("GET", "/api/v1/cluster/status", nil, listed, site, f.As("root")), refused)
		if got := f.Do("POST", "/v2/a/blobs/uploads/", nil, other, site, f.As("root")); got.StatusCode != 403 {
			t.Errorf("status of an upload from another site: %s, want 403", got.Status)
		}
	})
}

// Allowing the CORS origin * must not let other sites send requests with the password that the browser has stored.
func TestWildcardCORSOriginAllowsNoCredentials(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithAccess(t, 1, func(c *api.Config) { c.CORSOrigins = []string{"*"} })
		f.User("root")
		got := f.Do("POST", "/v2/a/blobs/uploads/", nil, "Origin: https://any.lan", "Sec-Fetch-Site: cross-site",
			f.As("root"))
		f.WantHeader(got, "Access-Control-Allow-Origin: *", "Access-Control-Allow-Credentials: ")
		if got.StatusCode != 403 {
			t.Errorf("status of an upload from another site: %s, want 403", got.Status)
		}
	})
}

package httpguard

import (
	"crypto/tls"
	"net/http/httptest"
	"net/netip"
	"testing"
)

// parseCIDRs parses networks in CIDR notation.
func parseCIDRs(all ...string) []netip.Prefix {
	var out []netip.Prefix
	for _, s := range all {
		out = append(out, netip.MustParsePrefix(s))
	}
	return out
}

// quote removes characters that could end the quoted string.
func TestQuoteRemovesUnsafeCharacters(t *testing.T) {
	for s, want := range map[string]string{
		"": `""`, "a b~!": `"a b~!"`, "a\"b": `"ab"`, `a\b`: `"ab"`, "a\r\nb\x00\x1f\x7f": `"ab"`, "über": `"ber"`,
	} {
		if got := quote(s); got != want {
			t.Errorf("quote(%q) = %s, want %s", s, got, want)
		}
	}
}

// The X-Forwarded-* headers count only in requests from a trusted proxy.
func TestForwardedHeadersNeedATrustedProxy(t *testing.T) {
	proxied := Network{Proxies: parseCIDRs("10.0.0.0/8", "2001:db8::/32")}
	public := Network{PublicURL: "https://registry.example/"}

	for _, x := range []struct {
		network        Network
		remote         string
		tls            bool
		headers        [3]string // X-Forwarded-Proto, X-Forwarded-Host and X-Forwarded-For
		origin, source string
	}{
		{proxied, "192.0.2.1:5", false, [3]string{}, "http://here:5000", "192.0.2.1"},
		{proxied, "192.0.2.1:5", true, [3]string{}, "https://here:5000", "192.0.2.1"},
		{proxied, "192.0.2.1:5", false, [3]string{"https", "evil", "192.0.2.7"}, "http://here:5000", "192.0.2.1"},
		{proxied, "10.0.0.1:5", false, [3]string{"https", "there", "192.0.2.7"}, "https://there", "192.0.2.7"},
		{proxied, "10.0.0.1:5", true, [3]string{"http", "", ""}, "http://here:5000", "10.0.0.1"},
		{proxied, "10.0.0.1:5", true, [3]string{"gopher", "", "x"}, "https://here:5000", "10.0.0.1"},
		{proxied, "[2001:db8::1]:5", false, [3]string{"", "", "192.0.2.66, junk, 10.0.0.2"}, "http://here:5000", "10.0.0.2"},
		{proxied, "[::ffff:10.0.0.1]:5", false, [3]string{"", "", "192.0.2.66, 192.0.2.7, 10.0.0.2"}, "http://here:5000",
			"192.0.2.7"},
		{proxied, "@", false, [3]string{"https", "evil", "192.0.2.7"}, "http://here:5000", "@"},
		{Network{}, "10.0.0.1:5", false, [3]string{"https", "evil", "192.0.2.7"}, "http://here:5000", "10.0.0.1"},
		{public, "10.0.0.1:5", false, [3]string{"http", "evil", ""}, "https://registry.example", "10.0.0.1"},
	} {
		r := httptest.NewRequest("GET", "http://here:5000/v2/", nil)
		r.RemoteAddr, r.TLS = x.remote, nil
		if x.tls {
			r.TLS = &tls.ConnectionState{}
		}
		for i, name := range []string{"X-Forwarded-Proto", "X-Forwarded-Host", "X-Forwarded-For"} {
			if x.headers[i] != "" {
				r.Header.Set(name, x.headers[i])
			}
		}

		if origin, source := x.network.origin(r), x.network.Address(r); origin != x.origin || source != x.source {
			t.Errorf("request from %s (TLS %v, headers %q): origin and address = %s, %s, want %s, %s",
				x.remote, x.tls, x.headers, origin, source, x.origin, x.source)
		}
	}
}

// Over HTTP a client may log in only if the password stays on the node's machine: the client uses a loopback address,
// perhaps that of a container's published port, and no proxy.
func TestPlaintextLoginsAreAllowedOnlyOverLoopback(t *testing.T) {
	plain := Network{RequireHTTPS: true, Proxies: parseCIDRs("10.0.0.0/8")}

	for _, x := range []struct {
		remote, host, forwarded string
		tls, exposed            bool
	}{
		{"192.0.2.1:5", "registry.lan:5000", "", false, true}, {"192.0.2.1:5", "192.0.2.2", "", false, true},
		{"192.0.2.1:5", "registry.lan", "", true, false},
		{"172.17.0.1:5", "localhost:5000", "", false, false}, {"172.17.0.1:5", "127.0.0.1:5001", "", false, false},
		{"172.17.0.1:5", "[::1]:5000", "", false, false},
		{"172.17.0.1:5", "localhost.evil.example", "", false, true}, {"127.0.0.1:5", "registry.lan:5000", "", false, true},
		{"10.0.0.1:5", "registry.lan", "https", false, false}, {"10.0.0.1:5", "registry.lan", "http", false, true},
		{"192.0.2.1:5", "registry.lan", "https", false, true},
		{"127.0.0.1:5", "registry.lan", "https", false, false}, {"127.0.0.1:5", "registry.lan", "http", false, true},
		{"127.0.0.1:5", "127.0.0.1:5000", "http", false, true},
		{"127.0.0.1:5", "127.0.0.1:5000", "", false, false}, {"10.0.0.1:5", "registry.lan", "http", true, true},
		{"127.0.0.1:5", "registry.lan", "http", true, true},
	} {
		r := httptest.NewRequest("GET", "http://"+x.host+"/v2/", nil)
		r.RemoteAddr, r.TLS = x.remote, nil
		if x.tls {
			r.TLS = &tls.ConnectionState{}
		}
		if x.forwarded != "" {
			r.Header.Set("X-Forwarded-Proto", x.forwarded)
		}

		if got := plain.isExposed(r); got != x.exposed {
			t.Errorf("isExposed for %+v = %v, want %v", x, got, x.exposed)
		}
	}
}

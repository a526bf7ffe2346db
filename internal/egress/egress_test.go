package egress

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"testing"
)

func TestNetworkOfClassifiesAddresses(t *testing.T) {
	for want, addrs := range map[Network]string{
		Public:   "8.8.8.8 2001:4860:4860::8888 64:ff9b::808:808",
		Private:  "10.0.0.1 172.16.0.1 192.168.1.1 100.64.0.1 fc00::1 ::ffff:10.0.0.1 64:ff9b::a00:1",
		Loopback: "127.0.0.1 127.1.2.3 ::1 ::ffff:127.0.0.1",
		Metadata: "169.254.169.254 fe80::1%eth0 fd00:ec2::254 100.100.100.200 0.0.0.0 :: 64:ff9b::a9fe:a9fe",
	} {
		for addr := range strings.FieldsSeq(addrs) {
			if got := NetworkOf(netip.MustParseAddr(addr)); got != want {
				t.Errorf("NetworkOf(%s) = %d, want %d", addr, got, want)
			}
		}
	}
}

func TestRefusingProxyIsNamed(t *testing.T) {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusForbidden)
	}))
	defer proxy.Close()

	address := proxy.Listener.Addr().String()
	transport := NewTransport(Loopback, "", nil)
	transport.Proxy = http.ProxyURL(&url.URL{Scheme: "http", Host: address, User: url.UserPassword("pier", "secret")})

	response, err := (&http.Client{Transport: transport}).Get("https://registry.example/v2/")
	if err == nil {
		_ = response.Body.Close()
	}

	message := fmt.Sprint(err)
	if !strings.Contains(message, "the proxy "+address) || !strings.Contains(message, "NO_PROXY") ||
		strings.Contains(message, "secret") {
		t.Errorf("a request that the proxy refuses = %v, want an error with the proxy and NO_PROXY, but no password", err)
	}
}

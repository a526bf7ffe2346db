package egress

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"sync"
	"syscall"
	"time"

	"oras.land/oras-go/v2/registry/remote/auth"

	"pier/internal/cafile"
)

// Network classifies IP addresses by how internal they are. A higher value is more internal, and so more sensitive.
type Network int

// These are the classes of addresses, from the least to the most internal.
const (
	Public Network = iota
	Private
	Loopback
	// Metadata covers link-local addresses and the metadata services of cloud providers, which hand out credentials.
	Metadata
)

// connectTimeout is the time allowed for establishing a TCP connection, and again for the TLS handshake.
const connectTimeout = 30 * time.Second

// NetworkOf classifies an IP address. An IPv4-mapped or NAT64 address counts as the IPv4 address that it contains.
func NetworkOf(addr netip.Addr) Network {
	addr = addr.Unmap().WithZone("")
	nat64 := netip.MustParsePrefix("64:ff9b::/96")
	if nat64.Contains(addr) {
		addr = netip.AddrFrom4([4]byte(addr.AsSlice()[12:]))
	}

	contains := func(p netip.Prefix) bool { return p.Contains(addr) }
	switch {
	case addr.IsLoopback():
		return Loopback
	case slices.ContainsFunc(auth.DefaultBlockedRealmPrefixes(), contains):
		return Metadata
	case slices.ContainsFunc(auth.PrivateRealmPrefixes(), contains):
		return Private
	}
	return Public
}

// LookUp resolves a host name or IP address, and returns the most internal Network among its addresses. If the DNS
// lookup fails, LookUp returns Public and the resolver's error.
func LookUp(ctx context.Context, host string) (Network, error) {
	if addr, err := netip.ParseAddr(host); err == nil {
		return NetworkOf(addr), nil
	}

	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return Public, err
	}

	innermost := Public
	for _, addr := range addrs {
		innermost = max(innermost, NetworkOf(addr))
	}

	return innermost, nil
}

// admit returns an error if an address is more internal than n.
func (n Network) admit(addr netip.Addr) error {
	if NetworkOf(addr) > n {
		return fmt.Errorf("refusing to connect to the internal address %s", addr)
	}
	return nil
}

// DialFunc opens a network connection, like net.Dialer.DialContext.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// NewTransport returns an HTTP transport that refuses to connect to addresses that are more internal than allowed. It
// checks the resolved address of every connection, so DNS rebinding can't bypass the check.
//
// The transport uses the proxy that the environment specifies. It trusts the system's CAs and the PEM certificates in
// ca, which may be empty. dial is normally nil; tests can set it to replace the network, which also disables the check
// of resolved addresses.
func NewTransport(allowed Network, ca string, dial DialFunc) *http.Transport {
	g := &guard{allowed: allowed}
	if dial == nil {
		dial = g.dial
	}

	return &http.Transport{
		Proxy:                  g.proxy,
		OnProxyConnectResponse: ExplainProxyRefusal,
		DialContext:            dial,
		TLSClientConfig:        &tls.Config{RootCAs: rootCAs(ca)},
		TLSHandshakeTimeout:    connectTimeout,
		DisableCompression:     true,
		MaxIdleConnsPerHost:    32,
		IdleConnTimeout:        time.Minute,
		MaxResponseHeaderBytes: 64 << 10,
	}
}

// ExplainProxyRefusal is an http.Transport.OnProxyConnectResponse that names the proxy which has refused a tunnel. The
// error of net/http would be only a word like "Forbidden".
func ExplainProxyRefusal(_ context.Context, proxy *url.URL, connect *http.Request, response *http.Response) error {
	if response.StatusCode == http.StatusOK {
		return nil
	}

	remedy := "allow that host at the proxy, or add it to NO_PROXY"
	if response.StatusCode == http.StatusProxyAuthRequired {
		remedy = "check the name and password in HTTPS_PROXY"
	}
	return fmt.Errorf("the proxy %s answered the request for a connection to %s with %d %s; %s",
		proxy.Host, connect.Host, response.StatusCode, http.StatusText(response.StatusCode), remedy)
}

// rootCAs returns the system's CAs plus the PEM certificates in ca. If ca is empty, it returns nil, so that crypto/tls
// loads the system's CAs only when a connection needs them.
func rootCAs(ca string) *x509.CertPool {
	if ca == "" {
		return nil
	}

	return cafile.SystemRootsWith(ca)
}

// guard checks the destinations of one transport.
type guard struct {
	allowed Network
	// proxies holds the host names of the proxies in use. They come from the node's environment, so they are trusted
	// and may be internal.
	proxies sync.Map
}

// proxy returns the proxy for a request, or nil for a direct connection. It also checks IP addresses in URLs, because
// dial never sees the destination of a proxied request.
func (g *guard) proxy(r *http.Request) (*url.URL, error) {
	host := r.URL.Hostname()
	if addr, err := netip.ParseAddr(host); err == nil {
		if err := g.allowed.admit(addr); err != nil {
			return nil, err
		}
	}

	proxy, err := http.ProxyFromEnvironment(r)
	if proxy != nil {
		g.proxies.Store(proxy.Hostname(), true)
		return proxy, err
	}

	// dial doesn't check connections to a proxy's host, so direct requests to that host must be stopped here.
	if _, isProxy := g.proxies.Load(host); isProxy {
		return nil, fmt.Errorf("refusing a direct request to %s, which is the HTTP proxy's host", host)
	}

	return nil, err
}

// dial opens a connection. Unless the host is a proxy, it checks each resolved IP address just before connecting to it.
func (g *guard) dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: connectTimeout}

	host, _, _ := net.SplitHostPort(address)
	if _, isProxy := g.proxies.Load(host); !isProxy {
		dialer.Control = func(_, resolved string, _ syscall.RawConn) error {
			destination, _ := netip.ParseAddrPort(resolved)
			return g.allowed.admit(destination.Addr())
		}
	}

	return dialer.DialContext(ctx, network, address)
}

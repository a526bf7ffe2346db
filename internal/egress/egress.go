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
)

// Network says how far inside an address is.
type Network int

// The kinds of networks, from outside to inside.
const (
	Public Network = iota
	Private
	Loopback
	// Metadata has the link-local addresses and the services of cloud providers that hand out credentials.
	Metadata
)

// connectTimeout bounds a connection attempt, and a TLS handshake.
const connectTimeout = 30 * time.Second

// NetworkOf returns the kind of network that an address is in.
func NetworkOf(addr netip.Addr) Network {
	addr = addr.Unmap().WithZone("")
	if nat64 := netip.MustParsePrefix("64:ff9b::/96"); nat64.Contains(addr) {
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

// LookUp returns the innermost network of a host's addresses.
func LookUp(ctx context.Context, host string) (Network, error) {
	if addr, err := netip.ParseAddr(host); err == nil {
		return NetworkOf(addr), nil
	}
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	inside := Public
	for _, addr := range addrs {
		inside = max(inside, NetworkOf(addr))
	}
	return inside, err
}

// admit returns an error if an address is further inside than n.
func (n Network) admit(addr netip.Addr) error {
	if NetworkOf(addr) > n {
		return fmt.Errorf("it leads to the inside address %s, which Pier refuses", addr)
	}
	return nil
}

// DialFunc connects to an address.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// NewTransport returns a transport that trusts ca (PEM, may be empty) and the system's CAs, uses the proxy of the
// environment, and refuses addresses that are further inside than the given network. It checks the address of each
// connection, so a name can't change its meaning after the check. dial is nil for the machine's network.
func NewTransport(inside Network, ca string, dial DialFunc) *http.Transport {
	var roots *x509.CertPool // nil reads the system's CAs only when a connection needs them
	if ca != "" {
		if roots, _ = x509.SystemCertPool(); roots == nil {
			roots = x509.NewCertPool()
		}
		roots.AppendCertsFromPEM([]byte(ca))
	}
	var proxies sync.Map // host names, which the operator has chosen
	return &http.Transport{
		Proxy: func(r *http.Request) (*url.URL, error) {
			if addr, err := netip.ParseAddr(r.URL.Hostname()); err == nil && inside.admit(addr) != nil {
				return nil, inside.admit(addr)
			}
			proxy, err := http.ProxyFromEnvironment(r)
			if _, isProxy := proxies.Load(r.URL.Hostname()); isProxy && proxy == nil {
				return nil, fmt.Errorf("it leads to the proxy %s itself, which Pier refuses", r.URL.Hostname())
			}
			if proxy != nil {
				proxies.Store(proxy.Hostname(), true)
			}
			return proxy, err
		},
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			if dial != nil {
				return dial(ctx, network, address)
			}
			dialer := net.Dialer{Timeout: connectTimeout}
			host, _, _ := net.SplitHostPort(address)
			if _, isProxy := proxies.Load(host); !isProxy {
				dialer.Control = func(_, address string, _ syscall.RawConn) error {
					to, _ := netip.ParseAddrPort(address)
					return inside.admit(to.Addr())
				}
			}
			return dialer.DialContext(ctx, network, address)
		},
		TLSClientConfig: &tls.Config{RootCAs: roots}, TLSHandshakeTimeout: connectTimeout, DisableCompression: true,
		MaxIdleConnsPerHost: 32, IdleConnTimeout: time.Minute, MaxResponseHeaderBytes: 64 << 10,
	}
}

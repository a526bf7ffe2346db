package access

import (
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// Network says how clients reach this registry.
type Network struct {
	// PublicURL is the URL of the registry; if it is empty, each request's own scheme and host are used.
	PublicURL string
	// Proxies are the addresses of trusted proxies. Their X-Forwarded-* headers say which client sent a request.
	Proxies []netip.Prefix
	// Names returns the host names of the registry.
	Names func() []string
	// RequireHTTPS refuses logins over HTTP, except from this machine.
	RequireHTTPS bool
}

// origin returns the scheme and host at which the client reached the registry.
func (n Network) origin(r *http.Request) string {
	if n.PublicURL != "" {
		return strings.TrimSuffix(n.PublicURL, "/")
	}
	scheme, host := n.requested(r)
	return scheme + "://" + host
}

// ClaimedOrigin returns the scheme and host at which the client reached the registry, by the headers of any proxy. A
// client can forge them, so use the result only in an answer to this client that no cache stores.
func (n Network) ClaimedOrigin(r *http.Request) string {
	if n.PublicURL != "" {
		return n.origin(r)
	}
	scheme, host := forwardedOrigin(r, true, true)
	return scheme + "://" + host
}

// HostName returns the host of a Host header or an address in lower case, without its port.
func HostName(address string) string {
	return strings.ToLower(strings.TrimSuffix(strings.Trim(HostOf(address), "[]"), "."))
}

// HostOf returns an address without its port.
func HostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return address
}

// IsOwnName reports whether clients reach this registry under the host name.
func (n Network) IsOwnName(host string) bool {
	if u, err := url.Parse(n.PublicURL); err == nil && host == HostName(u.Host) {
		return true
	}
	isHost := func(name string) bool { return strings.EqualFold(name, host) }
	return n.Names != nil && slices.ContainsFunc(n.Names(), isHost)
}

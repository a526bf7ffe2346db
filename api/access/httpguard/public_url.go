package httpguard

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
	// PublicURL is the registry's external URL. If it is empty, each request's own scheme and host are used.
	PublicURL string
	// Proxies are the addresses of trusted proxies. Their X-Forwarded-* headers say which client sent a request.
	Proxies []netip.Prefix
	// Names returns the host names of the registry.
	Names func() []string
	// RequireHTTPS rejects logins over plain HTTP, except from clients on this machine.
	RequireHTTPS bool
}

// origin returns the registry's base URL as the client sees it, in the form scheme://host.
func (n Network) origin(r *http.Request) string {
	if n.PublicURL != "" {
		return strings.TrimSuffix(n.PublicURL, "/")
	}

	scheme, host := n.requested(r)
	return scheme + "://" + host
}

// ClaimedOrigin returns the registry's base URL in the form scheme://host, based on the forwarding headers even if they
// don't come from a trusted proxy. A client can forge those headers, so use the result only in an uncached response to
// that client.
func (n Network) ClaimedOrigin(r *http.Request) string {
	if n.PublicURL != "" {
		return n.origin(r)
	}

	return forwardedScheme(r) + "://" + forwardedHost(r)
}

// HidesHost reports whether a proxy seems to have replaced the host that a remote client asked for. The client can't
// use the URLs that the node derives from such a host.
func (n Network) HidesHost(r *http.Request) bool {
	client := firstForwarded(r, "X-Forwarded-For")
	if n.PublicURL != "" || client == "" || isLoopback(client) {
		return false
	}

	// By default, nginx sends the name of its upstream block. In an image's name, a registry needs a dot or a port.
	_, host := n.requested(r)
	isBareName := !strings.ContainsAny(host, ".:")
	return isBareName || isLoopback(host)
}

func isLoopback(address string) bool {
	host := HostName(address)
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// HostName normalizes a Host header or a network address for comparison. It removes the port, IPv6 brackets and a
// trailing dot, and converts the rest to lower case.
func HostName(address string) string {
	host := strings.Trim(HostOf(address), "[]")
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// HostOf returns the host part of a host:port address. An address without a port is returned unchanged.
func HostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return address
}

// IsOwnName reports whether host is the host of the public URL, or one of the registry's other host names. Normalize
// host with HostName first.
func (n Network) IsOwnName(host string) bool {
	publicURL, err := url.Parse(n.PublicURL)
	if err == nil && host == HostName(publicURL.Host) {
		return true
	}

	if n.Names == nil {
		return false
	}

	return slices.ContainsFunc(n.Names(), func(name string) bool { return strings.EqualFold(name, host) })
}

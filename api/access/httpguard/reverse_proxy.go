package httpguard

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// requested returns the scheme and host that the client originally requested, before a trusted proxy forwarded the
// request. An untrusted proxy on this machine may also report the scheme, because a client that forges the scheme only
// exposes its own password.
func (n Network) requested(r *http.Request) (scheme, host string) {
	switch {
	case n.IsProxy(r.RemoteAddr):
		return forwardedScheme(r), forwardedHost(r)
	case fromLoopback(r):
		return forwardedScheme(r), r.Host
	default:
		return connectionScheme(r), r.Host
	}
}

func connectionScheme(r *http.Request) string {
	if r.TLS != nil {
		return "https"
	}

	return "http"
}

// forwardedScheme returns the scheme that the forwarding headers report, or else the scheme of the connection.
func forwardedScheme(r *http.Request) string {
	scheme := strings.ToLower(cmp.Or(firstForwarded(r, "X-Forwarded-Proto"), forwardedParameter(r, "proto")))
	if scheme == "http" || scheme == "https" {
		return scheme
	}

	return connectionScheme(r)
}

// forwardedHost returns the host that the forwarding headers report, or else the Host header.
func forwardedHost(r *http.Request) string {
	return cmp.Or(firstForwarded(r, "X-Forwarded-Host"), forwardedParameter(r, "host"), r.Host)
}

// forwardedParameter returns a parameter from the first proxy's entry in the Forwarded header (RFC 7239).
func forwardedParameter(r *http.Request, name string) string {
	for pair := range strings.SplitSeq(firstForwarded(r, "Forwarded"), ";") {
		key, value, _ := strings.Cut(strings.TrimSpace(pair), "=")
		if strings.EqualFold(key, name) {
			return strings.Trim(value, `"`)
		}
	}

	return ""
}

// firstForwarded returns the first entry of a comma-separated header. That entry was added by the proxy nearest to the
// client.
func firstForwarded(r *http.Request, header string) string {
	first, _, _ := strings.Cut(r.Header.Get(header), ",")
	return strings.TrimSpace(first)
}

// Address returns the client's IP address without a port. If a trusted proxy forwarded the request, this is the last
// address in X-Forwarded-For that doesn't belong to a trusted proxy.
func (n Network) Address(r *http.Request) string {
	address := HostOf(r.RemoteAddr)
	if !n.IsProxy(r.RemoteAddr) {
		return address
	}

	hops := strings.Split(strings.Join(r.Header.Values("X-Forwarded-For"), ","), ",")
	for _, hop := range slices.Backward(hops) {
		ip, err := netip.ParseAddr(HostOf(strings.TrimSpace(hop))) // Some proxies include the port.
		if err != nil {
			break
		}

		address = ip.String()
		if !n.IsProxy(address) {
			break
		}
	}

	return address
}

// IsProxy reports whether an IP address, with or without a port, belongs to a trusted proxy.
func (n Network) IsProxy(address string) bool {
	if len(n.Proxies) == 0 {
		return false
	}

	ip, err := netip.ParseAddr(HostOf(address))
	if err != nil {
		return false
	}

	return slices.ContainsFunc(n.Proxies, func(p netip.Prefix) bool { return p.Contains(ip.Unmap()) })
}

var forwardHeaders = []string{
	"X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "Forwarded", "Via", "X-Real-Ip",
}

// IsForwarded reports whether the request has any of the headers that proxies add.
func IsForwarded(r *http.Request) bool {
	return slices.ContainsFunc(forwardHeaders, func(name string) bool { return r.Header.Get(name) != "" })
}

// IsLocal reports whether a request comes directly from a client on this machine, rather than through a local proxy.
func IsLocal(r *http.Request) bool { return fromLoopback(r) && !IsForwarded(r) }

func fromLoopback(r *http.Request) bool { return isLoopback(r.RemoteAddr) }

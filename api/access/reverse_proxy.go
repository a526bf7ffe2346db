package access

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// requested returns the scheme and host of the client's own request, before a trusted proxy forwarded it. The scheme is
// also accepted from an untrusted proxy on this machine: a client that forges the scheme exposes only its own password.
func (n Network) requested(r *http.Request) (scheme, host string) {
	scheme, host = "http", r.Host
	if r.TLS != nil {
		scheme = "https"
	}
	trusted := n.IsProxy(r.RemoteAddr)
	if s := firstForwarded(r, "X-Forwarded-Proto"); (s == "http" || s == "https") && (trusted || fromLoopback(r)) {
		scheme = s
	}
	if h := firstForwarded(r, "X-Forwarded-Host"); h != "" && trusted {
		host = h
	}
	return scheme, host
}

// firstForwarded returns what the first of several proxies added to a header.
func firstForwarded(r *http.Request, header string) string {
	first, _, _ := strings.Cut(r.Header.Get(header), ",")
	return strings.TrimSpace(first)
}

// Address returns the client's address without a port. If a trusted proxy forwarded the request, this is the last
// address in X-Forwarded-For that is not a trusted proxy's.
func (n Network) Address(r *http.Request) string {
	address := HostOf(r.RemoteAddr)
	if !n.IsProxy(r.RemoteAddr) {
		return address
	}
	hops := strings.Split(strings.Join(r.Header.Values("X-Forwarded-For"), ","), ",")
	for i := len(hops) - 1; i >= 0; i-- {
		ip, err := netip.ParseAddr(HostOf(strings.TrimSpace(hops[i]))) // some proxies add the port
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

// IsProxy reports whether an address belongs to a trusted proxy.
func (n Network) IsProxy(address string) bool {
	if len(n.Proxies) == 0 {
		return false
	}
	ip, err := netip.ParseAddr(HostOf(address))
	return err == nil && slices.ContainsFunc(n.Proxies, func(p netip.Prefix) bool { return p.Contains(ip.Unmap()) })
}

var forwardHeaders = []string{
	"X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "Forwarded", "Via", "X-Real-Ip",
}

// isForwarded reports whether a proxy says that it forwarded the request.
func isForwarded(r *http.Request) bool {
	return slices.ContainsFunc(forwardHeaders, func(name string) bool { return r.Header.Get(name) != "" })
}

// IsLocal reports whether a request comes from this machine, and not through a proxy on it.
func IsLocal(r *http.Request) bool { return fromLoopback(r) && !isForwarded(r) }

func fromLoopback(r *http.Request) bool {
	ip, err := netip.ParseAddr(HostOf(r.RemoteAddr))
	return err == nil && ip.Unmap().IsLoopback()
}

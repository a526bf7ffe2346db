package access

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// requested returns the scheme and host of the client's own request, before a trusted proxy forwarded it. The scheme is
// also accepted from an untrusted proxy on this machine: a client that forges the scheme exposes only its own password.
func (n Network) requested(r *http.Request) (scheme, host string) {
	trusted := n.IsProxy(r.RemoteAddr)
	return forwardedOrigin(r, trusted || fromLoopback(r), trusted)
}

// forwardedOrigin returns the scheme and host of a request. The arguments say whether the headers of proxies count.
func forwardedOrigin(r *http.Request, trustScheme, trustHost bool) (scheme, host string) {
	scheme, host = "http", r.Host
	if r.TLS != nil {
		scheme = "https"
	}
	s := strings.ToLower(cmp.Or(firstForwarded(r, "X-Forwarded-Proto"), forwardedParameter(r, "proto")))
	if trustScheme && (s == "http" || s == "https") {
		scheme = s
	}
	if !trustHost {
		return scheme, host
	}
	host = cmp.Or(firstForwarded(r, "X-Forwarded-Host"), forwardedParameter(r, "host"), host)
	return scheme, host
}

// forwardedParameter returns a parameter that the first proxy has put into the header Forwarded (RFC 7239).
func forwardedParameter(r *http.Request, name string) string {
	for pair := range strings.SplitSeq(firstForwarded(r, "Forwarded"), ";") {
		if key, value, _ := strings.Cut(strings.TrimSpace(pair), "="); strings.EqualFold(key, name) {
			return strings.Trim(value, `"`)
		}
	}
	return ""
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

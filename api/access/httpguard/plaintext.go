package httpguard

import (
	"net/http"
	"net/netip"
	"strings"

	"pier/api/apierr"
)

// errPlaintext rejects a login over plain HTTP. Its status is 426, because a 401 would prompt clients to send a
// password. `docker pull` and `docker push` print the message, but `docker login` prints only the status.
var errPlaintext error = apierr.New(426, apierr.Denied,
	"logins need HTTPS, since HTTP exposes passwords; start the node with --tls auto, or let your HTTPS proxy set "+
		"X-Forwarded-Proto and add its address to --trusted-proxies")

// isExposed reports whether others on the network could read a password sent with this request. It always returns false
// if RequireHTTPS is off.
//
// Plain HTTP is safe only for clients on this machine. A client counts as local if its request is addressed to
// localhost or a loopback address. The connection's source address can't be used for this, because it may belong to a
// proxy on this machine, or to the gateway of a container's published port.
func (n Network) isExposed(r *http.Request) bool {
	if !n.RequireHTTPS {
		return false
	}

	scheme, host := n.requested(r)
	if scheme == "https" {
		return false
	}

	// A forwarded request never counts as local, because the proxy may have rewritten the host.
	return !isLoopbackHost(HostName(host)) || IsForwarded(r)
}

func isLoopbackHost(host string) bool {
	if host == "localhost" || strings.HasSuffix(host, ".localhost") {
		return true
	}

	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}

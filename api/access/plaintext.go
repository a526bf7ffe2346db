package access

import (
	"net/http"
	"net/netip"
	"strings"

	"pier/api/apierr"
)

// errPlaintext has the status 426, because clients would send a password after a 401. `docker pull` and `docker push`
// show its text. `docker login` shows only the status.
var errPlaintext error = apierr.New(426, apierr.Denied,
	"logins need HTTPS, since HTTP exposes passwords; start the node with --tls auto, or let your HTTPS proxy set "+
		"X-Forwarded-Proto and add its address to --trusted-proxies")

// isExposed reports whether others on the network could read a password in this request. Over HTTP, only clients on
// this machine may log in. They are recognized by the requested host, localhost or a loopback address. The client's
// address can't be used for this: it may belong to a proxy on this machine, or to the gateway of a container's
// published port.
func (n Network) isExposed(r *http.Request) bool {
	if !n.RequireHTTPS {
		return false
	}
	scheme, host := n.requested(r)
	if scheme == "https" {
		return false
	}
	host = HostName(host)
	ip, err := netip.ParseAddr(host)
	local := err == nil && ip.IsLoopback() || host == "localhost" || strings.HasSuffix(host, ".localhost")
	return !local || isForwarded(r) // a proxy may have replaced the host
}

package httpguard

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"pier/api/apierr"
)

// rejectCrossSite guards against cross-site request forgery (CSRF) by rejecting writes from other sites' web pages.
// Browsers attach client certificates and saved passwords to such requests automatically, but never bearer tokens.
func rejectCrossSite(r *http.Request) error {
	if err := new(http.CrossOriginProtection).Check(r); err != nil {
		return apierr.New(403, apierr.Denied,
			"another site's page sent this request; such requests can't use saved passwords or client certificates")
	}
	return nil
}

var errOtherSite error = apierr.New(403, apierr.Denied,
	"a web page on another site sent this request; anonymous cross-site writes are not allowed")

// CheckHost protects unauthenticated endpoints from malicious web pages. It rejects cross-site writes. To prevent DNS
// rebinding, it also rejects any public host name that isn't one of the registry's own. The error is an *apierr.Error
// with status 403.
func (n Network) CheckHost(r *http.Request) error {
	if err := new(http.CrossOriginProtection).Check(r); err != nil {
		return errOtherSite
	}

	// A proxy may have replaced Host, so check X-Forwarded-Host too. Check all of its values, because some proxies
	// append the browser's real Host to a value that the page has forged.
	hosts := r.Host + "," + strings.Join(r.Header.Values("X-Forwarded-Host"), ",")
	for host := range strings.SplitSeq(hosts, ",") {
		host = HostName(strings.TrimSpace(host))
		if isPrivateName(host) || n.IsOwnName(host) {
			continue
		}

		host = apierr.OneLine(host)
		return apierr.New(403, apierr.Denied,
			"%s is not a known name of this registry; set hostnames=%s, or log in as a user (pier user add)",
			host, host)
	}

	return nil
}

// privateSuffixes are the domains that public DNS doesn't resolve (RFC 6761, RFC 6762 appendix G, RFC 8375).
var privateSuffixes = []string{
	".localhost", ".local", ".lan", ".internal", ".intranet", ".private", ".corp", ".home", ".home.arpa", ".test",
}

// isPrivateName reports whether host is out of reach of public DNS, and so can't be used for DNS rebinding. That is
// true of IP addresses, names without a dot, and names in private domains.
func isPrivateName(host string) bool {
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	if !strings.Contains(host, ".") {
		return true
	}

	return slices.ContainsFunc(privateSuffixes, func(suffix string) bool { return strings.HasSuffix(host, suffix) })
}

package access

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"pier/api/apierr"
)

// rejectCrossSite refuses a change that comes from a web page of another site (CSRF). A browser adds its certificate
// and a saved password to such requests, but never a token.
func rejectCrossSite(r *http.Request) error {
	if err := new(http.CrossOriginProtection).Check(r); err != nil {
		return apierr.New(403, apierr.Denied,
			"another site's page sent this request; such requests can't use saved passwords or client certificates")
	}
	return nil
}

var errOtherSite error = apierr.New(403, apierr.Denied,
	"a web page of another site sent this request without a login")

// CheckHost protects endpoints that need no login. It refuses requests from web pages of other sites. It also refuses
// host names that aren't the registry's own, if public DNS could resolve them to this machine (DNS rebinding). A
// refusal is an *apierr.Error.
func (n Network) CheckHost(r *http.Request) error {
	if new(http.CrossOriginProtection).Check(r) != nil {
		return errOtherSite
	}
	// A proxy may replace Host. Some proxies append the browser's Host to an X-Forwarded-Host that the page has forged,
	// so all of its values are checked.
	hosts := r.Host + "," + strings.Join(r.Header.Values("X-Forwarded-Host"), ",")
	for host := range strings.SplitSeq(hosts, ",") {
		host = HostName(strings.TrimSpace(host))
		if isPrivateName(host) || n.IsOwnName(host) {
			continue
		}
		host = apierr.OneLine(host)
		return apierr.New(403, apierr.Denied,
			"%s is not a known name of this registry; set hostnames=%s, or log in as a user (pier user add)", host, host)
	}
	return nil
}

// privateSuffixes are the domains that public DNS doesn't resolve (RFC 6761, RFC 6762 appendix G, RFC 8375).
var privateSuffixes = []string{
	".localhost", ".local", ".lan", ".internal", ".intranet", ".private", ".corp", ".home", ".home.arpa", ".test",
}

func isPrivateName(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil || !strings.Contains(host, ".") ||
		slices.ContainsFunc(privateSuffixes, func(s string) bool { return strings.HasSuffix(host, s) })
}

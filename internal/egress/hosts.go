package egress

import (
	"cmp"
	"fmt"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Hosts is an allowlist of destinations. Each entry is a host name, an IP address (in brackets for IPv6), or *.DOMAIN
// for all names below a domain. An entry allows every port unless it ends in :PORT. The empty list allows nothing.
type Hosts []string

var hostName = regexp.MustCompile(`^[a-zA-Z0-9_-]+(\.[a-zA-Z0-9_-]+)*$`)

var defaultPorts = map[string]string{"http": "80", "https": "443"}

// Validate returns an error that names the first malformed entry.
func (h Hosts) Validate() error {
	for _, entry := range h {
		if _, _, ok := splitEntry(entry); !ok {
			return fmt.Errorf("host %.80q: want HOST, HOST:PORT or *.DOMAIN, such as argocd.lan", entry)
		}
	}
	return nil
}

// Allows reports whether an entry matches the host and port of a URL. It compares names, and doesn't resolve them.
func (h Hosts) Allows(address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}

	isIP := isAddress(u.Hostname())
	if !isIP && !hostName.MatchString(u.Hostname()) {
		return false
	}

	host := strings.ToLower(u.Hostname())
	port := cmp.Or(u.Port(), defaultPorts[u.Scheme])

	return slices.ContainsFunc(h, func(entry string) bool {
		allowedHost, allowedPort, ok := splitEntry(entry)
		if !ok || cmp.Or(allowedPort, port) != port {
			return false
		}

		if domain, isWildcard := strings.CutPrefix(allowedHost, "*"); isWildcard {
			return !isIP && strings.HasSuffix(host, domain)
		}
		return host == allowedHost
	})
}

// splitEntry returns the lower-case host and the optional port of an entry, or false if the entry is malformed.
func splitEntry(entry string) (host, port string, ok bool) {
	u, err := url.Parse("//" + entry)
	if err != nil || u.Host != entry {
		return "", "", false
	}

	host, port = u.Hostname(), u.Port()
	if _, err := strconv.ParseUint(port, 10, 16); port != "" && err != nil {
		return "", "", false
	}

	isIPv6 := strings.HasPrefix(entry, "[") && isAddress(host)
	return strings.ToLower(host), port, isIPv6 || hostName.MatchString(strings.TrimPrefix(host, "*."))
}

func isAddress(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

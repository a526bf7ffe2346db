package config

import (
	"errors"
	"fmt"
	"net"
	"net/mail"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"pier/api/certs"
	"pier/api/certs/acme"
	"pier/images/remote"
)

// zoneName matches valid zone names. They have the syntax of Kubernetes label values, so that a zone can be taken from
// the topology.kubernetes.io/zone label.
var zoneName = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?$`)

// problem says why the value of a setting is invalid.
type problem struct {
	setting string
	err     error
}

// problems collects invalid settings.
type problems []problem

// require records a problem with the given setting and message if ok is false.
func (p *problems) require(ok bool, setting, format string, args ...any) {
	if !ok {
		*p = append(*p, problem{setting, fmt.Errorf(format, args...)})
	}
}

// Validate checks each setting, and how the settings are combined. The error has one line for each problem, beginning
// with the name of the setting.
func (c Config) Validate() error {
	var errs []error
	for _, p := range c.problems() {
		errs = append(errs, fmt.Errorf("%s: %w", p.setting, p.err))
	}

	return errors.Join(errs...)
}

// checkTexts finds the values that would name another file or node than their author sees.
func (p *problems) checkTexts(c Config) {
	for _, setting := range c.Settings() {
		text, isText := setting.field.(*string)
		if !isText {
			continue
		}

		p.require(!strings.ContainsFunc(*text, unicode.IsControl), setting.Name,
			"the value has a line break or another control character, perhaps from a file with Windows line endings")
		p.require(!strings.HasPrefix(*text, "~"), setting.Name,
			"Pier doesn't replace ~ with a home directory; write the full path, or ./~ for a directory with that name")
	}
}

// problems returns everything that is wrong with the settings.
func (c Config) problems() problems {
	var p problems
	p.require(c.Name != "" && len(c.Name) <= 100, "name", "want 1 to 100 characters")
	p.require(c.DataDir != "", "data-dir", "want a directory")

	p.checkTexts(c)
	p.checkAddresses(c)
	p.checkVirtualIP(c)
	p.checkCluster(c)

	p.require(slices.Contains([]string{"text", "json"}, c.LogFormat), "log-format",
		"want text or json, not %q", c.LogFormat)
	p.require(slices.Contains([]string{"debug", "info", "warn", "error"}, c.LogLevel), "log-level",
		"want debug, info, warn or error, not %q", c.LogLevel)

	p.require(c.RaftTimeout >= 50*time.Millisecond && c.RaftTimeout <= time.Minute, "raft-timeout", "want 50ms to 1m")
	p.require(c.RepairDelay > 0, "repair-delay", "want more than 0")
	p.require(c.MaxVoters >= 1 && c.MaxVoters <= 9, "max-voters", "want 1 to 9")

	p.require(c.UploadTTL > 0, "upload-ttl", "want more than 0")
	p.require(c.BlobSourceKey == "" || c.BlobSource != "", "blob-source-identity",
		"has no effect without --blob-source")
	p.require(c.MaxInFlight >= 0, "max-in-flight", "want 0 or more")
	p.require(c.ShutdownDelay >= 0, "shutdown-delay", "want 0 or more")
	p.require(c.ShutdownTimeout > 0, "shutdown-timeout", "want more than 0")

	return append(p, c.Access.problems()...)
}

// checkAddresses checks the addresses that the node listens on, advertises and connects to.
func (p *problems) checkAddresses(c Config) {
	const malformed = "%q is not HOST:PORT"

	p.require(isListenAddress(c.Listen), "listen", malformed, c.Listen)
	if c.MetricsListen != "" {
		p.require(isListenAddress(c.MetricsListen), "metrics-listen", malformed, c.MetricsListen)
	}
	if c.MirrorListen != "" {
		p.require(isListenAddress(c.MirrorListen), "mirror-listen", malformed, c.MirrorListen)
	}

	_, helperErr := remote.ParseHelpers(c.CredentialHelpers)
	p.require(helperErr == nil, "credential-helper", "%v", helperErr)

	p.require(isListenAddress(c.ClusterListen), "cluster-listen", malformed, c.ClusterListen)
	if c.ClusterAdvertise != "" {
		p.require(isAddress(c.ClusterAdvertise), "cluster-advertise", malformed, c.ClusterAdvertise)
	}
	for _, address := range c.Join {
		p.require(isAddress(address), "join", malformed, address)
	}
}

// checkVirtualIP checks that clients can reach the node at the virtual IP address, and that keepalived can check it.
func (p *problems) checkVirtualIP(c Config) {
	if c.VirtualIP == "" {
		return
	}

	p.require(net.ParseIP(c.VirtualIP).IsGlobalUnicast(), "virtual-ip",
		"want an unused IP address of the nodes' subnet, such as 10.0.0.100, not %q", c.VirtualIP)

	host, _, _ := net.SplitHostPort(c.Listen)
	p.require(host == "" || net.ParseIP(host).IsUnspecified(), "virtual-ip",
		"the node must listen on all addresses, as with --listen 0.0.0.0:5000")
	p.require(c.ControlSocket, "virtual-ip", "needs the control socket, through which keepalived checks the node")
}

// checkCluster checks the settings for forming a cluster and for placing replicas.
func (p *problems) checkCluster(c Config) {
	p.require(c.BootstrapExpect >= 0 && c.BootstrapExpect <= 7, "bootstrap-expect", "want 0 to 7")
	if c.BootstrapExpect > 1 {
		p.require(len(c.Join) > 0, "bootstrap-expect",
			"a cluster of %d nodes also needs --join, so that the nodes can find each other", c.BootstrapExpect)
	}

	p.require(c.InitialSecretFile == "" || c.ClusterSecretFile == "", "initial-secret-file",
		"use either initial-secret-file or cluster-secret-file")

	if c.Zone != "" {
		p.require(zoneName.MatchString(c.Zone), "zone",
			"%q is not a zone name such as rack-1; want up to 63 letters, digits, dots, dashes and underscores", c.Zone)
	}

	p.require(c.Replicas >= 0, "replicas", "want 0 or more")
	p.require(c.WriteQuorum >= 0, "write-quorum", "want 0 or more")
	if c.Replicas > 0 {
		p.require(c.WriteQuorum <= c.Replicas, "write-quorum", "want at most replicas (%d)", c.Replicas)
	}
}

// problems returns everything that is wrong with the settings for HTTPS and authentication.
func (a Access) problems() problems {
	var p problems
	p.require(slices.Contains([]string{"", certs.ModeAuto, certs.ModeACME}, a.TLS), "tls",
		"want auto or acme, not %q", a.TLS)
	p.require(a.TLS == "" || a.TLSCert == "", "tls", "use either tls or tls-cert")
	p.require((a.TLSCert == "") == (a.TLSKey == ""), "tls-key", "use tls-cert and tls-key together")
	if a.TLSClientCA != "" {
		p.require(a.Secure(), "tls-client-ca", "needs HTTPS: set --tls or --tls-cert")
	}

	for _, network := range a.TrustedProxies {
		_, err := netip.ParsePrefix(network)
		p.require(err == nil, "trusted-proxies", "%q is not a network such as 10.0.0.0/8", network)
	}

	if a.PublicURL != "" {
		p.require(IsOrigin(a.PublicURL), "public-url",
			"want a URL without a path, such as https://registry.lan; "+
				"clients need the registry at the root of its host")
	}

	if a.HTTPListen != "" {
		p.require(isListenAddress(a.HTTPListen), "http-listen", "%q is not HOST:PORT", a.HTTPListen)
		p.require(a.Secure(), "http-listen", "needs HTTPS: set --tls or --tls-cert")
	}

	if a.TLS == certs.ModeACME {
		p.checkWithACME(a)
	} else {
		p.checkWithoutACME(a)
	}

	if a.TokenTTL != 0 {
		p.require(a.TokenTTL >= time.Minute && a.TokenTTL <= 24*time.Hour, "token-ttl", "want 1m to 24h")
	}

	for _, origin := range a.CORSOrigins {
		isExact := IsOrigin(origin) && !strings.Contains(origin, "*")
		p.require(isExact || origin == "*", "cors-origins", "%q is not an origin such as https://ui.lan, or *", origin)
	}

	p.require((a.AdminUser == "") == (a.AdminPasswordFile == ""), "admin-password-file",
		"use admin-user and admin-password-file together")

	return p
}

// checkWithACME checks the host names and the ACME settings of a node that runs with --tls acme.
func (p *problems) checkWithACME(a Access) {
	p.require(len(a.Hostnames) > 0, "hostnames", "--tls acme needs at least one host name")
	for _, name := range a.Hostnames {
		p.require(acme.IsHostname(name), "hostnames",
			"ACME servers don't issue certificates for %q; want a name such as registry.example.org", name)
	}

	p.require(isURL(a.ACMEDirectory, "https"), "acme-directory",
		"%q is not a URL such as %s", a.ACMEDirectory, LetsEncrypt)

	if a.ACMEEmail != "" {
		email, err := mail.ParseAddress(a.ACMEEmail)
		isBareAddress := err == nil && email.Address == a.ACMEEmail
		p.require(isBareAddress, "acme-email", "%q is not an email address such as ops@example.org", a.ACMEEmail)
	}
}

// checkWithoutACME checks the host names of a node that doesn't use ACME. It also rejects the ACME settings, which
// would otherwise be silently ignored.
func (p *problems) checkWithoutACME(a Access) {
	const unused = "has no effect without --tls acme; enable ACME, or remove this setting"
	p.require(a.ACMEDirectory == "" || a.ACMEDirectory == LetsEncrypt, "acme-directory", unused)
	p.require(a.ACMEEmail == "", "acme-email", unused)
	p.require(a.ACMECAFile == "", "acme-ca-file", unused)

	for _, name := range a.Hostnames {
		isBareHost := !strings.ContainsAny(name, ":/@") || net.ParseIP(name) != nil
		p.require(isBareHost, "hostnames",
			"%q is not a host name or an IP address; leave out the scheme, the port and the path", name)
	}
}

// Secure reports whether the node serves its clients over HTTPS.
func (a Access) Secure() bool { return a.TLS != "" || a.TLSCert != "" }

// Proxies returns the networks in --trusted-proxies. It skips malformed entries, which Config.Validate reports.
func (a Access) Proxies() []netip.Prefix {
	var networks []netip.Prefix
	for _, text := range a.TrustedProxies {
		if network, err := netip.ParsePrefix(text); err == nil {
			networks = append(networks, network)
		}
	}

	return networks
}

// IsOrigin reports whether s is an HTTP or HTTPS URL with nothing but a scheme, a host and a port.
func IsOrigin(s string) bool {
	_, host, _ := strings.Cut(strings.TrimSuffix(s, "/"), "://")
	return isURL(s, "http", "https") && !strings.ContainsAny(host, "/?#")
}

// isURL reports whether s is a URL with one of the given schemes, with a host and without credentials.
func isURL(s string, schemes ...string) bool {
	u, err := url.Parse(s)
	return err == nil && slices.Contains(schemes, u.Scheme) && u.Host != "" && u.User == nil
}

// isListenAddress reports whether s is an address to listen on, such as :5000.
func isListenAddress(s string) bool {
	_, port, err := net.SplitHostPort(s)
	if err != nil {
		return false
	}

	_, err = strconv.ParseUint(port, 10, 16)
	return err == nil
}

// isAddress reports whether s is an address that can be dialed, which requires both a host and a nonzero port.
func isAddress(s string) bool {
	host, port, _ := net.SplitHostPort(s)
	return isListenAddress(s) && host != "" && port != "0"
}

package config

import (
	"net"
	"os"
	"slices"
)

// CertificateNames returns the names and addresses for the certificate of --tls auto: those of the setting
// hostnames, and those of this machine.
func (c Config) CertificateNames() []string {
	out := append([]string{"localhost"}, c.Access.Hostnames...)
	if name, err := os.Hostname(); err == nil {
		out = append(out, name)
	}
	if host, _, err := net.SplitHostPort(c.ClusterAdvertise); err == nil && host != "" {
		out = append(out, host)
	}
	addresses, _ := net.InterfaceAddrs()
	for _, a := range addresses {
		if ip, ok := a.(*net.IPNet); ok && !ip.IP.IsLinkLocalUnicast() {
			out = append(out, ip.IP.String())
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

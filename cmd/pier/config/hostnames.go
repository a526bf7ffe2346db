package config

import (
	"net"
	"os"
	"slices"
)

// CertificateNames returns the host names and IP addresses that the node's certificate covers with --tls auto: the
// values of --hostnames and --virtual-ip, plus the names and addresses of this machine. The result is sorted and has no
// duplicates.
func (c Config) CertificateNames() []string {
	names := append([]string{"localhost"}, c.Access.Hostnames...)
	if c.VirtualIP != "" {
		names = append(names, c.VirtualIP)
	}
	if name, err := os.Hostname(); err == nil {
		names = append(names, name)
	}
	if host, _, err := net.SplitHostPort(c.ClusterAdvertise); err == nil && host != "" {
		names = append(names, host)
	}

	addresses, _ := net.InterfaceAddrs()
	for _, address := range addresses {
		network, ok := address.(*net.IPNet)
		if ok && !network.IP.IsLinkLocalUnicast() {
			names = append(names, network.IP.String())
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

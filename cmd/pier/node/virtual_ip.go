package node

import (
	"net"
	"slices"

	"pier/api"
)

// reportVirtualIP returns health.Stats.VirtualIPs for the value of the setting virtual-ip, which may be empty.
func reportVirtualIP(setting string) map[string]bool {
	if setting == "" {
		return map[string]bool{}
	}

	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return nil
	}

	ip := net.ParseIP(setting)
	isHeld := slices.ContainsFunc(addresses, func(address net.Addr) bool {
		own, ok := address.(*net.IPNet)
		return ok && own.IP.Equal(ip)
	})
	return map[string]bool{ip.String(): isHeld}
}

// holdsVirtualIP reports whether this node's machine has the virtual IP address at the moment.
func (n *Node) holdsVirtualIP() bool {
	return reportVirtualIP(n.cfg.VirtualIP)[net.ParseIP(n.cfg.VirtualIP).String()]
}

// usesVirtualIP reports whether a transfer's client has connected to the virtual IP address.
func (n *Node) usesVirtualIP(t api.Transfer) bool {
	server, isTCP := t.Server.(*net.TCPAddr)
	return isTCP && server.IP.Equal(net.ParseIP(n.cfg.VirtualIP))
}

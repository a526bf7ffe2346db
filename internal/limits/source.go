package limits

import "net/netip"

// SourceKey returns the key under which an address is counted. For IPv6 that is the /64 network, in which one machine
// can use any address.
func SourceKey(source string) string {
	ip, err := netip.ParseAddr(source)
	if err != nil || ip.Unmap().Is4() {
		return source
	}
	network, _ := ip.Prefix(64) // every IPv6 address has one
	return network.String()
}

package limits

import "net/netip"

// SourceKey returns the key that identifies a client's IP address in per-client limits. For IPv6 that is the /64
// network, because a single machine can use any address in it. IPv4 addresses and all other strings are returned
// unchanged.
func SourceKey(source string) string {
	ip, err := netip.ParseAddr(source)
	if err != nil || ip.Unmap().Is4() {
		return source
	}

	// Prefix can't fail, because 64 is a valid prefix length for every IPv6 address.
	network, _ := ip.Prefix(64)
	return network.String()
}

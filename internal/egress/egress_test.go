package egress

import (
	"net/netip"
	"strings"
	"testing"
)

func TestNetworkOfClassifiesAddresses(t *testing.T) {
	for want, addrs := range map[Network]string{
		Public:   "8.8.8.8 2001:4860:4860::8888 64:ff9b::808:808",
		Private:  "10.0.0.1 172.16.0.1 192.168.1.1 100.64.0.1 fc00::1 ::ffff:10.0.0.1 64:ff9b::a00:1",
		Loopback: "127.0.0.1 127.1.2.3 ::1 ::ffff:127.0.0.1",
		Metadata: "169.254.169.254 fe80::1%eth0 fd00:ec2::254 100.100.100.200 0.0.0.0 :: 64:ff9b::a9fe:a9fe",
	} {
		for addr := range strings.FieldsSeq(addrs) {
			if got := NetworkOf(netip.MustParseAddr(addr)); got != want {
				t.Errorf("NetworkOf(%s) = %d, want %d", addr, got, want)
			}
		}
	}
}

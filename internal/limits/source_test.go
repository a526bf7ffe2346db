package limits

import "testing"

func TestSourceKeyGroupsIPv6AddressesByPrefix(t *testing.T) {
	for source, want := range map[string]string{
		"192.0.2.1": "192.0.2.1", "::ffff:192.0.2.1": "::ffff:192.0.2.1", "2001:db8:1:2:3::4": "2001:db8:1:2::/64",
		"fe80::1%eth0": "fe80::/64", "": "", "@": "@",
	} {
		if got := SourceKey(source); got != want {
			t.Errorf("SourceKey(%q) = %q, want %q", source, got, want)
		}
	}
}

package config

import "testing"

func TestIsLoopbackAcceptsOnlyLoopbackHostsWithPort(t *testing.T) {
	for address, want := range map[string]bool{
		"127.0.0.1:5000": true, "127.9.9.9:0": true, "[::1]:5000": true, "localhost:5000": true,
		"": false, "127.0.0.1": false, ":5000": false, "0.0.0.0:5000": false, "[::]:5000": false,
		"10.0.0.1:5000": false, "registry.lan:5000": false, "localhost.evil:5000": false,
	} {
		if IsLoopback(address) != want {
			t.Errorf("IsLoopback(%q) = %t, want %t", address, !want, want)
		}
	}
}

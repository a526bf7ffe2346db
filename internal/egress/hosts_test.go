package egress

import "testing"

func TestHostsAllowOnlyMatchingURLs(t *testing.T) {
	hosts := Hosts{"argocd.lan", "*.ci.lan:443", "[::1]:8080", "10.0.0.1", "*.0.0.2"}
	if err := hosts.Validate(); err != nil {
		t.Fatal(err)
	}

	for address, want := range map[string]bool{
		"https://ArgoCD.lan:8443/hook": true,
		"https://a.b.ci.lan":           true,
		"http://[::1]:8080":            true,
		"http://10.0.0.1":              true,
		"http://10.0.0.2":              false,
		"http://a.ci.lan":              false,
		"https://ci.lan":               false,
		"https://evilci.lan":           false,
		"https://argocd.lan.evil":      false,
		"https://argocd.lan@evil":      false,
		"https://evil#argocd.lan":      false,
		"https://[::1%25.ci.lan]":      false,
		"":                             false,
	} {
		if got := hosts.Allows(address); got != want {
			t.Errorf("Allows(%q) = %t, want %t", address, got, want)
		}
	}
}

func TestMalformedHostsAreRejected(t *testing.T) {
	for _, entry := range []string{"", "*", "*lan", "a.*.lan", "https://a", "a/b", "u@a", "a b", "a:70000", "::1"} {
		if (Hosts{entry}).Validate() == nil {
			t.Errorf("the malformed host %q was accepted, want an error", entry)
		}
	}
}

package sso

import (
	"context"
	"net"
	"testing"
	"time"
)

// A discovery document must not lead a namespace's trust rule to a host that administrators haven't allowed.
func TestNamespaceFetchesKeysOnlyFromAllowedHosts(t *testing.T) {
	rule := Rule{
		Hosts:     []string{"gitlab.lan"},
		Issuer:    "https://gitlab.lan",
		Namespace: "team",
	}

	issuers := NewIssuers(time.Now)
	issuers.Dial = func(_ context.Context, _, address string) (net.Conn, error) {
		t.Errorf("the node connected to %s, which isn't an allowed host", address)
		return nil, net.ErrClosed
	}

	if _, err := issuers.cacheFor(rule.TokenIssuer()).fetchKeys(t.Context(), "https://vault.lan/keys"); err == nil {
		t.Error("the keys were fetched from a host that isn't allowed, want an error")
	}
}

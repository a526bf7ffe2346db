package sso

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"pier/test/kit/faultnet"
	"pier/test/kit/oidc"
	"pier/test/kit/wait"
)

// forge signs a token with an arbitrary algorithm, key and key ID, as an attacker could.
func forge(t *testing.T, algorithm jose.SignatureAlgorithm, key any, keyID string, claims map[string]any) string {
	t.Helper()

	header := map[string]any{}
	if keyID != "" {
		header["kid"] = keyID
	}
	return oidc.Sign(t, algorithm, key, header, claims)
}

// network is an in-memory network that belongs to a single test.
type network struct {
	*faultnet.View
	t testing.TB
}

func newNetwork(t testing.TB) network {
	return network{View: faultnet.New().Of("test"), t: t}
}

func (n network) listen() net.Listener {
	n.t.Helper()
	lis, err := n.Listen("127.0.0.1:0")
	if err != nil {
		n.t.Fatal(err)
	}
	return lis
}

// startIssuer starts an OpenID issuer. It uses TLS if cfg isn't nil.
func (n network) startIssuer(cfg *tls.Config) *oidc.Server {
	return oidc.Serve(n.t, n.listen(), cfg)
}

// newIssuers returns a token verifier that has no cached keys and dials through this network.
func (n network) newIssuers() *Issuers {
	issuers := NewIssuers(time.Now)
	issuers.Dial = n.DialContext
	return issuers
}

// knownIssuer starts an issuer, and returns it with a verifier that has already cached its keys. The verifier's clock
// is frozen, so it never contacts the issuer again. Benchmarks and fuzz targets need this, because they can't run in a
// synctest bubble.
func knownIssuer(t testing.TB, now time.Time) (*oidc.Server, *Issuers) {
	n := newNetwork(t)
	server := n.startIssuer(nil)

	var issuers *Issuers
	wait.Until(t, time.Minute, "the issuer answers", func() error {
		issuers = n.newIssuers()
		issuers.now = func() time.Time { return now }
		return issuers.Reach(t.Context(), Issuer{URL: server.Issuer()})
	})

	return server, issuers
}

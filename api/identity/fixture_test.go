package identity

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"pier/test/kit/faultnet"
	"pier/test/kit/oidc"
	"pier/test/kit/wait"
)

// forge signs with any method, key and key ID.
func forge(t *testing.T, method jwt.SigningMethod, key any, id string, claims jwt.Claims) string {
	t.Helper()
	token := jwt.NewWithClaims(method, claims)
	if id != "" {
		token.Header["kid"] = id
	}
	text, err := token.SignedString(key)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// network is the network in memory of one test.
type network struct {
	*faultnet.View
	t testing.TB
}

func newNetwork(t testing.TB) network { return network{View: faultnet.New().Of("test"), t: t} }

func (n network) listen() net.Listener {
	n.t.Helper()
	lis, err := n.Listen("127.0.0.1:0")
	if err != nil {
		n.t.Fatal(err)
	}
	return lis
}

// startIssuer starts an OpenID issuer. It uses TLS if cfg isn't nil.
func (n network) startIssuer(cfg *tls.Config) *oidc.Server { return oidc.Serve(n.t, n.listen(), cfg) }

// newIssuers returns an empty cache.
func (n network) newIssuers() *Issuers {
	issuers := NewIssuers(time.Now)
	issuers.Dial = n.DialContext
	return issuers
}

// knownIssuer is for benchmarks and fuzz targets, which can't run in a bubble. It returns an issuer, and a cache that
// has its keys. The cache's clock stands still, so it never asks again.
func knownIssuer(t testing.TB, now time.Time) (*oidc.Server, *Issuers) {
	n := newNetwork(t)
	i := n.startIssuer(nil)
	var issuers *Issuers
	wait.Until(t, time.Minute, "the issuer answers", func() error {
		issuers = n.newIssuers()
		issuers.now = func() time.Time { return now }
		return issuers.Reach(t.Context(), Issuer{URL: i.Issuer()})
	})
	return i, issuers
}

package promises

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"pier/api/certs"
	"pier/api/client"
	"pier/cmd/pier/config"
	"pier/test/kit/bubble"
	"pier/test/kit/harness"
	"pier/test/kit/tier"
)

// servedCertificate returns the certificate that a node uses for a new connection.
func (g *securedCluster) servedCertificate(x *harness.Node) *x509.Certificate {
	g.T.Helper()
	// The test only reads the certificate, so it needs no verification.
	conn := tls.Client(g.Dial(x.Address()), &tls.Config{InsecureSkipVerify: true})
	g.Must(conn.Handshake())
	defer func() { _ = conn.Close() }()
	return conn.ConnectionState().PeerCertificates[0]
}

// writeCertificate writes the certificate and its key one after the other, as a person would.
func writeCertificate(t testing.TB, dir string, c *tls.Certificate) {
	t.Helper()
	key, err := x509.MarshalPKCS8PrivateKey(c.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range []struct {
		name, kind string
		der        []byte
	}{{"tls.crt", "CERTIFICATE", c.Certificate[0]}, {"tls.key", "PRIVATE KEY", key}} {
		if err := os.WriteFile(filepath.Join(dir, f.name), pem.EncodeToMemory(&pem.Block{Type: f.kind, Bytes: f.der}),
			0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// The files of --tls-cert and --tls-key are replaced repeatedly, and are broken in between. Meanwhile clients push and
// pull with tokens and passwords, over old and new connections. No request fails. While the files are broken, the nodes
// use the previous certificate.
func TestReplacingCertificateFilesFailsNoRequest(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		ca, err := certs.NewCA(make([]byte, 32))
		if err != nil {
			t.Fatal(err)
		}

		issue := func() *tls.Certificate {
			c, err := ca.Issue([]string{"127.0.0.1"}, time.Now())
			if err != nil {
				t.Fatal(err)
			}
			return c
		}

		dir := t.TempDir()
		current := issue()
		writeCertificate(t, dir, current)
		g := enableAccessControl(t, harness.StartConfigured(t, 3, func(_ *harness.Node, cfg *config.Config) {
			cfg.Access.TLSCert, cfg.Access.TLSKey = filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
		}), ca.PEM())

		tr := startTraffic(g, ca.PEM(), time.Now)
		for i := range 4 {
			if i%2 == 1 {
				if err := os.WriteFile(filepath.Join(dir, "tls.key"), []byte("broken"), 0o600); err != nil {
					t.Fatal(err)
				}

				for _, x := range g.Nodes {
					g.Eventually(x.Name+" logs the error", func() bool { return x.Logged("the new certificate is unusable") >= i/2+1 })
				}

				tr.waitProgress(g.Cluster)
				for _, x := range g.Nodes {
					if !g.servedCertificate(x).Equal(current.Leaf) {
						t.Errorf("while the certificate files are broken, %s has stopped serving the previous certificate", x.Name)
					}
				}
			}

			current = issue()
			writeCertificate(t, dir, current)
			for _, x := range g.Nodes {
				g.Eventually(x.Name+" uses the new certificate", func() bool { return g.servedCertificate(x).Equal(current.Leaf) })
			}

			tr.waitProgress(g.Cluster)
		}

		tr.end()
		t.Log(tr.summary())
	})
}

// The clock twice advances to just before the certificates of --tls auto expire, while clients push and pull. The nodes
// must renew their certificates in time, and no request may fail.
func TestAutomaticCertificatesAreRenewedUnderPushes(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		var ahead atomic.Int64 // This offset skips ahead, because simulating months on the fake clock would take an hour.
		now := func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
		c := harness.StartWith(t, 3, harness.Options{
			Clock: now, Configure: func(_ *harness.Node, cfg *config.Config) { cfg.Access.TLS = "auto" },
		})

		ca, err := client.GetCA.Do(t.Context(), c.Nodes[0].Control(), client.None{})
		c.Must(err)

		g := enableAccessControl(t, c, []byte(ca.PEM))
		tr := startTraffic(g, []byte(ca.PEM), now)

		for range 2 {
			var before []*x509.Certificate
			for _, x := range g.Nodes {
				before = append(before, g.servedCertificate(x))
			}
			tr.waitProgress(g.Cluster)

			// The jump in time expires all tokens, so it must not happen during a push or pull.
			tr.betweenRounds(func() { ahead.Store(int64(time.Until(before[0].NotAfter) - 24*time.Hour)) })
			for i, x := range g.Nodes {
				g.Eventually(x.Name+" has a new certificate", func() bool { return !g.servedCertificate(x).Equal(before[i]) })
			}

			tr.waitProgress(g.Cluster)
		}

		tr.end()
		t.Log(tr.summary())
	})
}

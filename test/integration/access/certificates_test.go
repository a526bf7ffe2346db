package access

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
)

// serving returns the certificate that a node uses for a new connection.
func (g *securedCluster) serving(x *harness.Node) *x509.Certificate {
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
func TestCertificateFilesChangeUnderPushes(t *testing.T) {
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
					if !g.serving(x).Equal(current.Leaf) {
						t.Errorf("while the files are broken, %s uses another certificate", x.Name)
					}
				}
			}

			current = issue()
			writeCertificate(t, dir, current)
			for _, x := range g.Nodes {
				g.Eventually(x.Name+" uses the new certificate", func() bool { return g.serving(x).Equal(current.Leaf) })
			}

			tr.waitProgress(g.Cluster)
		}

		tr.end()
		t.Log(tr.done())
	})
}

// The certificates of --tls auto come close to their expiry twice, during the same pushes and pulls. They are renewed
// in time, and no request fails.
func TestAutomaticCertificatesAreRenewedUnderPushes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var ahead atomic.Int64 // months on the bubble's clock would take an hour to compute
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
				before = append(before, g.serving(x))
			}
			tr.waitProgress(g.Cluster)

			tr.betweenRounds(func() { ahead.Store(int64(time.Until(before[0].NotAfter) - 24*time.Hour)) }) // tokens expire
			for i, x := range g.Nodes {
				g.Eventually(x.Name+" has a new certificate", func() bool { return !g.serving(x).Equal(before[i]) })
			}

			tr.waitProgress(g.Cluster)
		}

		tr.end()
		t.Log(tr.done())
	})
}

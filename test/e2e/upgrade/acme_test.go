//go:build e2e

package upgrade

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"pier/test/integration/acme"
	"pier/test/kit/wait"
)

// This version serves the certificate that the previous version has stored, even while the ACME server is down.
func TestUpgradeKeepsACMECertificate(t *testing.T) {
	const host = "registry.example.org"
	t.Setenv("PEBBLE_VA_NOSLEEP", "1") // otherwise Pebble waits up to 5 s before each challenge

	previous, current := buildPrevious(t), buildCurrent(t)
	n := previous.start(t, t.TempDir(), 1).Nodes[0]
	address := strings.TrimPrefix(n.URL, "http://")
	server := acme.Start(t, 24*time.Hour)
	server.TLS.AddTarget(address)
	n.Args = append(n.Args,
		"--tls", "acme", "--hostnames", host, "--acme-directory", server.Directory, "--acme-ca-file", server.CAFile)

	certificateOf := func(p program) (certificate *x509.Certificate) {
		must(t, n.Stop())
		n.SetBinary(p.path)
		must(t, n.Start())

		wait.Until(t, waitTimeout, "the "+p.version+" version serves a valid certificate", func() error {
			conn, err := tls.Dial("tcp", address, &tls.Config{ServerName: host, RootCAs: server.Roots})
			if err != nil {
				return err
			}
			certificate = conn.ConnectionState().PeerCertificates[0]
			return conn.Close()
		})
		return certificate
	}

	stored := certificateOf(previous)
	server.SetDown(true)
	if !certificateOf(current).Equal(stored) {
		t.Error("the upgraded node serves a different certificate, want the one that the previous version stored")
	}
}

package setup

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"slices"
	"testing"

	"pier/test/kit/testca"
)

// newCertificate creates a certificate for name. It is self-signed if by is nil.
func newCertificate(by *testca.Pair, name string, isCA bool) *testca.Pair {
	return by.Sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}, IsCA: isCA, BasicConstraintsValid: true,
	})
}

// `pier setup` installs only the CA of --tls auto, never an intermediate CA of an ACME server.
func TestFindCAReturnsOnlyTheRootOfAutoTLS(t *testing.T) {
	root := newCertificate(nil, "a root", true)
	between := newCertificate(root, "an intermediate", true)
	long := newCertificate(between, "registry.lan", false).Certificate
	short := newCertificate(root, "registry.lan", false).Certificate
	alone := newCertificate(nil, "registry.lan", false).Certificate
	system := x509.NewCertPool()
	system.AddCert(root.Certificate)

	for name, c := range map[string]struct {
		chain  []*x509.Certificate
		system *x509.CertPool
		want   *x509.Certificate
		fails  bool
	}{
		"tls auto": {[]*x509.Certificate{short, root.Certificate}, x509.NewCertPool(), root.Certificate,
			false},
		"tls auto, trusted":         {[]*x509.Certificate{short, root.Certificate}, system, root.Certificate, false},
		"acme, public":              {[]*x509.Certificate{long, between.Certificate}, system, nil, false},
		"acme, of a stranger":       {[]*x509.Certificate{long, between.Certificate}, x509.NewCertPool(), nil, true},
		"without its intermediate":  {[]*x509.Certificate{long}, system, nil, true},
		"one certificate, trusted":  {[]*x509.Certificate{short}, system, nil, false},
		"not trusted by the system": {[]*x509.Certificate{alone}, system, nil, true},
	} {
		got, err := findCA(c.chain, "registry.lan:443", "registry.lan", c.system)
		if (err != nil) != c.fails || !got.Equal(c.want) {
			t.Errorf("%s: findCA = %v, %v, want %v (error expected: %t)", name, got, err, c.want, c.fails)
		}
	}

	if _, err := findCA([]*x509.Certificate{short, root.Certificate}, "other.lan:443", "other.lan", system); err == nil {
		t.Error("findCA accepted a certificate for another host name, want an error")
	}
}

func TestCAFilesCoverTheDefaultPort(t *testing.T) {
	for address, wantsBareHost := range map[string]bool{"registry.lan:443": true, "registry.lan:8443": false} {
		var paths []string
		for _, f := range caFiles(address, nil) {
			paths = append(paths, f.path)
		}

		for _, tool := range []string{"docker", "containers", "containerd"} {
			hasAddress := slices.Contains(paths, "/etc/"+tool+"/certs.d/"+address+"/ca.crt")
			hasBareHost := slices.Contains(paths, "/etc/"+tool+"/certs.d/registry.lan/ca.crt")
			if !hasAddress || hasBareHost != wantsBareHost {
				t.Errorf("CA files of %s for %s = %q, want one under HOST:PORT, and one under the bare host only for port 443",
					address, tool, paths)
			}
		}
	}
}

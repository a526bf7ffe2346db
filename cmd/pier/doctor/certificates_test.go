package doctor

import (
	"crypto/tls"
	"os"
	"testing"
)

// certificateFor returns nil if there is no certificate for a name.
func TestCertificateForReturnsNilForUnknownName(t *testing.T) {
	for _, cfg := range []*tls.Config{
		{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return nil, nil }},
		{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return nil, os.ErrNotExist }},
	} {
		if certificateFor(cfg, "a.lan") != nil {
			t.Error("certificateFor returned a certificate for an unknown name, want nil")
		}
	}
}

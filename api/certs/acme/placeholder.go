package acme

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"time"
)

// placeholderName is a hint for users who connect before the first certificate has been issued. Their client prints it
// in an error such as "certificate is valid for …, not registry.example.org". Nobody can register a .invalid domain.
const placeholderName = "no-certificate-yet.see-the-log-of-pier.invalid"

// newPlaceholderCert creates the self-signed certificate that is served until a real one has been issued.
func newPlaceholderCert(now time.Time) (*tls.Certificate, error) {
	key, err := newKey()
	if err != nil {
		return nil, err
	}

	template := &x509.Certificate{
		Subject:      pkix.Name{CommonName: placeholderName},
		DNSNames:     []string{placeholderName},
		SerialNumber: big.NewInt(1),
		NotBefore:    now.Add(-time.Hour),
		NotAfter:     now.AddDate(10, 0, 0),
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}

	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}

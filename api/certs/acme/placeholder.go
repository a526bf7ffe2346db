package acme

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"time"
)

// placeholderName appears in the error of clients that connect before there is a certificate: "certificate is valid for
// …, not registry.example.org". The domain .invalid can't be registered.
const placeholderName = "no-certificate-yet.see-the-log-of-pier.invalid"

// newPlaceholderCert makes a self-signed certificate to serve until there is a real one.
func newPlaceholderCert(now time.Time) (*tls.Certificate, error) {
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: placeholderName}, DNSNames: []string{placeholderName},
		SerialNumber: big.NewInt(1), NotBefore: now.Add(-time.Hour), NotAfter: now.AddDate(10, 0, 0),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}

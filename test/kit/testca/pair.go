package testca

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"time"
)

// Pair is a certificate together with its private key.
type Pair struct {
	*x509.Certificate
	Key *ecdsa.PrivateKey
}

// NewCA returns a self-signed CA that has the given common name and expires after the given lifetime.
func NewCA(name string, lifetime time.Duration) *Pair {
	var noIssuer *Pair
	return noIssuer.Sign(&x509.Certificate{
		Subject:               pkix.Name{CommonName: name},
		NotAfter:              time.Now().Add(lifetime),
		KeyUsage:              x509.KeyUsageCertSign,
		IsCA:                  true,
		BasicConstraintsValid: true,
	})
}

// Sign generates a key, and issues a certificate for it from the template. If p is nil, the certificate is self-signed.
// By default, the certificate is valid from an hour ago until an hour from now. Sign modifies the template, and panics
// if the template is invalid.
func (p *Pair) Sign(template *x509.Certificate) *Pair {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))

	template.SerialNumber = must(rand.Int(rand.Reader, big.NewInt(1<<62)))
	if template.NotBefore.IsZero() {
		template.NotBefore = time.Now().Add(-time.Hour)
	}
	if template.NotAfter.IsZero() {
		template.NotAfter = time.Now().Add(time.Hour)
	}

	issuer := p
	if issuer == nil {
		issuer = &Pair{Certificate: template, Key: key}
	}

	der := must(x509.CreateCertificate(rand.Reader, template, issuer.Certificate, key.Public(), issuer.Key))
	return &Pair{Certificate: must(x509.ParseCertificate(der)), Key: key}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// TLS returns the certificate and its key in the form that a tls.Config needs.
func (p *Pair) TLS() *tls.Certificate {
	return &tls.Certificate{Certificate: [][]byte{p.Raw}, PrivateKey: p.Key, Leaf: p.Certificate}
}

// PEM returns the PEM-encoded certificate.
func (p *Pair) PEM() string { return encode("CERTIFICATE", p.Raw) }

// KeyPEM returns the private key in PEM-encoded PKCS #8 form.
func (p *Pair) KeyPEM() string {
	return encode("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(p.Key)))
}

func encode(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

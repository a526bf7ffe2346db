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

// Pair is a certificate with its key.
type Pair struct {
	*x509.Certificate
	Key *ecdsa.PrivateKey
}

// NewCA returns a self-signed CA that expires after life.
func NewCA(name string, life time.Duration) *Pair {
	return (*Pair)(nil).Sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotAfter: time.Now().Add(life), KeyUsage: x509.KeyUsageCertSign,
		IsCA: true, BasicConstraintsValid: true,
	})
}

// Sign returns a new key with a certificate that p has signed, or the key itself if p is nil. Without times in the
// template, the certificate began an hour ago and ends in an hour. Sign panics if the template is invalid.
func (p *Pair) Sign(template *x509.Certificate) *Pair {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template.SerialNumber = must(rand.Int(rand.Reader, big.NewInt(1<<62)))
	if template.NotBefore.IsZero() {
		template.NotBefore = time.Now().Add(-time.Hour)
	}
	if template.NotAfter.IsZero() {
		template.NotAfter = time.Now().Add(time.Hour)
	}
	if p == nil {
		p = &Pair{template, key}
	}
	der := must(x509.CreateCertificate(rand.Reader, template, p.Certificate, key.Public(), p.Key))
	return &Pair{must(x509.ParseCertificate(der)), key}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// TLS returns the pair for a server or a client.
func (p *Pair) TLS() *tls.Certificate {
	return &tls.Certificate{Certificate: [][]byte{p.Raw}, PrivateKey: p.Key, Leaf: p.Certificate}
}

// PEM returns the certificate.
func (p *Pair) PEM() string { return encode("CERTIFICATE", p.Raw) }

// KeyPEM returns the key.
func (p *Pair) KeyPEM() string {
	return encode("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(p.Key)))
}

func encode(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

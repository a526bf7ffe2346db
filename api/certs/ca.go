package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"time"
)

// Some clients refuse certificates that last much longer.
const (
	certificateLifetime = 90 * 24 * time.Hour
	renewBeforeExpiry   = 30 * 24 * time.Hour // before the certificate expires
)

// The CA's dates are constants because each node must derive the same certificate, byte for byte, from the same
// secret.
var (
	caNotBefore = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	caNotAfter  = time.Date(2120, 1, 1, 0, 0, 0, 0, time.UTC)
)

// CA is the cluster's own certificate authority for the certificates that clients see. Its key is P-256, which every
// client supports.
type CA struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	// crossSigned are cross-signed certificates for this CA's key. Clients that trust only an earlier CA need them.
	crossSigned [][]byte
}

// NewCA derives the CA from a seed of 32 random bytes. older has the seeds of earlier CAs. They cross-sign this CA
// while the cluster keeps their secrets.
func NewCA(seed []byte, older ...[]byte) (*CA, error) {
	a, err := newRoot(seed)
	if err != nil {
		return nil, err
	}
	for _, s := range older {
		before, err := newRoot(s)
		if err != nil {
			return nil, err
		}
		crossed, err := before.crossSign(a)
		if err != nil {
			return nil, err
		}
		a.crossSigned = append(a.crossSigned, crossed)
	}
	return a, nil
}

func newRoot(seed []byte) (*CA, error) {
	if len(seed) != 32 {
		return nil, fmt.Errorf("a certificate authority's seed has %d bytes, not 32", len(seed))
	}
	key, err := authorityKey(seed)
	if err != nil {
		return nil, err
	}
	template := authorityTemplate(&key.PublicKey)
	template.SerialNumber, template.MaxPathLen = big.NewInt(1), 1 // room for the next CA's cross-signed certificate
	a := &CA{key: key}
	a.cert, err = sign(nil, template, template, &key.PublicKey, key)
	return a, err
}

// crossSign signs next with this CA, so that clients that trust this CA accept next too.
func (a *CA) crossSign(next *CA) ([]byte, error) {
	template := authorityTemplate(&next.key.PublicKey)
	id := keyID(&next.key.PublicKey)
	template.SerialNumber, template.MaxPathLenZero = new(big.Int).SetBytes(id[:16]), true
	cert, err := sign(nil, template, a.cert, &next.key.PublicKey, a.key)
	if err != nil {
		return nil, err
	}
	return cert.Raw, nil
}

// authorityTemplate puts the key's ID into the CA's name, because clients identify a CA by its name.
func authorityTemplate(key *ecdsa.PublicKey) *x509.Certificate {
	id := keyID(key)
	return &x509.Certificate{
		Subject:   pkix.Name{CommonName: "Pier registry CA " + hex.EncodeToString(id[:4])},
		NotBefore: caNotBefore, NotAfter: caNotAfter, SubjectKeyId: id[:20],
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
}

func keyID(key *ecdsa.PublicKey) [sha256.Size]byte {
	raw, _ := key.Bytes() // fails only for curves other than P-256
	sum := sha256.Sum256(raw)
	sum[0] &= 0x7f // the ID is also a serial number, which must not be negative
	return sum
}

// sign makes a certificate. Without a random source it makes the same one each time: ECDSA then signs as RFC 6979 says.
func sign(
	random io.Reader, template, parent *x509.Certificate, public *ecdsa.PublicKey, key *ecdsa.PrivateKey,
) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(random, template, parent, public, key)
	if err != nil {
		return nil, fmt.Errorf("make the certificate for %s: %w", template.Subject.CommonName, err)
	}
	return x509.ParseCertificate(der)
}

// authorityKey derives a private key from the seed. If a hash is not a valid key (about one in 2^32), it tries the next
// hash.
func authorityKey(seed []byte) (*ecdsa.PrivateKey, error) {
	for i := range byte(8) {
		sum := sha256.Sum256(append([]byte{i}, seed...))
		if key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), sum[:]); err == nil {
			return key, nil
		}
	}
	return nil, errors.New("can't derive the key of the CA from this secret")
}

// PEM returns the CA certificate that clients install.
func (a *CA) PEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.cert.Raw})
}

// Fingerprint returns the SHA-256 of the CA certificate in hex, as openssl x509 -fingerprint -sha256 prints it.
func (a *CA) Fingerprint() string {
	sum := sha256.Sum256(a.cert.Raw)
	return hex.EncodeToString(sum[:])
}

// Issue makes a server certificate for host names and addresses. It is valid from an hour before now.
func (a *CA) Issue(hosts []string, now time.Time) (*tls.Certificate, error) {
	if len(hosts) == 0 {
		return nil, errors.New("a certificate needs a name or an address")
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: hosts[0]}, NotBefore: now.Add(-time.Hour), NotAfter: now.Add(certificateLifetime),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	for _, h := range hosts {
		if ip := net.ParseIP(h); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, h)
		}
	}
	leaf, err := sign(rand.Reader, template, a.cert, &key.PublicKey, a.key)
	if err != nil {
		return nil, err
	}
	// The CA comes last, where `pier ca install` looks for it.
	chain := append(append([][]byte{leaf.Raw}, a.crossSigned...), a.cert.Raw)
	return &tls.Certificate{Certificate: chain, PrivateKey: key, Leaf: leaf}, nil
}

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

const (
	// certificateLifetime is how long a server certificate is valid. Some clients reject much longer lifetimes.
	certificateLifetime = 90 * 24 * time.Hour
	renewBeforeExpiry   = 30 * 24 * time.Hour
)

// The CA's validity period is fixed, because every node must derive the same certificate, byte for byte, from the same
// secret.
var (
	caNotBefore = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	caNotAfter  = time.Date(2120, 1, 1, 0, 0, 0, 0, time.UTC)
)

// CA is the cluster's own certificate authority, which signs the certificates that nodes present to clients. It uses an
// ECDSA P-256 key, which every client supports.
type CA struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	// crossSigned holds DER certificates for this CA's key that were signed by earlier CAs. Clients that trust only an
	// earlier CA need them to build a chain.
	crossSigned [][]byte
}

// NewCA derives a CA from a random seed; the same seed always gives the same CA. older holds the seeds of earlier CAs
// whose secrets the cluster still keeps. Each of those CAs cross-signs the new one, so that existing clients keep
// working. NewCA returns an error if a seed isn't 32 bytes long.
func NewCA(seed []byte, older ...[]byte) (*CA, error) {
	ca, err := newRoot(seed)
	if err != nil {
		return nil, err
	}

	for _, olderSeed := range older {
		previous, err := newRoot(olderSeed)
		if err != nil {
			return nil, err
		}

		cert, err := previous.crossSign(ca)
		if err != nil {
			return nil, err
		}
		ca.crossSigned = append(ca.crossSigned, cert)
	}

	return ca, nil
}

// newRoot derives a CA's key and self-signed certificate from a seed.
func newRoot(seed []byte) (*CA, error) {
	if len(seed) != 32 {
		return nil, fmt.Errorf("a certificate authority's seed has %d bytes, not 32", len(seed))
	}

	key, err := authorityKey(seed)
	if err != nil {
		return nil, err
	}

	template := authorityTemplate(&key.PublicKey)
	template.SerialNumber = big.NewInt(1)
	template.MaxPathLen = 1 // Allow one intermediate certificate, so that this CA can cross-sign its successor.

	cert, err := sign(nil, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, err
	}

	return &CA{cert: cert, key: key}, nil
}

// crossSign issues a DER certificate for the next CA's key, so that clients that trust this CA also accept the next CA.
func (a *CA) crossSign(next *CA) ([]byte, error) {
	id := keyID(&next.key.PublicKey)
	template := authorityTemplate(&next.key.PublicKey)
	template.SerialNumber = new(big.Int).SetBytes(id[:16])
	template.MaxPathLenZero = true

	cert, err := sign(nil, template, a.cert, &next.key.PublicKey, a.key)
	if err != nil {
		return nil, err
	}

	return cert.Raw, nil
}

// authorityTemplate returns the template for a CA certificate. The subject includes part of the key's ID, because
// clients tell CAs apart by their subjects.
func authorityTemplate(key *ecdsa.PublicKey) *x509.Certificate {
	id := keyID(key)

	return &x509.Certificate{
		Subject:               pkix.Name{CommonName: "Pier registry CA " + hex.EncodeToString(id[:4])},
		NotBefore:             caNotBefore,
		NotAfter:              caNotAfter,
		SubjectKeyId:          id[:20],
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
}

func keyID(key *ecdsa.PublicKey) [sha256.Size]byte {
	raw, _ := key.Bytes() // Bytes can't fail for a valid P-256 key.
	sum := sha256.Sum256(raw)
	sum[0] &= 0x7f // The ID also serves as a serial number, which must not be negative.
	return sum
}

// sign creates a certificate. If random is nil, the ECDSA signature is deterministic (RFC 6979), so the same inputs
// always give the same certificate.
func sign(
	random io.Reader, template, parent *x509.Certificate, public *ecdsa.PublicKey, key *ecdsa.PrivateKey,
) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(random, template, parent, public, key)
	if err != nil {
		return nil, fmt.Errorf("make the certificate for %s: %w", template.Subject.CommonName, err)
	}
	return x509.ParseCertificate(der)
}

// authorityKey derives a private key by hashing a counter and the seed. About one hash in 2^32 isn't a valid P-256 key,
// in which case authorityKey increments the counter and tries again.
func authorityKey(seed []byte) (*ecdsa.PrivateKey, error) {
	for i := range byte(8) {
		sum := sha256.Sum256(append([]byte{i}, seed...))
		if key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), sum[:]); err == nil {
			return key, nil
		}
	}

	return nil, errors.New("can't derive the CA key from the cluster secret")
}

// PEM returns the CA certificate in PEM format, for clients to trust for the registry's name.
func (a *CA) PEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.cert.Raw})
}

// Fingerprint returns the SHA-256 hash of the CA certificate in lowercase hex. It is the same hash that `openssl x509
// -fingerprint -sha256` prints.
func (a *CA) Fingerprint() string {
	sum := sha256.Sum256(a.cert.Raw)
	return hex.EncodeToString(sum[:])
}

// Issue creates a server certificate, with a new key, for the given host names and IP addresses. The certificate is
// valid from an hour before now until 90 days after. Issue returns an error if hosts is empty or signing fails.
func (a *CA) Issue(hosts []string, now time.Time) (*tls.Certificate, error) {
	if len(hosts) == 0 {
		return nil, errors.New("a certificate needs at least one host name or IP address")
	}

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}

	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: hosts[0]},
		NotBefore:   now.Add(-time.Hour),
		NotAfter:    now.Add(certificateLifetime),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}

	leaf, err := sign(rand.Reader, template, a.cert, &key.PublicKey, a.key)
	if err != nil {
		return nil, err
	}

	// The CA certificate must be last in the chain, because `pier setup` looks for it there.
	chain := [][]byte{leaf.Raw}
	chain = append(chain, a.crossSigned...)
	chain = append(chain, a.cert.Raw)

	return &tls.Certificate{Certificate: chain, PrivateKey: key, Leaf: leaf}, nil
}

package transport

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"errors"
	"fmt"
	"math/big"
	"net"
	"time"

	"pier/internal/model"
)

// Certificates don't expire, so that a wrong clock can't split a cluster. They become invalid when the secret is
// replaced.
var (
	notBefore = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	notAfter  = time.Date(2120, 1, 1, 0, 0, 0, 0, time.UTC)
)

func authority(secret []byte) (*x509.Certificate, ed25519.PrivateKey, error) {
	key := caKey(secret)
	t := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "pier cluster"},
		NotBefore: notBefore, NotAfter: notAfter,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, t, t, key.Public(), key)
	if err != nil {
		return nil, nil, fmt.Errorf("make the cluster's certificate authority: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	return cert, key, err
}

// issue returns a certificate for a node. Its only name is the node's ID. The chain includes the CA, which invites pin.
func issue(id model.NodeID, secret []byte) (tls.Certificate, error) {
	ca, caKey, err := authority(secret)
	if err != nil {
		return tls.Certificate{}, err
	}
	pub, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 120))
	if err != nil {
		return tls.Certificate{}, err
	}
	t := &x509.Certificate{
		SerialNumber: serial, Subject: pkix.Name{CommonName: string(id)}, DNSNames: []string{string(id)},
		NotBefore: notBefore, NotAfter: notAfter, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, t, ca, pub, caKey)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("make the node's certificate: %w", err)
	}
	return tls.Certificate{Certificate: [][]byte{der, ca.Raw}, PrivateKey: key}, nil
}

// trust is the certificate of this node, and what it accepts from others.
type trust struct {
	cert        tls.Certificate
	roots       *x509.CertPool
	authorities map[string]*x509.Certificate // by the fingerprints of their secrets
	ownSigner   string                       // fingerprint of the secret that signed cert
}

func newTrust(id model.NodeID, secrets Secrets) (*trust, error) {
	if len(secrets) == 0 {
		return nil, errors.New("there is no cluster secret")
	}
	t := &trust{
		roots: x509.NewCertPool(), authorities: make(map[string]*x509.Certificate), ownSigner: Fingerprint(secrets[0]),
	}
	for _, s := range secrets {
		ca, _, err := authority(s)
		if err != nil {
			return nil, err
		}
		t.roots.AddCert(ca)
		t.authorities[Fingerprint(s)] = ca
	}
	var err error
	t.cert, err = issue(id, secrets[0])
	return t, err
}

// verify checks a peer's certificate against the CAs. Each process makes its own CA certificate for a secret, but
// always with the same key, so the signatures match.
func (t *trust) verify(usage x509.ExtKeyUsage) func(tls.ConnectionState) error {
	return func(s tls.ConnectionState) error {
		if len(s.PeerCertificates) == 0 {
			return errors.New("the peer has no certificate")
		}
		_, err := s.PeerCertificates[0].Verify(x509.VerifyOptions{
			Roots: t.roots, KeyUsages: []x509.ExtKeyUsage{usage}, CurrentTime: notBefore.AddDate(1, 0, 0),
		})
		if err != nil {
			return fmt.Errorf("%w (%v)", ErrOtherSecret, err)
		}
		return nil
	}
}

// signer returns the fingerprint of the secret that a verified peer's certificate was signed with, or "" for a peer
// without one.
func (t *trust) signer(s tls.ConnectionState) string {
	if len(s.PeerCertificates) == 0 {
		return ""
	}
	for fingerprint, ca := range t.authorities {
		if s.PeerCertificates[0].CheckSignatureFrom(ca) == nil {
			return fingerprint
		}
	}
	return ""
}

// accepts reports whether this node still accepts the secrets of both sides of a connection, see tracked.under.
func (t *trust) accepts(under [2]string) bool {
	return t.authorities[under[0]] != nil && (under[1] == "" || t.authorities[under[1]] != nil)
}

func (t *trust) server() *tls.Config {
	base := &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{t.cert}, NextProtos: protocols,
		ClientAuth: tls.RequireAnyClientCert, VerifyConnection: t.verify(x509.ExtKeyUsageClientAuth),
		SessionTicketsDisabled: true,
	}
	base.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		if len(h.SupportedProtos) != 1 || h.SupportedProtos[0] != ProtoJoin {
			return nil, nil
		}
		join := base.Clone()
		join.NextProtos = []string{ProtoJoin}
		join.GetConfigForClient, join.ClientAuth, join.VerifyConnection = nil, tls.NoClientCert, nil
		return join, nil
	}
	return base
}

func (t *trust) client(proto string, id model.NodeID) *tls.Config {
	verify := t.verify(x509.ExtKeyUsageServerAuth)
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{t.cert}, NextProtos: []string{proto},
		InsecureSkipVerify: true, // VerifyConnection checks the certificate and the ID in it
		VerifyConnection: func(s tls.ConnectionState) error {
			if err := verify(s); err != nil {
				return err
			}
			if got := nameOf(s); id != "" && got != id {
				return fmt.Errorf("%w: wanted %s, got %s", errOtherNode, id, got)
			}
			return nil
		},
	}
}

func nameOf(s tls.ConnectionState) model.NodeID {
	if len(s.PeerCertificates) == 0 || len(s.PeerCertificates[0].DNSNames) != 1 {
		return ""
	}
	return model.NodeID(s.PeerCertificates[0].DNSNames[0])
}

// pinned accepts only a server whose CA has the fingerprint. It sends no certificate.
func pinned(fingerprint string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{ProtoJoin},
		InsecureSkipVerify: true, // VerifyConnection checks the pinned CA
		VerifyConnection: func(s tls.ConnectionState) error {
			if len(s.PeerCertificates) != 2 {
				return errors.New("this address isn't the cluster port of a Pier node")
			}
			leaf, ca := s.PeerCertificates[0], s.PeerCertificates[1]
			key, ok := ca.PublicKey.(ed25519.PublicKey)
			sum := sha256.Sum256(key)
			if !ok || base64.RawURLEncoding.EncodeToString(sum[:]) != fingerprint {
				return errors.New("the invite is for another cluster, or the cluster's secret was replaced since")
			}
			return leaf.CheckSignatureFrom(ca)
		},
	}
}

// PeerID returns the node at the other end of a connection, by its certificate.
func PeerID(c net.Conn) (model.NodeID, bool) {
	t, ok := c.(interface{ ConnectionState() tls.ConnectionState })
	if !ok {
		return "", false
	}
	id := nameOf(t.ConnectionState())
	return id, id != ""
}

package transport

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"net"
	"time"

	"pier/internal/cache"
	"pier/internal/model"
)

// Certificates effectively never expire, so that a wrong clock can't split a cluster. They become invalid only when
// the cluster's secret is rotated.
var (
	notBefore = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	notAfter  = time.Date(2120, 1, 1, 0, 0, 0, 0, time.UTC)
)

// authority returns the self-signed CA certificate and the CA key that are derived from a cluster secret.
func authority(secret []byte) (*x509.Certificate, ed25519.PrivateKey, error) {
	key := caKey(secret)
	template := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: "pier cluster"},
		NotBefore:             notBefore,
		NotAfter:              notAfter,
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
	}

	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, nil, fmt.Errorf("create the cluster's certificate authority: %w", err)
	}

	cert, err := x509.ParseCertificate(der)
	return cert, key, err
}

// issue creates a key and a certificate for a node, with the node's ID as the only name. The chain includes the CA
// certificate, so that a joining node can check it against the fingerprint in its invite.
func issue(id model.NodeID, secret []byte) (tls.Certificate, error) {
	ca, caKey, err := authority(secret)
	if err != nil {
		return tls.Certificate{}, err
	}

	publicKey, privateKey, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}

	maxSerial := new(big.Int).Lsh(big.NewInt(1), 120)
	serial, err := rand.Int(rand.Reader, maxSerial)
	if err != nil {
		return tls.Certificate{}, err
	}

	template := &x509.Certificate{
		SerialNumber: serial,
		Subject:      pkix.Name{CommonName: string(id)},
		DNSNames:     []string{string(id)},
		NotBefore:    notBefore,
		NotAfter:     notAfter,
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca, publicKey, caKey)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("create the node's certificate: %w", err)
	}

	return tls.Certificate{Certificate: [][]byte{der, ca.Raw}, PrivateKey: privateKey}, nil
}

// trust holds this node's TLS certificate and the CAs that it accepts from its peers. Neither ever changes.
type trust struct {
	cert        tls.Certificate
	roots       *x509.CertPool
	authorities map[string]*x509.Certificate // the CAs in roots, keyed by the fingerprint of their secret
	ownSigner   string                       // the fingerprint of the secret whose CA signed cert

	verified cache.LRU[certificateUse, string] // the successful results of signer
}

// certificateUse is a peer's certificate, together with the peer's role in a handshake.
type certificateUse struct {
	der   string
	usage x509.ExtKeyUsage
}

// maxVerified is enough for both roles of the nodes in a large cluster.
const maxVerified = 512

func newTrust(id model.NodeID, secrets Secrets) (*trust, error) {
	if len(secrets) == 0 {
		return nil, errors.New("there is no cluster secret")
	}

	cert, err := issue(id, secrets[0])
	if err != nil {
		return nil, err
	}

	t := &trust{
		cert:        cert,
		roots:       x509.NewCertPool(),
		authorities: make(map[string]*x509.Certificate),
		ownSigner:   Fingerprint(secrets[0]),
		verified:    cache.New[certificateUse, string](maxVerified),
	}
	for _, secret := range secrets {
		ca, _, err := authority(secret)
		if err != nil {
			return nil, err
		}

		t.roots.AddCert(ca)
		t.authorities[Fingerprint(secret)] = ca
	}

	return t, nil
}

// verify returns a function that checks a peer's certificate against the accepted CAs.
func (t *trust) verify(usage x509.ExtKeyUsage) func(tls.ConnectionState) error {
	return func(state tls.ConnectionState) error {
		_, err := t.signer(state, usage)
		return err
	}
}

// signer returns the fingerprint of the secret whose CA signed the peer's certificate. It fails unless that CA is
// accepted, and the certificate allows the usage. Every process creates its own CA certificate for a secret, but always
// with the same key, so each can verify what the others have signed.
//
// The result depends only on the arguments, so it can be cached. Each handshake still proves that the peer has the key.
func (t *trust) signer(state tls.ConnectionState, usage x509.ExtKeyUsage) (string, error) {
	if len(state.PeerCertificates) == 0 {
		return "", errors.New("the peer has no certificate")
	}

	cert := state.PeerCertificates[0]
	use := certificateUse{der: string(cert.Raw), usage: usage}
	if fingerprint, ok := t.verified.Get(use); ok {
		return fingerprint, nil
	}

	chains, err := cert.Verify(x509.VerifyOptions{
		Roots:       t.roots,
		KeyUsages:   []x509.ExtKeyUsage{usage},
		CurrentTime: notBefore.AddDate(1, 0, 0), // A fixed time makes the check independent of the clock.
	})
	if err != nil {
		return "", fmt.Errorf("%w (%v)", ErrOtherSecret, err)
	}

	ca := chains[0][len(chains[0])-1]
	fingerprint := keyFingerprint(ca.PublicKey.(ed25519.PublicKey))
	t.verified.Add(use, fingerprint)
	return fingerprint, nil
}

// accepts reports whether the secrets that authenticated the two sides of a connection are both still valid. The peer's
// fingerprint is empty on a join connection, where the peer has no certificate.
func (t *trust) accepts(signers [2]string) bool {
	own, peer := signers[0], signers[1]
	return t.authorities[own] != nil && (peer == "" || t.authorities[peer] != nil)
}

// server returns the TLS configuration for incoming connections. It requires a client certificate, unless the client
// asks for the join protocol and nothing else.
func (t *trust) server() *tls.Config {
	config := &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Certificates:           []tls.Certificate{t.cert},
		NextProtos:             protocols,
		ClientAuth:             tls.RequireAnyClientCert,
		VerifyConnection:       t.verify(x509.ExtKeyUsageClientAuth),
		SessionTicketsDisabled: true,
	}

	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		onlyJoin := len(hello.SupportedProtos) == 1 && hello.SupportedProtos[0] == ProtoJoin
		if !onlyJoin {
			return nil, nil
		}

		join := config.Clone()
		join.NextProtos = []string{ProtoJoin}
		join.GetConfigForClient = nil
		join.ClientAuth = tls.NoClientCert
		join.VerifyConnection = nil
		return join, nil
	}

	return config
}

// client returns the TLS configuration for a connection to the node with the given ID, or to any node if id is empty.
func (t *trust) client(proto string, id model.NodeID) *tls.Config {
	verify := t.verify(x509.ExtKeyUsageServerAuth)

	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		Certificates:       []tls.Certificate{t.cert},
		NextProtos:         []string{proto},
		InsecureSkipVerify: true, // VerifyConnection checks the certificate and the node ID instead.
		VerifyConnection: func(state tls.ConnectionState) error {
			if err := verify(state); err != nil {
				return err
			}
			if got := nameOf(state); id != "" && got != id {
				return fmt.Errorf("%w: wanted %s, got %s", errOtherNode, id, got)
			}
			return nil
		},
	}
}

// nameOf returns the node ID in the peer's certificate, or "" if there is none.
func nameOf(state tls.ConnectionState) model.NodeID {
	if len(state.PeerCertificates) == 0 || len(state.PeerCertificates[0].DNSNames) != 1 {
		return ""
	}

	return model.NodeID(state.PeerCertificates[0].DNSNames[0])
}

// pinned returns the TLS configuration for redeeming an invite. It sends no client certificate, and accepts only a
// server whose CA has the given fingerprint.
func pinned(fingerprint string) *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		NextProtos:         []string{ProtoJoin},
		InsecureSkipVerify: true, // VerifyConnection checks the certificate against the pinned CA instead.
		VerifyConnection: func(state tls.ConnectionState) error {
			if len(state.PeerCertificates) != 2 {
				return errors.New("this address isn't the cluster port of a Pier node")
			}

			leaf, ca := state.PeerCertificates[0], state.PeerCertificates[1]
			key, ok := ca.PublicKey.(ed25519.PublicKey)
			if !ok || keyFingerprint(key) != fingerprint {
				return errors.New("the invite is for another cluster, or was created before the cluster's secret was replaced")
			}

			return leaf.CheckSignatureFrom(ca)
		},
	}
}

// PeerID returns the ID of the node at the other end of a connection, taken from its certificate. It returns false if
// conn isn't a TLS connection or the peer presented no node certificate.
func PeerID(conn net.Conn) (model.NodeID, bool) {
	tlsConn, ok := conn.(interface{ ConnectionState() tls.ConnectionState })
	if !ok {
		return "", false
	}

	id := nameOf(tlsConn.ConnectionState())
	return id, id != ""
}

package auth

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"pier/internal/limits"
	"pier/internal/reload"
)

const (
	maxChainLength = 8 // certificates in a chain, without the CA
	// maxChainBytes is how many bytes of certificates a connection may have. The connection keeps them while it is open,
	// and their parsed contents take up to fifteen times as much memory.
	maxChainBytes = 16 << 10
	// maxEntries is how many names, extensions, key usages and policies these certificates may have. After parsing,
	// they take up to eighty times as much memory.
	maxEntries = 400
	// maxHandshake is how many bytes a client may send until its certificates are checked: the certificates and the
	// handshake messages before them.
	maxHandshake = maxChainBytes + 4<<10
)

// maxCertQueue is how many certificates may wait for their check. Each machine of a fleet may have its own.
const maxCertQueue = 2048

// ClientCertVerifier verifies client certificates against the CAs in a file. Create it with ClientsFromFile, then
// call Run. It is safe for concurrent use.
//
// The caller's name is the common name of the subject. Alternative names are ignored: they name hosts, mail addresses
// and workloads. A certificate for a host must not log in as a user with the same name. Groups come from the cluster's
// state, where they can be revoked.
type ClientCertVerifier struct {
	*reload.Value[caBundle]
	checks limits.Pool
}

// caBundle holds the CAs of a file.
type caBundle struct {
	pool *x509.CertPool
	ends time.Time                                // when the first of the CAs expires
	seen *lru.Cache[[sha256.Size]byte, certLogin] // by the hash of the chain
}

// certLogin is the result of checking a certificate: either its name and the expiry of its chain, or an error.
type certLogin struct {
	name  string
	until time.Time
	err   error
}

// certRejectionTTL is how long a rejection is cached. Its reason may be temporary.
const certRejectionTTL = time.Minute

// ErrCertificate is wrapped by every rejection of a client certificate. The text may be shown to the client.
var ErrCertificate = errors.New("the client certificate is not accepted")

// ClientsFromFile reads CA certificates from a PEM file and reloads them when it changes. It returns an error if the
// first file is unusable. If a later one is unusable, the previous CAs stay in use and Fault returns the reason.
func ClientsFromFile(path string, logger *slog.Logger) (*ClientCertVerifier, error) {
	var last []byte
	load := func() (*caBundle, error) {
		data, err := os.ReadFile(path)
		if err != nil || last != nil && bytes.Equal(data, last) {
			return nil, err
		}
		next, err := parseBundle(data)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		last = data
		return next, nil
	}
	cas, err := reload.New("list of CAs for client certificates", load, logger)
	if err != nil {
		return nil, err
	}
	return &ClientCertVerifier{Value: cas, checks: limits.Pool{
		Size: int64(limits.HalfOfCores()), Queue: maxCertQueue, Wait: queueWait,
	}}, nil
}

// parseBundle rejects a file if any part of it is invalid: a truncated file would silently lock clients out.
func parseBundle(data []byte) (*caBundle, error) {
	seen, err := lru.New[[sha256.Size]byte, certLogin](maxCached)
	if err != nil {
		return nil, err
	}

	found := 0
	b := &caBundle{pool: x509.NewCertPool(), seen: seen}
	for {
		var block *pem.Block
		if block, data = pem.Decode(data); block == nil {
			break
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if block.Type != "CERTIFICATE" {
			return nil, fmt.Errorf("block %d is not a certificate but %.40s", found+1, block.Type)
		}
		if err != nil {
			return nil, fmt.Errorf("certificate %d: %w", found+1, err)
		}
		if !cert.BasicConstraintsValid || !cert.IsCA {
			return nil, fmt.Errorf("certificate %d (%.80s) is not a CA; this file needs the CAs that sign client certificates",
				found+1, cert.Subject)
		}
		b.pool.AddCert(cert)
		if found == 0 || cert.NotAfter.Before(b.ends) {
			b.ends = cert.NotAfter
		}
		found++
	}
	if found == 0 || bytes.Contains(data, []byte("-----BEGIN")) {
		return nil, fmt.Errorf("invalid PEM after %d CA certificates", found)
	}
	return b, nil
}

// Ends returns when the first of the CAs expires.
func (c *ClientCertVerifier) Ends() time.Time { return c.Current().ends }

// TLSConfig makes a listener request client certificates. The handshake only proves that the client has the key. Verify
// checks the certificate with each request, for two reasons: a handshake can't explain a rejection, and a certificate
// may expire while its connection is open. With a limits.BoundedListener, the handshake fails for very large
// certificates.
func (c *ClientCertVerifier) TLSConfig(base *tls.Config) *tls.Config {
	asking := base.Clone()
	asking.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		cfg := base.Clone()
		current := c.Current()
		cfg.ClientAuth, cfg.ClientCAs = tls.RequestClientCert, current.pool
		cfg.SessionTicketsDisabled = true // a ticket contains the certificates again, and a client may send both
		limited, ok := hello.Conn.(*limits.BoundedConn)
		if ok {
			limited.Allow(maxHandshake)
		}
		cfg.VerifyConnection = func(s tls.ConnectionState) error {
			if ok {
				limited.Allow(limits.UnusedBytes)
			}
			return checkSize(s)
		}
		return cfg, nil
	}
	return asking
}

// checkSize refuses certificates that take too much memory. They come in one message with their extensions, and the
// connection keeps all of it. The capacity of the first certificate's slice is the size of that message.
func checkSize(s tls.ConnectionState) error {
	if len(s.PeerCertificates) == 0 {
		return nil
	}
	if size := cap(s.PeerCertificates[0].Raw); size > maxChainBytes {
		return fmt.Errorf("the client's certificates have %d bytes; at most %d are allowed", size, maxChainBytes)
	}
	if n := len(s.PeerCertificates); n > maxChainLength { // each takes a kilobyte, however small it is
		return fmt.Errorf("the client sent %d certificates; at most %d are allowed", n, maxChainLength)
	}
	entries := 0
	for _, cert := range s.PeerCertificates {
		entries += len(cert.Subject.Names) + len(cert.Issuer.Names) + len(cert.DNSNames) + len(cert.EmailAddresses) +
			len(cert.IPAddresses) + len(cert.URIs) + len(cert.Extensions) + len(cert.UnknownExtKeyUsage) + len(cert.Policies)
	}
	if entries > maxEntries {
		return fmt.Errorf(
			"the client's certificates have %d names, extensions, key usages and policies; at most %d are allowed",
			entries, maxEntries)
	}
	return nil
}

// Verify returns the user or robot name in a client's certificate, and when the certificate or a CA above it expires.
// shown has the client's certificate first, and then intermediate ones. source is the client's address without a port.
// Errors are ErrCertificate and *TooManyLoginsError.
func (c *ClientCertVerifier) Verify(
	ctx context.Context, shown []*x509.Certificate, source string, now time.Time,
) (name string, until time.Time, err error) {
	if len(shown) == 0 || len(shown) > maxChainLength {
		return "", until, fmt.Errorf("%w: the chain has %d intermediate certificates; at most %d are allowed",
			ErrCertificate, len(shown)-1, maxChainLength-1)
	}
	chain := slices.Clip(shown[0].Raw)
	for _, s := range shown[1:] {
		chain = append(chain, s.Raw...)
	}
	key := sha256.Sum256(chain)
	current := c.Current()
	v, ok := current.seen.Get(key)
	if !ok || !now.Before(v.until) {
		// Any client can send a chain that takes a tenth of a second to verify.
		lease, err := acquireSlot(ctx, &c.checks, limits.SourceKey(source))
		if err != nil {
			return "", until, err
		}
		defer lease.Release()
		if v.name, v.until, v.err = verifyChain(current.pool, shown, now); v.err != nil {
			v = certLogin{until: now.Add(certRejectionTTL), err: fmt.Errorf("%w: %w", ErrCertificate, v.err)}
		}
		current.seen.Add(key, v)
	}
	if v.err != nil {
		return "", time.Time{}, v.err
	}
	return v.name, v.until, nil
}

func verifyChain(
	roots *x509.CertPool, shown []*x509.Certificate, now time.Time,
) (name string, until time.Time, err error) {
	leaf, between := shown[0], x509.NewCertPool()
	for _, s := range shown[1:] {
		between.AddCert(s)
	}
	chains, err := leaf.Verify(x509.VerifyOptions{
		Roots: roots, Intermediates: between, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}, CurrentTime: now,
	})
	if err != nil {
		return "", until, errors.New(describeVerifyError(leaf, err, now))
	}
	for _, chain := range chains {
		first := slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
		if first.NotAfter.After(until) {
			until = first.NotAfter
		}
	}
	name, err = commonName(leaf)
	return name, until, err
}

// describeVerifyError explains a rejection to the owner of the certificate.
func describeVerifyError(leaf *x509.Certificate, err error, now time.Time) string {
	var invalid x509.CertificateInvalidError
	var unknown x509.UnknownAuthorityError
	switch {
	case errors.As(err, &unknown):
		return "this registry does not trust its CA"
	case errors.As(err, &invalid) && invalid.Reason == x509.IncompatibleUsage:
		return "it is not for clients (extended key usage clientAuth)"
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired && now.Before(leaf.NotBefore):
		return "it is not valid before " + leaf.NotBefore.UTC().Format(time.RFC3339)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired && now.After(leaf.NotAfter):
		return "it expired at " + leaf.NotAfter.UTC().Format(time.RFC3339)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return "an intermediate CA has expired or is not valid yet"
	}
	return err.Error()
}

// commonName returns the subject's only common name, if it is a valid user or robot name.
func commonName(leaf *x509.Certificate) (string, error) {
	var names []string
	for _, a := range leaf.Subject.Names {
		if text, ok := a.Value.(string); ok && a.Type.Equal(asn1.ObjectIdentifier{2, 5, 4, 3}) {
			names = append(names, text)
		}
	}
	if len(names) != 1 {
		return "", fmt.Errorf(
			"its subject has %d common names; want exactly one, with the name of a user or robot", len(names))
	}
	if err := CheckName(names[0]); err != nil {
		return "", fmt.Errorf("its common name is not a valid user or robot name: %w", err)
	}
	return names[0], nil
}

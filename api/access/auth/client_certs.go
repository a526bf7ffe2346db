package auth

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"pier/internal/cache"
	"pier/internal/cafile"
	"pier/internal/limits"
	"pier/internal/reload"
)

const (
	// maxChainLength is the maximum number of certificates that a client may send.
	maxChainLength = 8
	// maxChainBytes limits the total size of a client's certificates. They stay in memory while the connection is open,
	// and take up to 15 times their encoded size once they are parsed.
	maxChainBytes = 16 << 10
	// maxEntries limits the total number of names, extensions, key usages and policies in a client's certificates. Once
	// parsed, these entries take up to 80 times their encoded size.
	maxEntries = 400
	// maxHandshake is how many bytes a client may send before the size of its certificates is checked. It covers the
	// certificates and the handshake messages that precede them.
	maxHandshake = maxChainBytes + 4<<10
)

// maxCertQueue is how many certificates may wait for verification. It is large because a whole fleet of machines may
// connect at once, each with its own certificate.
const maxCertQueue = 2048

// ClientCertVerifier verifies client certificates against the CAs in a file. Create it with ClientsFromFile, then call
// Run to pick up changes to the file. It is safe for concurrent use.
//
// The subject's common name identifies the caller. Subject alternative names are ignored, because they identify hosts,
// mailboxes and workloads, and a host's certificate must not log in as a user who has the same name. Groups don't come
// from the certificate but from the replicated state, where a membership can be revoked.
type ClientCertVerifier struct {
	*reload.Value[caBundle]
	checks limits.Pool
}

// caBundle holds the CAs from one version of the CA file.
type caBundle struct {
	pool *x509.CertPool
	// fingerprints holds the SHA-256 of each CA's certificate, in hexadecimal.
	fingerprints []string
	// ends is the earliest expiry time among the CAs.
	ends time.Time
	// seen caches verification results by the hash of the client's chain.
	seen cache.LRU[[sha256.Size]byte, certLogin]
}

// certLogin is the cached result of verifying a certificate chain: either an account name or an error.
type certLogin struct {
	name string
	// until is when the result expires. For a valid chain, this is the expiry of the chain itself.
	until time.Time
	err   error
}

// certRejectionTTL is how long a rejected certificate is cached. It is short because the cause may be temporary.
const certRejectionTTL = time.Minute

// ErrCertificate is wrapped by every error that rejects a client certificate. These errors are safe to show to clients.
var ErrCertificate = errors.New("the client certificate is not accepted")

// ClientsFromFile returns a verifier that trusts the CA certificates in a PEM file. ClientsFromFile fails if the file
// is unusable. If the file becomes unusable later, the previous CAs stay in use, and Fault returns the reason.
func ClientsFromFile(path string, logger *slog.Logger) (*ClientCertVerifier, error) {
	var loaded string
	load := func() (*caBundle, error) {
		blocks, err := cafile.ReadFile(path)
		if err != nil {
			return nil, err
		}

		text := cafile.Format(blocks)
		if text == loaded {
			return nil, nil
		}

		bundle, err := parseBundle(blocks)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}

		loaded = text
		return bundle, nil
	}

	cas, err := reload.New("list of CAs for client certificates", load, logger)
	if err != nil {
		return nil, err
	}

	return &ClientCertVerifier{
		Value:  cas,
		checks: limits.Pool{Size: int64(limits.HalfOfCores()), Queue: maxCertQueue, Wait: queueWait},
	}, nil
}

// Fingerprints returns the SHA-256 fingerprints of the CAs in use. The caller must not modify the result.
func (c *ClientCertVerifier) Fingerprints() []string { return c.Current().fingerprints }

// parseBundle parses the blocks of a file of CA certificates. It rejects the whole file if any block is invalid,
// because accepting a part would silently lock some clients out.
func parseBundle(blocks []cafile.Block) (*caBundle, error) {
	bundle := &caBundle{pool: x509.NewCertPool(), seen: cache.New[[sha256.Size]byte, certLogin](maxCached)}

	for i, block := range blocks {
		cert, err := cafile.ParseCertificate(block)
		if err != nil {
			return nil, err
		}
		if !cert.BasicConstraintsValid || !cert.IsCA {
			return nil, block.Errorf("this certificate (%.80s) is not a CA; this file needs the CAs that sign client "+
				"certificates", cert.Subject)
		}

		bundle.pool.AddCert(cert)
		bundle.fingerprints = append(bundle.fingerprints, fmt.Sprintf("%x", sha256.Sum256(cert.Raw)))
		if i == 0 || cert.NotAfter.Before(bundle.ends) {
			bundle.ends = cert.NotAfter
		}
	}

	return bundle, nil
}

// Ends returns the earliest expiry time among the trusted CA certificates.
func (c *ClientCertVerifier) Ends() time.Time { return c.Current().ends }

// TLSConfig returns a copy of base that requests client certificates. The handshake only proves that the client holds
// the private key. The certificate itself must be checked with Verify on every request, because a failed handshake
// can't tell the client what is wrong, and because a certificate may expire while its connection is open.
//
// Oversized certificates fail the handshake. With a limits.BoundedListener, they aren't even read in full.
func (c *ClientCertVerifier) TLSConfig(base *tls.Config) *tls.Config {
	cfg := base.Clone()
	cfg.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		return c.configForClient(base, hello), nil
	}

	return cfg
}

func (c *ClientCertVerifier) configForClient(base *tls.Config, hello *tls.ClientHelloInfo) *tls.Config {
	cfg := base.Clone()
	cfg.ClientAuth = tls.RequestClientCert
	cfg.ClientCAs = c.Current().pool

	// A session ticket embeds the client's certificates, so a client with a ticket might send them twice.
	cfg.SessionTicketsDisabled = true

	conn, isBounded := hello.Conn.(*limits.BoundedConn)
	if isBounded {
		conn.Allow(maxHandshake)
	}

	cfg.VerifyConnection = func(state tls.ConnectionState) error {
		if isBounded {
			conn.Allow(limits.UnusedBytes)
		}
		return checkSize(state)
	}

	return cfg
}

// checkSize rejects client certificates that would take too much memory.
func checkSize(state tls.ConnectionState) error {
	certs := state.PeerCertificates
	if len(certs) == 0 {
		return nil
	}

	// The certificates and their TLS extensions arrive in one message, all of which stays in memory. The first
	// certificate is a slice of that message, so its capacity reveals the size of the message.
	if size := cap(certs[0].Raw); size > maxChainBytes {
		return fmt.Errorf("the client's certificates have %d bytes; at most %d are allowed", size, maxChainBytes)
	}

	// Every parsed certificate takes about a kilobyte, however small its encoding is.
	if len(certs) > maxChainLength {
		return fmt.Errorf("the client sent %d certificates; at most %d are allowed", len(certs), maxChainLength)
	}

	entries := 0
	for _, cert := range certs {
		entries += len(cert.Subject.Names) + len(cert.Issuer.Names)
		entries += len(cert.DNSNames) + len(cert.EmailAddresses) + len(cert.IPAddresses) + len(cert.URIs)
		entries += len(cert.Extensions) + len(cert.UnknownExtKeyUsage) + len(cert.Policies)
	}
	if entries > maxEntries {
		return fmt.Errorf(
			"the client's certificates have %d names, extensions, key usages and policies; at most %d are allowed",
			entries, maxEntries)
	}

	return nil
}

// Verify checks a client's certificate chain, which starts with the client's own certificate. It returns the user or
// robot name in that certificate, and the time at which the certificate or one of its CAs expires. source is the
// client's address without a port.
//
// Verify returns ErrCertificate if the chain is rejected, and a *TooManyLoginsError if the verification queue is full.
func (c *ClientCertVerifier) Verify(
	ctx context.Context, chain []*x509.Certificate, source string, now time.Time,
) (name string, until time.Time, err error) {
	if len(chain) == 0 || len(chain) > maxChainLength {
		return "", time.Time{}, fmt.Errorf("%w: the chain has %d intermediate certificates; at most %d are allowed",
			ErrCertificate, len(chain)-1, maxChainLength-1)
	}

	key := hashChain(chain)
	bundle := c.Current()

	result, cached := bundle.seen.Get(key)
	if !cached || !now.Before(result.until) {
		// Limit concurrency, because any client can send a chain that takes a tenth of a second to verify.
		slot, err := acquireSlot(ctx, &c.checks, limits.SourceKey(source))
		if err != nil {
			return "", time.Time{}, err
		}
		defer slot.Release()

		result, err = verifyChain(bundle.pool, chain, now)
		if err != nil {
			result = certLogin{until: now.Add(certRejectionTTL), err: fmt.Errorf("%w: %w", ErrCertificate, err)}
		}
		bundle.seen.Add(key, result)
	}

	if result.err != nil {
		return "", time.Time{}, result.err
	}

	return result.name, result.until, nil
}

func hashChain(chain []*x509.Certificate) [sha256.Size]byte {
	raw := slices.Clip(chain[0].Raw)
	for _, cert := range chain[1:] {
		raw = append(raw, cert.Raw...)
	}

	return sha256.Sum256(raw)
}

func verifyChain(roots *x509.CertPool, chain []*x509.Certificate, now time.Time) (certLogin, error) {
	leaf := chain[0]
	intermediates := x509.NewCertPool()
	for _, cert := range chain[1:] {
		intermediates.AddCert(cert)
	}

	paths, err := leaf.Verify(x509.VerifyOptions{
		Roots:         roots,
		Intermediates: intermediates,
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		CurrentTime:   now,
	})
	if err != nil {
		return certLogin{}, errors.New(describeVerifyError(leaf, err, now))
	}

	// A path to a root is valid until any of its certificates expires. The login lasts as long as some path is valid.
	var until time.Time
	for _, path := range paths {
		earliest := slices.MinFunc(path, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
		if earliest.NotAfter.After(until) {
			until = earliest.NotAfter
		}
	}

	name, err := commonName(leaf)
	if err != nil {
		return certLogin{}, err
	}

	return certLogin{name: name, until: until}, nil
}

// describeVerifyError rephrases an error from crypto/x509 for the owner of the rejected certificate.
func describeVerifyError(leaf *x509.Certificate, err error, now time.Time) string {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return "this registry does not trust the certificate's CA"
	}

	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	if !ok {
		return err.Error()
	}

	switch {
	case invalid.Reason == x509.IncompatibleUsage:
		return "the certificate is not for clients (extended key usage clientAuth)"
	case invalid.Reason != x509.Expired:
		return err.Error()
	case now.Before(leaf.NotBefore):
		return "the certificate is not valid before " + leaf.NotBefore.UTC().Format(time.RFC3339)
	case now.After(leaf.NotAfter):
		return "the certificate expired at " + leaf.NotAfter.UTC().Format(time.RFC3339)
	default:
		return "an intermediate CA has expired or is not valid yet"
	}
}

// commonName returns the subject's common name. It fails unless there is exactly one, and it is a valid account name.
func commonName(leaf *x509.Certificate) (string, error) {
	oidCommonName := asn1.ObjectIdentifier{2, 5, 4, 3}

	var names []string
	for _, attribute := range leaf.Subject.Names {
		text, ok := attribute.Value.(string)
		if ok && attribute.Type.Equal(oidCommonName) {
			names = append(names, text)
		}
	}

	if len(names) != 1 {
		return "", fmt.Errorf(
			"the subject has %d common names; want exactly one, with the name of a user or robot", len(names))
	}
	if err := CheckName(names[0]); err != nil {
		return "", fmt.Errorf("the common name is not a valid user or robot name: %w", err)
	}

	return names[0], nil
}

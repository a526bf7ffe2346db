package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"pier/internal/cafile"
	"pier/internal/reload"
)

// Certificate is a server certificate that can be replaced while the node is running. Create it with FromFiles or
// FromCA, then call Run to keep it up to date. It is safe for concurrent use.
type Certificate struct {
	*reload.Value[tls.Certificate]
	now func() time.Time
}

// FromFiles loads a certificate and its key from PEM files, and reloads them when they change. It returns an error if
// the files can't be loaded initially. An expired certificate is accepted at that point, so that the node can still
// start and serve its peers.
//
// If a replacement is unusable, expired or not yet valid, the previous certificate stays in use, and Fault returns the
// reason.
func FromFiles(certFile, keyFile string, now func() time.Time, logger *slog.Logger) (*Certificate, error) {
	var loadedCert, loadedKey []byte

	load := func() (*tls.Certificate, error) {
		certPEM, certErr := os.ReadFile(certFile)
		keyPEM, keyErr := os.ReadFile(keyFile)
		if err := errors.Join(certErr, keyErr); err != nil {
			return nil, err
		}

		isReload := len(loadedCert) > 0
		if isReload && bytes.Equal(certPEM, loadedCert) && bytes.Equal(keyPEM, loadedKey) {
			return nil, nil
		}

		pair, err := cafile.KeyPair(certPEM, keyPEM)
		if err != nil {
			return nil, fmt.Errorf("the certificate %s with the key %s: %w", certFile, keyFile, err)
		}

		if isReload {
			if err := checkValidity(pair.Leaf, now()); err != nil {
				return nil, fmt.Errorf("%s: %w", certFile, err)
			}
		}

		loadedCert, loadedKey = certPEM, keyPEM
		return &pair, nil
	}

	return newCertificate(load, now, logger)
}

func checkValidity(leaf *x509.Certificate, at time.Time) error {
	switch {
	case at.Before(leaf.NotBefore):
		return fmt.Errorf("the certificate is not valid before %s", leaf.NotBefore.UTC().Format(time.RFC3339))
	case at.After(leaf.NotAfter):
		return fmt.Errorf("the certificate expired at %s", leaf.NotAfter.UTC().Format(time.RFC3339))
	}
	return nil
}

// FromCA returns a certificate for the hosts that is issued by the cluster's CA and renewed before it expires.
// authority and hosts are functions because the cluster secret and the node's addresses can change. Such a change also
// causes a renewal. FromCA returns an error if the first certificate can't be issued.
func FromCA(
	authority func() (*CA, error), hosts func() []string, now func() time.Time, logger *slog.Logger,
) (*Certificate, error) {
	var current *tls.Certificate
	var issuedBy *CA

	load := func() (*tls.Certificate, error) {
		at := now()
		ca, err := authority()
		if err != nil {
			return nil, err
		}

		upToDate := ca == issuedBy && !needsRenewal(current.Leaf, at) && covers(current.Leaf, hosts())
		if upToDate {
			return nil, nil
		}

		next, err := ca.Issue(hosts(), at)
		if err != nil {
			return nil, err
		}

		current = next
		issuedBy = ca
		return next, nil
	}

	return newCertificate(load, now, logger)
}

// needsRenewal reports whether a certificate expires soon, or isn't valid yet because the clock has been set back.
func needsRenewal(leaf *x509.Certificate, now time.Time) bool {
	renewAt := leaf.NotAfter.Add(-renewBeforeExpiry)
	return now.Before(leaf.NotBefore) || !now.Before(renewAt)
}

// covers reports whether a certificate is valid for all of the hosts.
func covers(leaf *x509.Certificate, hosts []string) bool {
	for _, h := range hosts {
		if leaf.VerifyHostname(h) != nil {
			return false
		}
	}
	return true
}

// newCertificate loads the first certificate. On later calls, load returns nil to keep the current certificate.
func newCertificate(
	load func() (*tls.Certificate, error), now func() time.Time, logger *slog.Logger,
) (*Certificate, error) {
	value, err := reload.New("certificate", load, logger)
	if err != nil {
		return nil, err
	}

	c := &Certificate{Value: value, now: now}
	if err := c.Fault(); err != nil {
		logger.Error("clients will refuse this node's TLS certificate", "err", err)
	}

	return c, nil
}

// Fault returns an error if the last reload failed, or if the certificate in use has expired or isn't valid yet.
func (c *Certificate) Fault() error {
	if err := c.Value.Fault(); err != nil {
		return err
	}

	return checkValidity(c.Current().Leaf, c.now())
}

// Covers reports whether the certificate is valid for a host name or address.
func (c *Certificate) Covers(host string) bool {
	return c.Current().Leaf.VerifyHostname(host) == nil
}

// TLS returns a server configuration that always presents the current certificate. It accepts TLS 1.2 and later.
func (c *Certificate) TLS() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		NextProtos: []string{"http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return c.Current(), nil
		},
	}
}

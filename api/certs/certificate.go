package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"pier/internal/reload"
)

// Certificate serves a certificate that can change while connections are open. Create it with FromFiles or FromCA,
// then call Run.
type Certificate struct {
	*reload.Value[tls.Certificate]
	now func() time.Time
}

// FromFiles serves a certificate and key from PEM files and reloads them when they change. It returns an error if the
// first pair is unusable. If a later pair is unusable, expired or not yet valid, the previous pair stays in use and
// Fault returns the reason. An expired first pair is accepted, so that the node still serves its peers.
func FromFiles(cert, key string, now func() time.Time, logger *slog.Logger) (*Certificate, error) {
	var last [2]string
	load := func() (*tls.Certificate, error) {
		certPEM, certErr := os.ReadFile(cert)
		keyPEM, keyErr := os.ReadFile(key)
		if err := errors.Join(certErr, keyErr); err != nil {
			return nil, err
		}
		next := [2]string{string(certPEM), string(keyPEM)}
		if next == last && last[0] != "" {
			return nil, nil
		}
		pair, err := tls.X509KeyPair(certPEM, keyPEM)
		if err != nil {
			return nil, fmt.Errorf("the certificate %s with the key %s: %w", cert, key, err)
		}
		if err := checkValidity(pair.Leaf, now()); err != nil && last[0] != "" {
			return nil, fmt.Errorf("%s: %w", cert, err)
		}
		last = next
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

// FromCA serves a certificate that the CA issues for the hosts, and renews it before it expires. authority and
// hosts are functions because the cluster's secret and the node's addresses can change.
func FromCA(
	authority func() (*CA, error), hosts func() []string, now func() time.Time, logger *slog.Logger,
) (*Certificate, error) {
	var last *tls.Certificate
	var by *CA
	load := func() (*tls.Certificate, error) {
		at := now()
		a, err := authority()
		if err != nil {
			return nil, err
		}
		// After a clock was set back, the certificate may not be valid yet.
		if a == by && !at.Before(last.Leaf.NotBefore) && at.Before(last.Leaf.NotAfter.Add(-renewBeforeExpiry)) &&
			covers(last.Leaf, hosts()) {
			return nil, nil
		}
		next, err := a.Issue(hosts(), at)
		if err == nil {
			last, by = next, a
		}
		return next, err
	}
	return newCertificate(load, now, logger)
}

func covers(leaf *x509.Certificate, hosts []string) bool {
	for _, h := range hosts {
		if leaf.VerifyHostname(h) != nil {
			return false
		}
	}
	return true
}

func newCertificate(
	load func() (*tls.Certificate, error), now func() time.Time, logger *slog.Logger,
) (*Certificate, error) {
	value, err := reload.New("certificate", load, logger)
	if err != nil {
		return nil, err
	}
	c := &Certificate{value, now}
	if err := c.Fault(); err != nil {
		logger.Error("clients will refuse this node", "err", err)
	}
	return c, nil
}

// Fault returns why the newest certificate isn't in use, or why clients reject the current one. It returns nil if all
// is well.
func (c *Certificate) Fault() error {
	if fault := c.Value.Fault(); fault != nil {
		return fault
	}
	return checkValidity(c.Current().Leaf, c.now())
}

// Covers reports whether the certificate is valid for a host name or address.
func (c *Certificate) Covers(host string) bool {
	return c.Current().Leaf.VerifyHostname(host) == nil
}

// TLS returns the configuration for a listener. It accepts TLS 1.2 and later.
func (c *Certificate) TLS() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return c.Current(), nil },
	}
}

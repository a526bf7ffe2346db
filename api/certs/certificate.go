package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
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
// the files can't be loaded initially. A certificate that has expired or has no names is accepted at that point, so
// that the node can still start and serve its peers.
//
// If a replacement is unusable, expired or not yet valid, or has lost all names, the previous certificate stays in use,
// and Fault returns the reason.
func FromFiles(certFile, keyFile string, now func() time.Time, logger *slog.Logger) (*Certificate, error) {
	var loaded string
	var loadedNames []string

	load := func() (*tls.Certificate, error) {
		chain, chainErr := cafile.ReadFile(certFile)
		key, keyErr := cafile.ReadFile(keyFile)
		if keyFile == certFile {
			keyErr = nil // It would repeat chainErr.
		}
		if err := errors.Join(chainErr, keyErr); err != nil {
			return nil, fmt.Errorf("read the certificate and its key: %w", err)
		}

		text := cafile.Format(chain) + cafile.Format(key)
		if text == loaded {
			return nil, nil
		}

		pair, err := cafile.KeyPair(chain, key)
		if err != nil {
			return nil, fmt.Errorf("the certificate %s with the key %s: %w", certFile, keyFile, err)
		}

		if isReload := loaded != ""; isReload {
			if err := checkReplacement(pair.Leaf, loadedNames, now()); err != nil {
				return nil, fmt.Errorf("%s: %w", certFile, err)
			}
		}

		if dropped := uncovered(pair.Leaf, loadedNames); len(dropped) > 0 {
			logger.Warn("the new certificate lacks names that the previous one had, so clients that use them will refuse it",
				"names", strings.Join(dropped, ", "))
		}

		loaded = text
		loadedNames = Names(pair.Leaf)
		return &pair, nil
	}

	return newCertificate(load, now, logger)
}

var errNoNames = errors.New("the certificate has no DNS name or IP address among its subject alternative names, " +
	"and Docker ignores its common name")

// checkReplacement returns an error if leaf must not replace a certificate that has the given names.
func checkReplacement(leaf *x509.Certificate, previousNames []string, at time.Time) error {
	// A node whose clients get by without names, such as a proxy that verifies nothing, still needs its renewals.
	if len(Names(leaf)) == 0 && len(previousNames) > 0 {
		return errNoNames
	}
	return checkValidity(leaf, at)
}

// Names returns the DNS names and the IP addresses for which a certificate is valid. leaf may be nil.
func Names(leaf *x509.Certificate) []string {
	if leaf == nil {
		return nil
	}

	names := slices.Clone(leaf.DNSNames)
	for _, address := range leaf.IPAddresses {
		names = append(names, address.String())
	}
	return names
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

		upToDate := ca == issuedBy && !needsRenewal(current.Leaf, at) && len(uncovered(current.Leaf, hosts())) == 0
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

// uncovered returns those of the hosts for which a certificate isn't valid.
func uncovered(leaf *x509.Certificate, hosts []string) []string {
	return slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return leaf.VerifyHostname(host) == nil })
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

// Fault returns an error if the last reload failed, or if the certificate in use has expired, isn't valid yet or has
// no names.
func (c *Certificate) Fault() error {
	if err := c.Value.Fault(); err != nil {
		return err
	}

	leaf := c.Current().Leaf
	if err := checkValidity(leaf, c.now()); err != nil {
		return err
	}

	if len(Names(leaf)) == 0 {
		return errNoNames
	}
	return nil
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

package acme

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"pier/internal/wait"
)

var (
	// ErrUnknownName means that the manager gets no certificate for a name.
	ErrUnknownName = errors.New("is not one of this node's hostnames")
	// ErrNotIssued means that an order failed.
	ErrNotIssued = errors.New("no certificate was issued")
)

// Renew replaces the certificates of names before they are due. Without names, it replaces the ACME account and all
// nodes' certificates. It waits until this node has its new certificates and returns their expiry times, or
// ErrNotIssued if an order fails. It returns ErrUnknownName for a name that the manager doesn't cover. After an error,
// and after ctx has ended, the nodes go on trying.
func (m *Manager) Renew(ctx context.Context, names []string) (map[string]time.Time, error) {
	for _, name := range names {
		if !m.Covers(name) {
			return nil, fmt.Errorf("%q %w", name, ErrUnknownName)
		}
	}
	for _, name := range names {
		if err := m.requestRenewal(ctx, normalize(name)); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	if len(names) == 0 {
		if err := m.replaceAccount(ctx); err != nil {
			return nil, err
		}
		names = m.cfg.Names
	}
	expiries, failures := map[string]time.Time{}, []error(nil)
	for _, name := range names {
		expiry, err := m.waitRenewed(ctx, normalize(name))
		expiries[name], failures = expiry, append(failures, err)
	}
	return expiries, errors.Join(failures...)
}

// requestRenewal records that host needs a new certificate. It clears earlier failures, since their cause may be gone.
// If a node is already ordering a certificate, it changes nothing.
func (m *Manager) requestRenewal(ctx context.Context, host string) error {
	for {
		m.cfg.Store.WaitLatest(ctx)
		s, err := m.loadOrder(host)
		if err != nil || time.Now().Before(s.record.Lease) {
			return err
		}
		if _, err := m.put(ctx, host, s.record.renewal(), s.generation); !errors.Is(err, ErrChanged) {
			return err
		}
	}
}

// waitRenewed waits until this node has a certificate for host that isn't due for renewal, and returns its expiry time.
func (m *Manager) waitRenewed(ctx context.Context, host string) (expiry time.Time, err error) {
	for {
		s, err := m.loadOrder(host)
		switch {
		case err != nil:
			return expiry, err
		case !s.due(time.Now()):
			return s.certificate.Leaf.NotAfter, nil
		case s.record.Error != "" && s.record.Lease.IsZero():
			return expiry, fmt.Errorf("%s: %w to node %s: %s", host, ErrNotIssued, s.record.Node, s.record.Error)
		}
		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return expiry, err
		}
	}
}

// due reports whether a certificate has to be ordered.
func (s hostState) due(now time.Time) bool {
	return s.certificate == nil || s.record.Renew || expiresSoon(s.certificate.Leaf, now)
}

// expiresSoon reports whether a certificate has less than a third of its lifetime and less than 30 days left.
func expiresSoon(leaf *x509.Certificate, now time.Time) bool {
	ahead := min(leaf.NotAfter.Sub(leaf.NotBefore)/3, 30*24*time.Hour)
	return now.After(leaf.NotAfter.Add(-ahead))
}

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
	// ErrUnknownName means that a host name isn't among the names that the Manager is configured for.
	ErrUnknownName = errors.New("is not one of this node's hostnames")
	// ErrNotIssued means that a certificate order failed.
	ErrNotIssued = errors.New("no certificate was issued")
)

// Renew replaces the certificates for the given names ahead of schedule. If names is empty, Renew replaces the ACME
// account and the certificates of all nodes. It waits until this node has its new certificates, and returns their
// expiry times by name.
//
// Renew returns ErrUnknownName if a name isn't configured, and ErrNotIssued if an order fails. Even if an order fails
// or ctx is done, the cluster keeps trying to renew the certificates.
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

	expiries := map[string]time.Time{}
	var errs []error
	for _, name := range names {
		expiry, err := m.waitRenewed(ctx, normalize(name))
		expiries[name] = expiry
		errs = append(errs, err)
	}

	return expiries, errors.Join(errs...)
}

// requestRenewal records that host needs a new certificate. It clears earlier failures, because an administrator may
// have fixed their cause. requestRenewal does nothing if an order is already in progress.
func (m *Manager) requestRenewal(ctx context.Context, host string) error {
	for {
		m.cfg.Store.WaitLatest(ctx)
		state, err := m.loadOrder(host)
		if err != nil {
			return err
		}

		if time.Now().Before(state.record.Lease) {
			return nil
		}

		_, err = m.put(ctx, m.recordName(host), state.record.renewal(), state.generation)
		if !errors.Is(err, ErrChanged) {
			return err
		}
	}
}

// waitRenewed waits until this node has a certificate for host that isn't due for renewal, and returns its expiry time.
func (m *Manager) waitRenewed(ctx context.Context, host string) (time.Time, error) {
	for {
		state, err := m.loadOrder(host)
		if err != nil {
			return time.Time{}, err
		}

		if !state.due(time.Now()) {
			return state.certificate.Leaf.NotAfter, nil
		}

		r := state.record
		orderFailed := r.Error != "" && r.Lease.IsZero()
		if orderFailed {
			return time.Time{}, fmt.Errorf("%s: %w to node %s: %s", host, ErrNotIssued, r.Node, r.Error)
		}

		if err := wait.Sleep(ctx, pollInterval); err != nil {
			return time.Time{}, err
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

package acme

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"golang.org/x/crypto/acme"

	"pier/internal/wait"
)

const (
	orderTimeout     = 4 * time.Minute
	challengeTimeout = orderTimeout / 3 // a server may leave a failed challenge pending; then the other type is tried
	leaseTime        = 5 * time.Minute
	saveTimeout      = 2 * time.Second
)

// attempt is an order that this node has claimed.
type attempt struct {
	*Manager
	host       string
	record     record
	generation uint64
}

// order gets a new certificate for host if one is due and this node can claim the order.
func (m *Manager) order(ctx context.Context, host string) {
	a, err := m.claim(ctx, host)
	m.mu.Lock()
	m.hosts[host].claimErr = err
	m.mu.Unlock()
	if a == nil {
		return
	}
	m.cfg.Logger.Info("ordering a certificate", "host", host, "server", m.cfg.Directory)
	issued, err := a.obtain(ctx)
	switch {
	case err == nil:
		a.record = *issued
	case ctx.Err() != nil:
		a.record.Lease, a.record.Token = time.Time{}, "" // this node is stopping, which is no failure
	default:
		a.record.fail(err)
		m.cfg.Logger.Warn("could not get a certificate", "host", host, "err", a.record.Error, "retry", a.record.RetryAt)
	}
	if err := a.saveResult(ctx); err != nil {
		m.cfg.Logger.Debug("could not save the result of an order", "host", host, "err", err)
	}
}

// claim makes this node the only one that may order a certificate for host. It returns nil if no new certificate is
// due, another node is ordering one, or the last failure is too recent.
func (m *Manager) claim(ctx context.Context, host string) (*attempt, error) {
	s, err := m.loadOrder(host)
	if err != nil {
		return nil, err
	}
	r, now, self := s.record, time.Now(), m.cfg.Node()
	retryAt := r.RetryAt
	if r.Node == self {
		retryAt = retryAt.Add(otherNodesFirst)
	}
	switch {
	case !s.due(now):
		return nil, nil
	case now.Before(r.Lease) && r.Node != self && !m.cfg.Gone(r.Node):
		return nil, nil
	case now.Before(retryAt) && r.Failed.After(m.started) && r.Failed.Before(now.Add(time.Hour)):
		// Ignore a failure from before this start (the settings may be new) or from the future (a wrong clock).
		return nil, nil
	}
	r.Node, r.Lease, r.Token = self, now.Add(leaseTime), ""
	a := &attempt{Manager: m, host: host, record: r, generation: s.generation}
	err = a.save(ctx)
	switch {
	case errors.Is(err, ErrChanged): // another node was faster
		return nil, nil
	case err != nil:
		return nil, err
	}
	return a, nil
}

// save writes the record. It fails with ErrChanged if another node has taken over the order.
func (a *attempt) save(ctx context.Context) error {
	next, err := a.put(ctx, a.host, a.record, a.generation)
	if err == nil {
		a.generation = next
	}
	return err
}

func (m *Manager) put(ctx context.Context, host string, r record, generation uint64) (uint64, error) {
	body, err := json.Marshal(r)
	if err != nil {
		return 0, err
	}
	return m.cfg.Store.Put(ctx, m.recordName(host), body, generation)
}

// saveResult writes the record and retries until that succeeds, another node has taken over, or ctx ends. It tries once
// even after ctx has ended, so that a stopping node releases its claim.
func (a *attempt) saveResult(ctx context.Context) error {
	for {
		bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveTimeout)
		err := a.save(bounded)
		cancel()
		if err == nil || errors.Is(err, ErrChanged) || ctx.Err() != nil {
			return err
		}
		_ = wait.Sleep(ctx, pollInterval) // after the end of ctx, there is one more try
	}
}

// obtain orders a certificate, trying one type of challenge after another.
func (a *attempt) obtain(ctx context.Context) (*record, error) {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	client, err := a.client(ctx)
	if err != nil {
		return nil, err
	}
	var failures []error
	for _, challenge := range a.challengeTypes() {
		order, err := client.AuthorizeOrder(ctx, acme.DomainIDs(a.host))
		if err != nil {
			return nil, errors.Join(append(failures, fmt.Errorf("order the certificate: %w", err))...)
		}
		trying, cancel := context.WithTimeout(ctx, challengeTimeout)
		err = a.authorize(trying, client, order, challenge)
		cancel()
		if err == nil {
			return a.issue(ctx, client, order.URI, challenge)
		}
		failures = append(failures, fmt.Errorf("%s: %w", challenge, err))
	}
	return nil, errors.Join(failures...)
}

// issue makes a key and fetches a certificate for it. The returned record has both, and no current order.
func (a *attempt) issue(ctx context.Context, client *acme.Client, url, challenge string) (*record, error) {
	order, err := client.WaitOrder(ctx, url)
	if err != nil {
		return nil, err
	}
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return nil, err
	}
	template := &x509.CertificateRequest{DNSNames: []string{a.host}}
	request, err := x509.CreateCertificateRequest(rand.Reader, template, key)
	if err != nil {
		return nil, err
	}
	chain, _, err := client.CreateCertFromOrder(ctx, order, request, true)
	if err != nil {
		return nil, err
	}
	issued := newRecord(chain, der)
	issued.Challenge, issued.Account = challenge, a.record.Account
	if _, err := issued.certificate(a.host); err != nil {
		return nil, fmt.Errorf("the server issued an unusable certificate: %w", err)
	}
	return issued, nil
}

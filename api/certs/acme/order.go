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
	orderTimeout = 4 * time.Minute
	// challengeTimeout leaves time to try the other challenge type if a server leaves a failed challenge pending.
	challengeTimeout = orderTimeout / 3
	// leaseTime is how long a node's claim on an order keeps other nodes from ordering the same certificate.
	leaseTime   = 5 * time.Minute
	saveTimeout = 2 * time.Second
)

// attempt is a certificate order that this node has claimed and is carrying out.
type attempt struct {
	*Manager
	host       string
	record     record
	generation uint64
}

// order obtains a new certificate for host, if one is needed and this node can claim the order.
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
		// This node is shutting down, which doesn't count as a failed order.
		a.record.releaseClaim()
	default:
		a.record.fail(err)
		m.cfg.Logger.Warn("could not get a certificate", "host", host, "err", a.record.Error, "retry", a.record.RetryAt)
	}

	if err := a.saveResult(ctx); err != nil {
		m.cfg.Logger.Debug("could not save the result of an order", "host", host, "err", err)
	}
}

// claim makes this node the only one that may order a certificate for host. It returns a nil attempt if no new
// certificate is needed, if another node is already ordering one, or during the backoff after a failed order.
func (m *Manager) claim(ctx context.Context, host string) (*attempt, error) {
	state, err := m.loadOrder(host)
	if err != nil {
		return nil, err
	}

	now := time.Now()
	if !state.due(now) {
		return nil, nil
	}

	r := state.record
	self := m.cfg.Node()
	claimedByPeer := now.Before(r.Lease) && r.Node != self && !m.cfg.Gone(r.Node)
	if claimedByPeer || m.isBackingOff(r, self, now) {
		return nil, nil
	}

	r.Node = self
	r.Lease = now.Add(leaseTime)
	r.Token = ""

	a := &attempt{Manager: m, host: host, record: r, generation: state.generation}
	err = a.save(ctx)
	if errors.Is(err, ErrChanged) {
		return nil, nil // Another node claimed the order first.
	}
	if err != nil {
		return nil, err
	}

	return a, nil
}

// isBackingOff reports whether this node, whose name is self, must still wait after the last failed order.
func (m *Manager) isBackingOff(r record, self string, now time.Time) bool {
	retryAt := r.RetryAt
	if r.Node == self {
		retryAt = retryAt.Add(otherNodesFirst)
	}

	// Ignore a failure from before this node started, because an administrator may have fixed the settings since then.
	// Also ignore a failure dated in the future, which comes from a node with a wrong clock.
	failureCounts := r.Failed.After(m.started) && r.Failed.Before(now.Add(time.Hour))
	return failureCounts && now.Before(retryAt)
}

// save stores the attempt's record. It returns ErrChanged if another node has taken over the order.
func (a *attempt) save(ctx context.Context) error {
	generation, err := a.put(ctx, a.recordName(a.host), a.record, a.generation)
	if err != nil {
		return err
	}

	a.generation = generation
	return nil
}

// put stores a record or an account as JSON. See Store.Put for the generations and errors.
func (m *Manager) put(ctx context.Context, name string, document any, generation uint64) (uint64, error) {
	body, err := json.Marshal(document)
	if err != nil {
		return 0, err
	}

	return m.cfg.Store.Put(ctx, name, body, generation)
}

// saveResult stores the record, and retries until that succeeds, another node has taken over, or ctx is done. It tries
// once even if ctx is already done, so that a node that is shutting down releases its claim.
func (a *attempt) saveResult(ctx context.Context) error {
	for {
		saveCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveTimeout)
		err := a.save(saveCtx)
		cancel()

		if err == nil || errors.Is(err, ErrChanged) || ctx.Err() != nil {
			return err
		}

		// If ctx is canceled during the sleep, the loop still makes one final attempt.
		_ = wait.Sleep(ctx, pollInterval)
	}
}

// obtain orders a certificate, trying each challenge type in turn.
func (a *attempt) obtain(ctx context.Context) (*record, error) {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()

	client, err := a.client(ctx)
	if err != nil {
		return nil, err
	}

	var errs []error
	for _, challengeType := range a.challengeTypes() {
		order, err := client.AuthorizeOrder(ctx, acme.DomainIDs(a.host))
		if err != nil {
			errs = append(errs, fmt.Errorf("order the certificate: %w", err))
			break
		}

		challengeCtx, cancel := context.WithTimeout(ctx, challengeTimeout)
		err = a.authorize(challengeCtx, client, order, challengeType)
		cancel()
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", challengeType, err))
			continue
		}

		return a.issue(ctx, client, order.URI, challengeType)
	}

	return nil, errors.Join(errs...)
}

// issue finalizes an authorized order: it generates a key and fetches the certificate for it. The returned record's
// Lease is zero, so storing the record also releases this node's claim on the order.
func (a *attempt) issue(ctx context.Context, client *acme.Client, orderURL, challengeType string) (*record, error) {
	order, err := client.WaitOrder(ctx, orderURL)
	if err != nil {
		return nil, err
	}

	key, err := newKey()
	if err != nil {
		return nil, err
	}

	keyDER, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return nil, err
	}

	template := &x509.CertificateRequest{DNSNames: []string{a.host}}
	csr, err := x509.CreateCertificateRequest(rand.Reader, template, key)
	if err != nil {
		return nil, err
	}

	chain, _, err := client.CreateCertFromOrder(ctx, order, csr, true)
	if err != nil {
		return nil, err
	}

	issued := newRecord(chain, keyDER)
	issued.Challenge = challengeType
	issued.Account = a.record.Account
	if _, err := issued.certificate(a.host); err != nil {
		return nil, fmt.Errorf("the ACME server issued an unusable certificate: %w", err)
	}

	return issued, nil
}

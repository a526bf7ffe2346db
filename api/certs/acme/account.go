package acme

import (
	"context"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"

	"golang.org/x/crypto/acme"
)

// account is the cluster's ACME account, as it is stored in the replicated state.
type account struct {
	// Number counts how many times an administrator has replaced the account.
	Number int `json:"number,omitempty"`
	// Key is the account's private key in DER format.
	Key []byte `json:"key"`
	// Old holds the private keys of earlier accounts that haven't been deactivated yet.
	Old [][]byte `json:"old,omitempty"`
}

func (m *Manager) accountName() string { return "account" + m.suffix }

// loadAccount reads the stored account and its generation (version number). Generation 0 means that there is no account
// yet.
func (m *Manager) loadAccount() (account, uint64, error) {
	body, generation, err := m.cfg.Store.Get(m.accountName())
	if err != nil || generation == 0 {
		return account{}, generation, err
	}

	var acct account
	if err := json.Unmarshal(body, &acct); err != nil {
		// Don't wrap the JSON error, because it may quote part of the private key.
		return account{}, generation, errors.New("the ACME account in the replicated state is damaged")
	}

	return acct, generation, nil
}

// accountKey returns the key of the cluster's ACME account, generating it if necessary. A new key is stored before it
// is registered with the ACME server, so nodes that start at the same time end up sharing one account.
func (m *Manager) accountKey(ctx context.Context) (*ecdsa.PrivateKey, error) {
	for {
		acct, generation, err := m.loadAccount()
		if err != nil {
			return nil, err
		}
		if generation > 0 {
			return x509.ParseECPrivateKey(acct.Key)
		}

		err = m.newAccount(ctx, acct, 0)
		if err != nil && !errors.Is(err, ErrChanged) {
			return nil, err
		}

		m.cfg.Store.WaitLatest(ctx)
	}
}

// replaceAccount switches the cluster to a new ACME account, which causes all certificates to be renewed. The next
// order deactivates the old account. That matters because ACME servers reuse authorizations, so whoever stole the old
// key could order certificates without passing a challenge.
func (m *Manager) replaceAccount(ctx context.Context) error {
	for {
		m.cfg.Store.WaitLatest(ctx)
		acct, generation, err := m.loadAccount()
		if err != nil {
			return err
		}

		if generation > 0 {
			acct.Number++
			acct.Old = append(acct.Old, acct.Key)
		}

		err = m.newAccount(ctx, acct, generation)
		if !errors.Is(err, ErrChanged) {
			return err
		}
	}
}

// newAccount gives acct a newly generated key and stores it.
func (m *Manager) newAccount(ctx context.Context, acct account, generation uint64) error {
	key, err := newKey()
	if err != nil {
		return err
	}

	acct.Key, err = x509.MarshalECPrivateKey(key)
	if err != nil {
		return err
	}

	_, err = m.put(ctx, m.accountName(), acct, generation)
	return err
}

// client returns an ACME client for the cluster's account, and registers the account if necessary. Along the way, it
// deactivates any earlier accounts.
func (m *Manager) client(ctx context.Context) (*acme.Client, error) {
	key, err := m.accountKey(ctx)
	if err != nil {
		return nil, err
	}

	client := m.newClient(key)
	if _, err := client.Discover(ctx); err != nil {
		return nil, fmt.Errorf("reach the ACME server: %w", err)
	}

	if err := m.deactivateOld(ctx); err != nil {
		// The order can proceed. Fault reports the account that is still active, and the next order tries again.
		m.cfg.Logger.Error("can't deactivate an earlier ACME account", "err", err)
	}

	registration := &acme.Account{}
	if m.cfg.Email != "" {
		registration.Contact = []string{"mailto:" + m.cfg.Email}
	}

	_, err = client.Register(ctx, registration, acme.AcceptTOS)
	if isUnauthorized(err) {
		err = errors.Join(err, m.dropAccount(ctx, key))
	}
	if err != nil && !errors.Is(err, acme.ErrAccountAlreadyExists) {
		return nil, fmt.Errorf("create an ACME account: %w", err)
	}

	return client, nil
}

func (m *Manager) newClient(key *ecdsa.PrivateKey) *acme.Client {
	return &acme.Client{
		Key:          key,
		DirectoryURL: m.cfg.Directory,
		HTTPClient:   m.http,
		UserAgent:    m.cfg.UserAgent,
		RetryBackoff: requestBackoff,
	}
}

// dropAccount replaces an account key that the ACME server has refused, so that the next order uses a new account. This
// happens when the cluster is restored from a backup whose account has since been deactivated.
func (m *Manager) dropAccount(ctx context.Context, refused *ecdsa.PrivateKey) error {
	acct, generation, err := m.loadAccount()
	if err != nil {
		return err
	}

	key, err := x509.ParseECPrivateKey(acct.Key)
	if err != nil {
		return err
	}
	if !key.Equal(refused) {
		return nil // Another node has already replaced the key.
	}

	err = m.newAccount(ctx, acct, generation)
	if errors.Is(err, ErrChanged) {
		return nil
	}

	return err
}

func isUnauthorized(err error) bool {
	refused, ok := errors.AsType[*acme.Error](err)
	return ok && refused.ProblemType == "urn:ietf:params:acme:error:unauthorized"
}

// deactivateOld deactivates all earlier accounts, and then removes their keys from the replicated state.
func (m *Manager) deactivateOld(ctx context.Context) error {
	acct, generation, err := m.loadAccount()
	if err != nil || len(acct.Old) == 0 {
		return err
	}

	for _, der := range acct.Old {
		key, err := x509.ParseECPrivateKey(der)
		if err != nil {
			return err
		}

		if err := deactivate(ctx, m.newClient(key)); err != nil {
			return err
		}
	}

	acct.Old = nil
	_, err = m.put(ctx, m.accountName(), acct, generation)
	if errors.Is(err, ErrChanged) {
		// Either another node has already removed the old keys, or the next order will.
		return nil
	}

	return err
}

// deactivate deactivates the client's account on the ACME server, unless the account is already gone.
func deactivate(ctx context.Context, client *acme.Client) error {
	registration, err := client.GetReg(ctx, "")
	if err != nil {
		return ignoreAccountGone(err)
	}

	client.KID = acme.KeyID(registration.URI)
	return ignoreAccountGone(client.DeactivateReg(ctx))
}

// ignoreAccountGone returns nil if err means that the ACME server doesn't know the account or has deactivated it.
func ignoreAccountGone(err error) error {
	if errors.Is(err, acme.ErrNoAccount) || isUnauthorized(err) {
		return nil
	}

	return err
}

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

// account is the document of the cluster's account at the ACME server.
type account struct {
	Number int      `json:"number,omitempty"` // how many accounts there were before
	Key    []byte   `json:"key"`              // private key, DER
	Old    [][]byte `json:"old,omitempty"`    // keys of earlier accounts that aren't deactivated yet
}

func (m *Manager) accountName() string { return "account" + m.suffix }

// loadAccount reads the account's document. Generation 0 means that there is no account yet.
func (m *Manager) loadAccount() (a account, generation uint64, err error) {
	body, generation, err := m.cfg.Store.Get(m.accountName())
	if err == nil && generation > 0 && json.Unmarshal(body, &a) != nil {
		// The error leaves out the cause, which may quote a key.
		err = errors.New("the ACME account in the replicated state is damaged")
	}
	return a, generation, err
}

func (m *Manager) saveAccount(ctx context.Context, a account, generation uint64) error {
	body, err := json.Marshal(a)
	if err == nil {
		_, err = m.cfg.Store.Put(ctx, m.accountName(), body, generation)
	}
	return err
}

// accountKey returns the key of the cluster's account at the ACME server. A new key is stored before the server sees
// it, so nodes that start together share one account.
func (m *Manager) accountKey(ctx context.Context) (*ecdsa.PrivateKey, error) {
	for {
		a, generation, err := m.loadAccount()
		if err != nil {
			return nil, err
		}
		if generation > 0 {
			return x509.ParseECPrivateKey(a.Key)
		}
		if err := m.newAccount(ctx, a, 0); err != nil && !errors.Is(err, ErrChanged) {
			return nil, err
		}
		m.cfg.Store.WaitLatest(ctx)
	}
}

// replaceAccount makes all nodes order new certificates with a new account. The next order deactivates the old account.
// Otherwise a stolen key could order certificates without a challenge: ACME servers reuse authorizations.
func (m *Manager) replaceAccount(ctx context.Context) error {
	for {
		m.cfg.Store.WaitLatest(ctx)
		a, generation, err := m.loadAccount()
		if err != nil {
			return err
		}
		if generation > 0 {
			a.Number, a.Old = a.Number+1, append(a.Old, a.Key)
		}
		if err := m.newAccount(ctx, a, generation); !errors.Is(err, ErrChanged) {
			return err
		}
	}
}

// newAccount saves a with a new key.
func (m *Manager) newAccount(ctx context.Context, a account, generation uint64) error {
	key, err := newKey()
	if err != nil {
		return err
	}
	if a.Key, err = x509.MarshalECPrivateKey(key); err != nil {
		return err
	}
	return m.saveAccount(ctx, a, generation)
}

// client returns a client for the cluster's account, which it creates if necessary. It deactivates earlier accounts.
func (m *Manager) client(ctx context.Context) (*acme.Client, error) {
	key, err := m.accountKey(ctx)
	if err != nil {
		return nil, err
	}
	client := m.newClient(key)
	if _, err := client.Discover(ctx); err != nil {
		return nil, fmt.Errorf("reach the server: %w", err)
	}
	if err := m.deactivateOld(ctx); err != nil { // Fault reports it, and the next order tries again
		m.cfg.Logger.Error("can't deactivate an earlier ACME account", "err", err)
	}
	account := &acme.Account{}
	if m.cfg.Email != "" {
		account.Contact = []string{"mailto:" + m.cfg.Email}
	}
	_, err = client.Register(ctx, account, acme.AcceptTOS)
	if isUnauthorized(err) {
		err = errors.Join(err, m.dropAccount(ctx, key))
	}
	if err != nil && !errors.Is(err, acme.ErrAccountAlreadyExists) {
		return nil, fmt.Errorf("create an account: %w", err)
	}
	return client, nil
}

func (m *Manager) newClient(key *ecdsa.PrivateKey) *acme.Client {
	return &acme.Client{
		Key: key, DirectoryURL: m.cfg.Directory, HTTPClient: m.http, UserAgent: m.cfg.UserAgent,
		RetryBackoff: requestBackoff,
	}
}

// dropAccount replaces the account that the server refuses, so that the next order uses a new one. A state from a
// backup may have an account that was deactivated after the backup.
func (m *Manager) dropAccount(ctx context.Context, refused *ecdsa.PrivateKey) error {
	a, generation, err := m.loadAccount()
	if err != nil {
		return err
	}
	if key, err := x509.ParseECPrivateKey(a.Key); err != nil || !key.Equal(refused) {
		return err // another node has done it
	}
	if err := m.newAccount(ctx, a, generation); !errors.Is(err, ErrChanged) {
		return err
	}
	return nil
}

func isUnauthorized(err error) bool {
	refused, ok := errors.AsType[*acme.Error](err)
	return ok && refused.ProblemType == "urn:ietf:params:acme:error:unauthorized"
}

// deactivateOld deactivates all earlier accounts and then removes their keys from the state.
func (m *Manager) deactivateOld(ctx context.Context) error {
	a, generation, err := m.loadAccount()
	if err != nil || len(a.Old) == 0 {
		return err
	}
	for _, der := range a.Old {
		key, err := x509.ParseECPrivateKey(der)
		if err != nil {
			return err
		}
		if err := deactivate(ctx, m.newClient(key)); err != nil {
			return err
		}
	}
	a.Old = nil
	if err := m.saveAccount(ctx, a, generation); !errors.Is(err, ErrChanged) {
		return err
	}
	return nil // another node has done the same, or the next order tries again
}

// deactivate ends the use of an account. It succeeds if the server doesn't know the account or has deactivated it.
func deactivate(ctx context.Context, client *acme.Client) error {
	known, err := client.GetReg(ctx, "")
	if err == nil {
		client.KID = acme.KeyID(known.URI)
		err = client.DeactivateReg(ctx)
	}
	if errors.Is(err, acme.ErrNoAccount) || isUnauthorized(err) {
		return nil
	}
	return err
}

package acme

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/crypto/acme"
)

// challengePath is where ACME servers fetch the answer to an http-01 challenge.
const challengePath = "/.well-known/acme-challenge/"

// alpnChallengeCert returns the answer to the current tls-alpn-01 challenge for host. Another node may have started it
// a moment ago.
func (m *Manager) alpnChallengeCert(ctx context.Context, host string) (*tls.Certificate, error) {
	m.cfg.Store.WaitLatest(ctx)
	token := m.load(host).record.Token
	if token == "" {
		return nil, errors.New("no ACME challenge for " + host)
	}
	key, err := m.accountKey(ctx)
	if err != nil {
		return nil, err
	}
	certificate, err := (&acme.Client{Key: key}).TLSALPN01ChallengeCert(token, host)
	return &certificate, err
}

// ServeHTTP answers http-01 challenges.
func (m *Manager) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	host := normalize((&url.URL{Host: r.Host}).Hostname())
	token := strings.TrimPrefix(r.URL.Path, challengePath)
	if !m.Covers(host) || token == "" {
		http.NotFound(w, r)
		return
	}
	if m.load(host).record.Token != token {
		m.cfg.Store.WaitLatest(r.Context())
	}
	if m.load(host).record.Token != token {
		http.NotFound(w, r)
		return
	}
	key, err := m.accountKey(r.Context())
	if err != nil {
		http.Error(w, "the account's key can't be read", http.StatusInternalServerError)
		return
	}
	answer, _ := (&acme.Client{Key: key}).HTTP01ChallengeResponse(token) // fails for other types of keys only
	w.Header().Set("Content-Type", "text/plain")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	_, _ = io.WriteString(w, answer)
}

const tlsALPN01 = "tls-alpn-01"

const http01 = "http-01"

// challengeTypes returns the types to try. The one that succeeded last time comes first, since ACME servers limit
// failures.
func (a *attempt) challengeTypes() []string {
	switch {
	case !a.cfg.HTTP01:
		return []string{tlsALPN01}
	case a.record.Challenge == http01:
		return []string{http01, tlsALPN01}
	}
	return []string{tlsALPN01, http01}
}

// authorize completes a challenge for each authorization that the order needs.
func (a *attempt) authorize(ctx context.Context, client *acme.Client, order *acme.Order, challenge string) error {
	for _, url := range order.AuthzURLs {
		authorization, err := client.GetAuthorization(ctx, url)
		if err != nil {
			return err
		}
		if authorization.Status != acme.StatusPending {
			continue // still valid from an earlier order
		}
		i := slices.IndexFunc(authorization.Challenges, func(c *acme.Challenge) bool { return c.Type == challenge })
		if i < 0 {
			return errors.New("the server doesn't offer this type of challenge")
		}
		a.record.Token = authorization.Challenges[i].Token
		if err := a.save(ctx); err != nil { // before the server asks any node
			return err
		}
		if _, err := client.Accept(ctx, authorization.Challenges[i]); err != nil {
			return err
		}
		if _, err := client.WaitAuthorization(ctx, url); err != nil {
			return err
		}
	}
	return nil
}

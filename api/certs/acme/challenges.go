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

// challengePath is the URL path under which ACME servers fetch the response to an http-01 challenge.
const challengePath = "/.well-known/acme-challenge/"

// alpnChallengeCert returns the certificate that answers the pending tls-alpn-01 challenge for host.
func (m *Manager) alpnChallengeCert(ctx context.Context, host string) (*tls.Certificate, error) {
	// Another node may have stored the challenge only a moment ago.
	m.cfg.Store.WaitLatest(ctx)

	token := m.load(host).record.Token
	if token == "" {
		return nil, errors.New("no ACME challenge for " + host)
	}

	key, err := m.accountKey(ctx)
	if err != nil {
		return nil, err
	}

	client := &acme.Client{Key: key}
	certificate, err := client.TLSALPN01ChallengeCert(token, host)
	return &certificate, err
}

// ServeHTTP answers http-01 challenges, regardless of which node started the order. It responds with 404 if the request
// doesn't match a pending challenge.
func (m *Manager) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	host := normalize((&url.URL{Host: r.Host}).Hostname())
	token := strings.TrimPrefix(r.URL.Path, challengePath)
	if !m.Covers(host) || token == "" {
		http.NotFound(w, r)
		return
	}

	// Another node may have stored the token only a moment ago, so catch up before rejecting it.
	if m.load(host).record.Token != token {
		m.cfg.Store.WaitLatest(r.Context())
	}
	if m.load(host).record.Token != token {
		http.NotFound(w, r)
		return
	}

	key, err := m.accountKey(r.Context())
	if err != nil {
		http.Error(w, "the ACME account key can't be read", http.StatusInternalServerError)
		return
	}

	client := &acme.Client{Key: key}
	response, _ := client.HTTP01ChallengeResponse(token) // This call can't fail for an ECDSA key.

	w.Header().Set("Content-Type", "text/plain")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	_, _ = io.WriteString(w, response)
}

// These are the ACME challenge types that Pier supports.
const (
	tlsALPN01 = "tls-alpn-01"
	http01    = "http-01"
)

// challengeTypes returns the challenge types to try, in order. The type that succeeded last time comes first, because
// ACME servers rate-limit failed challenges.
func (a *attempt) challengeTypes() []string {
	switch {
	case !a.cfg.HTTP01:
		return []string{tlsALPN01}
	case a.record.Challenge == http01:
		return []string{http01, tlsALPN01}
	}
	return []string{tlsALPN01, http01}
}

// authorize completes a challenge of the given type for each pending authorization of the order.
func (a *attempt) authorize(ctx context.Context, client *acme.Client, order *acme.Order, challengeType string) error {
	for _, authzURL := range order.AuthzURLs {
		authorization, err := client.GetAuthorization(ctx, authzURL)
		if err != nil {
			return err
		}
		if authorization.Status != acme.StatusPending {
			continue // The server has reused an authorization from an earlier order.
		}

		i := slices.IndexFunc(authorization.Challenges, func(c *acme.Challenge) bool { return c.Type == challengeType })
		if i < 0 {
			return errors.New("the ACME server doesn't offer this type of challenge")
		}
		challenge := authorization.Challenges[i]

		// The server's validation request may reach any node, so replicate the token before accepting the challenge.
		a.record.Token = challenge.Token
		if err := a.save(ctx); err != nil {
			return err
		}

		if _, err := client.Accept(ctx, challenge); err != nil {
			return err
		}
		if _, err := client.WaitAuthorization(ctx, authzURL); err != nil {
			return err
		}
	}

	return nil
}

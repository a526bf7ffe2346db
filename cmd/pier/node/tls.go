package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"pier/api/auth"
)

// certificates are the certificates of the API port.
type certificates interface {
	// Run keeps them up to date until ctx ends.
	Run(ctx context.Context) error
	TLS() *tls.Config
	// Fault returns why the configured certificate isn't in use, or nil.
	Fault() error
	// Covers reports whether a certificate is valid for the host.
	Covers(host string) bool
}

// clientTLS is the TLS of the API port.
type clientTLS struct {
	authority atomic.Pointer[auth.CA]  // derived from the cluster's secret
	certs     certificates             // nil without HTTPS
	clients   *auth.ClientCertVerifier // nil if clients can't log in with certificates
}

// open loads the certificates that the settings name.
func (t *clientTLS) open(p *parts) (err error) {
	a, logger := p.cfg.Access, p.opts.Logger
	if a.TLSClientCA != "" {
		if t.clients, err = auth.ClientsFromFile(a.TLSClientCA, logger); err != nil {
			return fmt.Errorf("tls-client-ca: %w", err)
		}
	}
	switch {
	case a.TLS == tlsACME:
		t.certs, err = newACMEManager(p)
	case a.TLS == tlsAuto:
		t.certs, err = auth.FromCA(t.ca, p.cfg.hostnames, p.opts.Tuning.Clock, logger)
	case a.TLSCert != "":
		t.certs, err = auth.FromFiles(a.TLSCert, a.TLSKey, p.opts.Tuning.Clock, logger)
	}
	return err
}

// config returns the TLS configuration of the API port, or nil for HTTP.
func (t *clientTLS) config() *tls.Config {
	switch {
	case t.certs == nil:
		return nil
	case t.clients == nil:
		return t.certs.TLS()
	}
	return t.clients.TLSConfig(t.certs.TLS())
}

// run keeps the certificates and client CAs up to date until ctx ends.
func (t *clientTLS) run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	if t.certs != nil {
		group.Go(func() error { return t.certs.Run(ctx) })
	}
	if t.clients != nil {
		group.Go(func() error { return t.clients.Run(ctx) })
	}
	return group.Wait()
}

// setSeeds derives the CA of --tls auto from the cluster's secrets.
func (t *clientTLS) setSeeds(seeds [][]byte) error {
	ca, err := auth.NewCA(seeds[0], seeds[1:]...)
	if err == nil {
		t.authority.Store(ca)
	}
	return err
}

// ca returns the CA of --tls auto.
func (t *clientTLS) ca() (*auth.CA, error) {
	if ca := t.authority.Load(); ca != nil {
		return ca, nil
	}
	return nil, errors.New("this node has no cluster secret yet")
}

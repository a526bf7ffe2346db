package certs

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"pier/api/auth"
	"pier/api/certs/acme"
)

// Values of Config.Mode, which is the setting tls.
const (
	ModeAuto = "auto"
	ModeACME = "acme"
)

// Config says where the certificates come from. Without Mode and CertFile, the node serves plain HTTP.
type Config struct {
	Mode              string
	CertFile, KeyFile string
	// ClientCAFile has the CAs of client certificates; it may be empty.
	ClientCAFile string
	// Seeds are those of the cluster's secrets, the newest first, see NewCA.
	Seeds [][]byte
	// Hostnames returns the names and addresses for ModeAuto.
	Hostnames func() []string
	ACME      ACMEConfig
	Now       func() time.Time
	Logger    *slog.Logger
}

// Source has the certificates that a node shows to clients.
type Source interface {
	// Run keeps them up to date until ctx ends.
	Run(ctx context.Context) error
	TLS() *tls.Config
	// Fault returns why the configured certificate isn't in use, or nil.
	Fault() error
	// Covers reports whether a certificate is valid for the host.
	Covers(host string) bool
}

// Set is all certificates of a node's port for clients. It is safe for concurrent use.
type Set struct {
	Server  Source                   // nil without HTTPS
	Clients *auth.ClientCertVerifier // nil if clients can't log in with certificates

	mode string
	ca   atomic.Pointer[CA]
}

// Open loads the certificates. Its error names the setting or the file that is unusable.
func Open(cfg Config) (*Set, error) {
	s := &Set{mode: cfg.Mode}
	err := s.SetSeeds(cfg.Seeds)
	if err != nil {
		return nil, err
	}
	if cfg.ClientCAFile != "" {
		if s.Clients, err = auth.ClientsFromFile(cfg.ClientCAFile, cfg.Logger); err != nil {
			return nil, fmt.Errorf("tls-client-ca: %w", err)
		}
	}
	switch {
	case cfg.Mode == ModeACME:
		s.Server, err = fromACME(cfg.ACME, cfg.Logger)
	case cfg.Mode == ModeAuto:
		s.Server, err = FromCA(s.CA, cfg.Hostnames, cfg.Now, cfg.Logger)
	case cfg.CertFile != "":
		s.Server, err = FromFiles(cfg.CertFile, cfg.KeyFile, cfg.Now, cfg.Logger)
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

// TLS returns the configuration for a listener, or nil for plain HTTP.
func (s *Set) TLS() *tls.Config {
	switch {
	case s.Server == nil:
		return nil
	case s.Clients == nil:
		return s.Server.TLS()
	}
	return s.Clients.TLSConfig(s.Server.TLS())
}

// Run keeps the certificates and the CAs of clients up to date until ctx ends.
func (s *Set) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	if s.Server != nil {
		group.Go(func() error { return s.Server.Run(ctx) })
	}
	if s.Clients != nil {
		group.Go(func() error { return s.Clients.Run(ctx) })
	}
	return group.Wait()
}

// SetSeeds derives the CA again after the cluster's secrets have changed. After an error the old CA stays.
func (s *Set) SetSeeds(seeds [][]byte) error {
	ca, err := NewCA(seeds[0], seeds[1:]...)
	if err != nil {
		return err
	}
	s.ca.Store(ca)
	if c, ok := s.Server.(*Certificate); ok {
		c.Refresh()
	}
	return nil
}

// CA returns the cluster's own CA.
func (s *Set) CA() (*CA, error) {
	if ca := s.ca.Load(); ca != nil {
		return ca, nil
	}
	return nil, errors.New("this node has no cluster secret yet")
}

// UsesCA reports whether the cluster's own CA signs this node's certificate.
func (s *Set) UsesCA() bool { return s.mode == ModeAuto }

// ACME returns the manager of the certificates from an ACME server, or nil if they come from elsewhere.
func (s *Set) ACME() *acme.Manager {
	manager, _ := s.Server.(*acme.Manager)
	return manager
}

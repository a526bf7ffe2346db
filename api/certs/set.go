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

	"pier/api/access/auth"
	"pier/api/certs/acme"
)

// These are the values of Config.Mode, which comes from the --tls flag. ModeAuto uses the cluster's own CA, and
// ModeACME uses an ACME server.
const (
	ModeAuto = "auto"
	ModeACME = "acme"
)

// Config says where the certificates come from. If both Mode and CertFile are empty, the node serves plain HTTP.
type Config struct {
	Mode              string
	CertFile, KeyFile string
	// ClientCAFile optionally names a PEM file of the CAs that may sign client certificates.
	ClientCAFile string
	// Seeds holds one CA seed for each of the cluster's secrets, newest first. See NewCA.
	Seeds [][]byte
	// Hostnames returns the host names and IP addresses that the certificate must cover in ModeAuto.
	Hostnames func() []string
	ACME      ACMEConfig
	Now       func() time.Time
	Logger    *slog.Logger
}

// Source provides the certificates that a node presents to clients.
type Source interface {
	// Run keeps the certificates up to date until ctx is done.
	Run(ctx context.Context) error
	// TLS returns a server configuration that presents the current certificates.
	TLS() *tls.Config
	// Fault returns an error if a certificate is missing, has expired, or couldn't be replaced.
	Fault() error
	// Covers reports whether the source provides a certificate for the host.
	Covers(host string) bool
}

// Set holds everything that a node needs for TLS on its client port. It is safe for concurrent use.
type Set struct {
	// Server provides the server certificates. It is nil if the node serves plain HTTP.
	Server Source
	// Clients verifies client certificates. It is nil if clients can't log in with certificates.
	Clients *auth.ClientCertVerifier

	// If Server is set, it is one of these two, and the other is nil.
	acme        *acme.Manager
	certificate *Certificate

	mode string
	ca   atomic.Pointer[CA]
}

// Open loads the certificates from the source that cfg selects. If that fails, the error names the setting or file that
// is unusable. Call Run to keep the certificates up to date.
func Open(cfg Config) (*Set, error) {
	s := &Set{mode: cfg.Mode}
	if err := s.SetSeeds(cfg.Seeds); err != nil {
		return nil, err
	}

	var err error
	if cfg.ClientCAFile != "" {
		s.Clients, err = auth.ClientsFromFile(cfg.ClientCAFile, cfg.Logger)
		if err != nil {
			return nil, fmt.Errorf("tls-client-ca: %w", err)
		}
	}

	switch {
	case cfg.Mode == ModeACME:
		s.acme, err = fromACME(cfg.ACME, cfg.Logger)
		s.Server = s.acme
	case cfg.Mode == ModeAuto:
		s.certificate, err = FromCA(s.CA, cfg.Hostnames, cfg.Now, cfg.Logger)
		s.Server = s.certificate
	case cfg.CertFile != "":
		s.certificate, err = FromFiles(cfg.CertFile, cfg.KeyFile, cfg.Now, cfg.Logger)
		s.Server = s.certificate
	}
	if err != nil {
		return nil, err
	}

	return s, nil
}

// TLS returns the TLS configuration for the client port, or nil if the node serves plain HTTP.
func (s *Set) TLS() *tls.Config {
	switch {
	case s.Server == nil:
		return nil
	case s.Clients == nil:
		return s.Server.TLS()
	}
	return s.Clients.TLSConfig(s.Server.TLS())
}

// Run keeps the server certificates and the client CAs up to date until ctx is done. A failed reload or renewal is
// logged, and doesn't make Run return an error.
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

// SetSeeds derives the CA again after the cluster's secrets have changed. seeds is ordered newest first, and must not
// be empty. If a seed is invalid, SetSeeds returns an error and keeps the previous CA.
func (s *Set) SetSeeds(seeds [][]byte) error {
	ca, err := NewCA(seeds[0], seeds[1:]...)
	if err != nil {
		return err
	}
	s.ca.Store(ca)

	if s.certificate != nil {
		s.certificate.Refresh()
	}

	return nil
}

// CA returns the cluster's own certificate authority, or an error if this node has no cluster secret yet.
func (s *Set) CA() (*CA, error) {
	if ca := s.ca.Load(); ca != nil {
		return ca, nil
	}
	return nil, errors.New("this node has no cluster secret yet")
}

// UsesCA reports whether the cluster's own CA signs this node's certificate.
func (s *Set) UsesCA() bool { return s.mode == ModeAuto }

// ACME returns the ACME certificate manager, or nil if the node doesn't use ACME.
func (s *Set) ACME() *acme.Manager { return s.acme }

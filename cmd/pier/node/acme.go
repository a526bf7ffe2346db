package node

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"

	"pier/api"
	"pier/api/acme"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
)

// acmeReadTimeout is how long a node without a quorum waits before it answers a challenge from its own state.
const acmeReadTimeout = 5 * time.Second

// newACMEManager returns the manager for certificates of an ACME server.
func newACMEManager(p *parts) (*acme.Manager, error) {
	a, store := p.cfg.Access, acmeStore{p}
	cfg := acme.Config{
		Names: a.Hostnames, Directory: a.ACMEDirectory, Email: a.ACMEEmail, HTTP01: a.HTTPListen != "",
		Node: func() string { return p.cfg.Name + " " + string(p.cluster.ID()) }, Gone: store.gone,
		UserAgent: "pier/" + p.opts.Version, Store: store, Logger: p.opts.Logger,
	}
	if a.ACMECAFile != "" {
		pem, err := os.ReadFile(a.ACMECAFile)
		if err != nil {
			return nil, fmt.Errorf("acme-ca-file: %w", err)
		}
		if cfg.Roots, err = x509.SystemCertPool(); err != nil {
			cfg.Roots = x509.NewCertPool() // the system has none
		}
		if !cfg.Roots.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("acme-ca-file: %s contains no PEM certificate", a.ACMECAFile)
		}
	}
	return acme.New(cfg)
}

// RenewCertificates replaces certificates of the ACME server before they are due, and waits for the new ones.
func (c *control) RenewCertificates(ctx context.Context, r client.RenewRequest) (client.Renewed, error) {
	manager, ok := c.tls.certs.(*acme.Manager)
	if !ok {
		return client.Renewed{}, conflict("this node gets no certificates from an ACME server: its setting tls isn't acme")
	}
	expiries, err := manager.Renew(ctx, r.Names)
	switch {
	case errors.Is(err, acme.ErrUnknownName):
		return client.Renewed{}, refuse(http.StatusNotFound, apierr.NameUnknown, err)
	case errors.Is(err, acme.ErrNotIssued):
		return client.Renewed{}, apierr.New(http.StatusBadGateway, "NOT_ISSUED",
			"%v; the nodes will retry, and `pier doctor` shows the result", err)
	}
	return client.Renewed{Ends: expiries}, err
}

// gone reports whether gossip says that a node is down or removed. It takes the same node names as newACMEManager uses.
func (s acmeStore) gone(node string) bool {
	fields := strings.Fields(node)
	select {
	case <-s.cluster.Ready():
		return len(fields) > 0 && !s.alive(fsm.NodeID(fields[len(fields)-1]))
	default:
		return false // this node doesn't know the others yet
	}
}

// acmeStore implements acme.Store with documents of the replicated state.
type acmeStore struct{ *parts }

func (s acmeStore) Get(name string) ([]byte, uint64, error) {
	doc, _, err := s.state.Document(fsm.KindACME, name)
	return doc.Body, doc.Generation, err
}

func (s acmeStore) WaitLatest(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, acmeReadTimeout)
	defer cancel()
	_ = s.log.Current(ctx)
}

func (s acmeStore) Put(ctx context.Context, name string, body []byte, generation uint64) (uint64, error) {
	select {
	case <-s.cluster.Ready():
	default:
		return 0, api.ErrStarting
	}
	doc := fsm.Document{Kind: fsm.KindACME, Name: name, Body: body}
	return s.putDocument(ctx, doc, generation, acme.ErrChanged)
}

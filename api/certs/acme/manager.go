package acme

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/acme"

	"pier/internal/wait"
)

// pollInterval is how often a node checks whether a certificate has to be ordered.
const pollInterval = time.Second

// Config holds the settings of a Manager.
type Config struct {
	// Names are the host names to get certificates for, at least one. IsHostname must hold for each.
	Names []string
	// Directory is the URL of the ACME server's directory.
	Directory string
	// Email is the account's contact address; it may be empty.
	Email string
	// Roots verify the ACME server's own certificate; nil means the system's.
	Roots *x509.CertPool
	// HTTP01 allows http-01 challenges. Port 80 of the names must reach ServeHTTP.
	HTTP01 bool
	// Node returns the name of this node, unique in the cluster.
	Node func() string
	// Gone reports whether a node is down or removed, so that its order can be taken over at once.
	Gone      func(node string) bool
	UserAgent string
	Store     Store
	Logger    *slog.Logger
}

// IsHostname reports whether an ACME server can issue a certificate for the name: lower case, no address, no wildcard.
func IsHostname(name string) bool {
	return len(name) <= 200 && net.ParseIP(name) == nil && hostname.MatchString(name)
}

var hostname = regexp.MustCompile(`^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)*[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)

// Manager serves the certificates of the configured names, and orders them when they are due.
type Manager struct {
	cfg         Config
	suffix      string // of all document names; each ACME server has its own
	placeholder *tls.Certificate
	http        *http.Client
	started     time.Time

	mu    sync.Mutex
	hosts map[string]*hostState
}

// hostState is what this node knows about a host name.
type hostState struct {
	body        []byte // the stored JSON of record
	generation  uint64
	record      record
	recordErr   error
	certificate *tls.Certificate // the last good one; nil: none yet
	claimErr    error            // why this node can't order a certificate
}

// New makes a Manager. Only Run orders certificates.
func New(cfg Config) (*Manager, error) {
	placeholder, err := newPlaceholderCert(time.Now())
	if err != nil {
		return nil, fmt.Errorf("make the placeholder certificate: %w", err)
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: cfg.Roots}
	sum := sha256.Sum256([]byte(cfg.Directory))
	m := &Manager{
		cfg: cfg, suffix: "@" + hex.EncodeToString(sum[:8]), placeholder: placeholder, started: time.Now(),
		http: &http.Client{Transport: transport, Timeout: time.Minute}, hosts: map[string]*hostState{},
	}
	for _, host := range cfg.Names {
		m.hosts[host] = &hostState{}
	}
	return m, nil
}

// Run orders certificates that are missing or about to expire, until ctx ends.
func (m *Manager) Run(ctx context.Context) error {
	defer m.http.CloseIdleConnections()
	orderAll := func() {
		for _, host := range m.cfg.Names {
			m.order(ctx, host)
		}
	}
	orderAll()
	wait.Every(ctx, pollInterval, orderAll)
	return nil
}

// load reads the record of host. A damaged record doesn't replace the last good certificate.
func (m *Manager) load(host string) hostState {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.hosts[host]
	body, generation, err := m.cfg.Store.Get(m.recordName(host))
	if err != nil {
		failed := *s
		failed.recordErr = err
		return failed
	}
	s.generation = generation
	if bytes.Equal(body, s.body) {
		return *s
	}
	s.body, s.record, s.recordErr = body, record{}, nil
	if len(body) > 0 && json.Unmarshal(body, &s.record) != nil {
		// The error leaves out the cause, which may quote a key.
		s.recordErr = errors.New("the certificate's record in the replicated state is damaged")
	}
	if s.record.Chain == "" {
		return *s
	}
	next, err := s.record.certificate(host)
	if err != nil {
		s.recordErr = fmt.Errorf("the certificate in the replicated state can't be used: %w", err)
	} else if s.certificate == nil || !next.Leaf.Equal(s.certificate.Leaf) {
		s.certificate = next
		m.cfg.Logger.Info("using a new certificate", "host", host, "expires", next.Leaf.NotAfter,
			"issuer", next.Leaf.Issuer.CommonName)
	}
	return *s
}

// loadOrder is like load, but marks the certificate for renewal if an earlier account ordered it.
func (m *Manager) loadOrder(host string) (hostState, error) {
	s := m.load(host)
	a, _, err := m.loadAccount()
	if s.record.Account < a.Number {
		s.record = s.record.renewal()
		s.record.Account = a.Number
	}
	// Only a node with a wrong clock records a time beyond this. It must not keep all nodes from ordering.
	if limit := time.Now().Add(2 * maxRateLimitDelay); s.record.Lease.After(limit) || s.record.RetryAt.After(limit) {
		s.record.Lease, s.record.RetryAt, s.record.Failed = time.Time{}, time.Time{}, time.Time{}
	}
	return s, err
}

func (m *Manager) recordName(host string) string { return "certificate:" + host + m.suffix }

// Fault returns what is wrong with the certificates, or nil.
func (m *Manager) Fault() error {
	var faults []error
	for _, host := range m.cfg.Names {
		if problems := m.load(host).problems(time.Now()); problems != nil {
			faults = append(faults, fmt.Errorf("%s: %s", host, strings.Join(problems, "; ")))
		}
	}
	if a, _, err := m.loadAccount(); err == nil && len(a.Old) > 0 {
		faults = append(faults, errors.New("an earlier ACME account is still active, so a stolen key can still order "+
			"certificates; run `pier acme renew NAME` to deactivate the account"))
	}
	return errors.Join(faults...)
}

func (s hostState) problems(now time.Time) []string {
	var out []string
	switch {
	case s.certificate == nil:
		out = append(out, "no certificate yet, so clients refuse to connect")
	case now.After(s.certificate.Leaf.NotAfter):
		out = append(out, "the certificate expired on "+s.expiry()+", so clients refuse to connect")
	case s.record.Error != "":
		out = append(out, "the certificate expires on "+s.expiry())
	}
	if s.recordErr != nil {
		out = append(out, s.recordErr.Error())
	}
	if s.record.Error != "" {
		out = append(out, "node "+s.record.Node+" could not get a new certificate: "+s.record.Error)
	}
	if s.claimErr != nil {
		out = append(out, "this node can't order a certificate: "+s.claimErr.Error())
	}
	return out
}

func (s hostState) expiry() string { return s.certificate.Leaf.NotAfter.UTC().Format(time.RFC3339) }

// TLS returns the configuration of a listener. It serves the certificate of the name that a client asks for, or of the
// first name if the client sends none, and answers tls-alpn-01 challenges.
func (m *Manager) TLS() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1", acme.ALPNProto},
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			host := normalize(hello.ServerName)
			if host == "" {
				host = m.cfg.Names[0]
			}
			if !m.Covers(host) {
				return nil, nil // the client gets the alert "unrecognized name"
			}
			if slices.Equal(hello.SupportedProtos, []string{acme.ALPNProto}) {
				return m.alpnChallengeCert(hello.Context(), host)
			}
			if current := m.load(host).certificate; current != nil {
				return current, nil
			}
			return m.placeholder, nil
		},
	}
}

// Covers reports whether the manager gets certificates for host.
func (m *Manager) Covers(host string) bool { return slices.Contains(m.cfg.Names, normalize(host)) }

func normalize(host string) string { return strings.ToLower(strings.TrimSuffix(host, ".")) }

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

	"pier/internal/egress"
	"pier/internal/wait"
)

// pollInterval is how often a node checks whether a certificate has to be ordered.
const pollInterval = time.Second

// Config holds the settings of a Manager.
type Config struct {
	// Names lists the host names that need certificates. It must not be empty, and each name must pass IsHostname.
	Names []string
	// Directory is the URL of the ACME server's directory.
	Directory string
	// Email is the optional contact address of the ACME account.
	Email string
	// Roots holds the CAs that verify the ACME server's own certificate. If it is nil, the system's CAs are used.
	Roots *x509.CertPool
	// HTTP01 enables http-01 challenges. Requests to port 80 of each name must then reach Manager.ServeHTTP.
	HTTP01 bool
	// Node returns a name for this node that is unique in the cluster.
	Node func() string
	// Gone reports whether a node is down or has been removed, in which case another node takes over its order at once.
	Gone      func(node string) bool
	UserAgent string
	Store     Store
	Logger    *slog.Logger
}

// IsHostname reports whether a Manager can order a certificate for name. It accepts lowercase DNS names, but not IP
// addresses or wildcards.
func IsHostname(name string) bool {
	return len(name) <= 200 && net.ParseIP(name) == nil && hostname.MatchString(name)
}

var hostname = regexp.MustCompile(`^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)*[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)

// Manager serves certificates for the configured host names, and orders new ones when they are missing or about to
// expire. It is safe for concurrent use.
type Manager struct {
	cfg Config
	// suffix is appended to every document name, so that each ACME server has its own account and certificates.
	suffix      string
	placeholder *tls.Certificate
	http        *http.Client
	started     time.Time

	mu    sync.Mutex
	hosts map[string]*hostState
}

// hostState is this node's cached view of the record and certificate of one host name.
type hostState struct {
	// body is the JSON that record was decoded from. It is kept to detect changes.
	body       []byte
	generation uint64
	record     record
	// recordErr is set if the stored record, or the certificate in it, is unusable.
	recordErr error
	// certificate is the most recent usable certificate, or nil if there hasn't been one yet.
	certificate *tls.Certificate
	// claimErr is the error from this node's last attempt to claim an order.
	claimErr error
}

// New creates a Manager, which doesn't order certificates until Run is called. New fails only if it can't generate the
// self-signed certificate that is served until a real one has been issued.
func New(cfg Config) (*Manager, error) {
	placeholder, err := newPlaceholderCert(time.Now())
	if err != nil {
		return nil, fmt.Errorf("make the placeholder certificate: %w", err)
	}

	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.OnProxyConnectResponse = egress.ExplainProxyRefusal
	transport.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: cfg.Roots}

	directoryHash := sha256.Sum256([]byte(cfg.Directory))
	m := &Manager{
		cfg:         cfg,
		suffix:      "@" + hex.EncodeToString(directoryHash[:8]),
		placeholder: placeholder,
		started:     time.Now(),
		http:        &http.Client{Transport: transport, Timeout: time.Minute},
		hosts:       map[string]*hostState{},
	}
	for _, host := range cfg.Names {
		m.hosts[host] = &hostState{}
	}

	return m, nil
}

// Run orders certificates that are missing or about to expire, until ctx is done. It always returns nil: failed orders
// are retried, and Fault reports their errors.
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

// load updates the cached state of host from the store, and returns a copy. If the stored record is damaged, the last
// usable certificate stays in use.
func (m *Manager) load(host string) hostState {
	m.mu.Lock()
	defer m.mu.Unlock()

	state := m.hosts[host]
	body, generation, err := m.cfg.Store.Get(m.recordName(host))
	if err != nil {
		failed := *state
		failed.recordErr = err
		return failed
	}

	state.generation = generation
	if bytes.Equal(body, state.body) {
		return *state
	}

	state.body = body
	state.record, state.recordErr = decodeRecord(body)
	if state.record.Chain == "" {
		return *state
	}

	next, err := state.record.certificate(host)
	if err != nil {
		state.recordErr = fmt.Errorf("the certificate in the replicated state can't be used: %w", err)
		return *state
	}

	if state.certificate == nil || !next.Leaf.Equal(state.certificate.Leaf) {
		state.certificate = next
		m.cfg.Logger.Info("using a new certificate", "host", host, "expires", next.Leaf.NotAfter,
			"issuer", next.Leaf.Issuer.CommonName)
	}

	return *state
}

// decodeRecord decodes a stored record. If the record is damaged, decodeRecord returns the readable fields along with
// an error.
func decodeRecord(body []byte) (record, error) {
	var r record
	if len(body) == 0 {
		return r, nil
	}

	if err := json.Unmarshal(body, &r); err != nil {
		// Don't wrap the JSON error, because it may quote part of the private key.
		return r, errors.New("the certificate's record in the replicated state is damaged")
	}

	return r, nil
}

// loadOrder is like load, but marks the certificate for renewal if it was ordered by an earlier ACME account.
func (m *Manager) loadOrder(host string) (hostState, error) {
	state := m.load(host)
	acct, _, err := m.loadAccount()
	if err != nil {
		return hostState{}, err
	}

	if state.record.Account < acct.Number {
		state.record = state.record.renewal()
		state.record.Account = acct.Number
	}

	// A time this far in the future must come from a node with a wrong clock. Ignore it, because it would keep every
	// node from ordering.
	limit := time.Now().Add(2 * maxRateLimitDelay)
	if state.record.Lease.After(limit) || state.record.RetryAt.After(limit) {
		state.record.Lease = time.Time{}
		state.record.RetryAt = time.Time{}
		state.record.Failed = time.Time{}
	}

	return state, nil
}

func (m *Manager) recordName(host string) string { return "certificate:" + host + m.suffix }

// Fault returns an error that lists every current problem, such as a missing or expired certificate, a failed order, or
// a replaced ACME account that is still active. It returns nil if there are no problems.
func (m *Manager) Fault() error {
	var errs []error
	for _, host := range m.cfg.Names {
		if problems := m.load(host).problems(time.Now()); problems != nil {
			errs = append(errs, fmt.Errorf("%s: %s", host, strings.Join(problems, "; ")))
		}
	}

	acct, _, err := m.loadAccount()
	if err == nil && len(acct.Old) > 0 {
		errs = append(errs, errors.New("an earlier ACME account is still active, so a stolen key can still order "+
			"certificates; run `pier cluster acme renew NAME` to deactivate the account"))
	}

	return errors.Join(errs...)
}

// problems describes what is wrong with the host's certificate, in phrases for administrators to read.
func (s hostState) problems(now time.Time) []string {
	var problems []string
	switch {
	case s.certificate == nil:
		problems = append(problems, "no certificate yet, so clients refuse to connect")
	case now.After(s.certificate.Leaf.NotAfter):
		problems = append(problems, "the certificate expired on "+s.expiry()+", so clients refuse to connect")
	case s.record.Error != "":
		problems = append(problems, "the certificate expires on "+s.expiry())
	}

	if s.recordErr != nil {
		problems = append(problems, s.recordErr.Error())
	}
	if s.record.Error != "" {
		problems = append(problems, "node "+s.record.Node+" could not get a new certificate: "+s.record.Error)
	}
	if s.claimErr != nil {
		problems = append(problems, "this node can't order a certificate: "+s.claimErr.Error())
	}

	return problems
}

func (s hostState) expiry() string {
	return s.certificate.Leaf.NotAfter.UTC().Format(time.RFC3339)
}

// TLS returns a server configuration that presents the certificate for the name that a client requests through SNI, or
// for the first configured name if the client sends no name. It also answers tls-alpn-01 challenges.
func (m *Manager) TLS() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS12,
		NextProtos:     []string{"http/1.1", acme.ALPNProto},
		GetCertificate: m.getCertificate,
	}
}

func (m *Manager) getCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	host := normalize(hello.ServerName)
	if host == "" {
		host = m.cfg.Names[0]
	}
	if !m.Covers(host) {
		// Without a certificate, crypto/tls sends the client an "unrecognized name" alert.
		return nil, nil
	}

	isChallenge := slices.Equal(hello.SupportedProtos, []string{acme.ALPNProto})
	if isChallenge {
		return m.alpnChallengeCert(hello.Context(), host)
	}

	if current := m.load(host).certificate; current != nil {
		return current, nil
	}

	return m.placeholder, nil
}

// Covers reports whether host is one of the configured names. It ignores case and a trailing dot.
func (m *Manager) Covers(host string) bool {
	return slices.Contains(m.cfg.Names, normalize(host))
}

func normalize(host string) string {
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

package sso

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-ldap/ldap/v3"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/internal/display"
	"pier/internal/lockout"
)

const (
	defaultFilter = "(uid={user})"
	defaultName   = "uid"

	// ldapLoginTimeout limits the total time that a login spends on all servers of a directory.
	ldapLoginTimeout = 10 * time.Second
	// ldapServerTimeout limits the time that a login spends on one server.
	ldapServerTimeout = 4 * time.Second
	// ldapBackoff is how long logins fail immediately after none of a directory's servers responded.
	ldapBackoff = 5 * time.Second

	// maxLDAPResponse is the maximum number of bytes that are read from one connection.
	maxLDAPResponse = 8 << 20
	maxLDAPPassword = 1 << 10
	maxLDAPGroups   = 1000
)

// entryIDs lists the attributes that hold an entry's permanent ID, as defined by RFC 4530, Active Directory, 389
// Directory Server and eDirectory, in that order.
var entryIDs = []string{"entryUUID", "objectGUID", "nsUniqueId", "GUID"}

// rejectedError means that the directory rejected a login. Only administrators may see the reason, never the client.
type rejectedError struct {
	reason string
	// unknown is true if the user doesn't exist in the directory.
	unknown bool
}

func (e *rejectedError) Error() string { return e.reason }

// Unwrap makes the error match auth.ErrWrongLogin.
func (e *rejectedError) Unwrap() error { return auth.ErrWrongLogin }

// unavailableError means that none of the directory's servers was able to check a login.
type unavailableError struct{ err error }

func (e *unavailableError) Error() string {
	text := e.err.Error()
	return display.Truncate(text, 500)
}

// Unwrap makes the error match both auth.ErrNoAnswer and the underlying cause.
func (e *unavailableError) Unwrap() []error { return []error{auth.ErrNoAnswer, e.err} }

// inconclusiveError means that a server is up, but could neither accept nor reject this particular login.
type inconclusiveError struct{ error }

func (e inconclusiveError) Unwrap() error { return e.error }

// asInconclusive wraps an error response from an LDAP server in an inconclusiveError. It returns other errors
// unchanged, such as connection errors and responses that say that the server is busy or unavailable.
func asInconclusive(err error) error {
	ldapErr, ok := errors.AsType[*ldap.Error](err)
	if !ok {
		return err
	}

	code := ldapErr.ResultCode
	sentByServer := code < ldap.ErrorNetwork
	serverDown := code == ldap.LDAPResultBusy || code == ldap.LDAPResultUnavailable
	if !sentByServer || serverDown {
		return err
	}

	return inconclusiveError{err}
}

// ldapProvider is the client for one LDAP directory. It fails over between the directory's servers.
type ldapProvider struct {
	cfg    client.LDAP
	roots  *x509.CertPool // If roots is nil, the system's CAs are used.
	groups groupMap
	dial   DialFunc

	refusals *lockout.Guard
	// acceptedAt has the URL of each server that has accepted Pier's own password, and hasn't refused it since.
	acceptedAt sync.Map

	mu sync.Mutex
	// first is the index in cfg.URLs of the server that the next login tries first.
	first int
	// Until backoffEnd, logins fail at once with backoffCause.
	backoffEnd   time.Time
	backoffCause error
}

func newLDAPProvider(cfg client.LDAP, dial DialFunc) *ldapProvider {
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	cfg.Filter = cmp.Or(cfg.Filter, defaultFilter)
	cfg.NameAttribute = cmp.Or(cfg.NameAttribute, defaultName)

	roots, _ := rootsOf(cfg.CA) // Check has already validated the CA.
	return &ldapProvider{cfg: cfg, roots: roots, groups: newGroupMap(cfg.Groups), dial: dial, refusals: &lockout.Guard{}}
}

// loginRequest asks a directory to authenticate a user, or just to look the user up.
type loginRequest struct {
	user     string
	password string
	// lookupOnly skips the password check.
	lookupOnly bool
	// note receives a description of each step, for the report that Providers.Try returns.
	note func(format string, args ...any)
}

// login tries the servers in turn until one accepts or rejects the login. It starts with the server that responded most
// recently.
func (d *ldapProvider) login(ctx context.Context, request loginRequest) (auth.Caller, error) {
	if !request.lookupOnly && !isSafeBindPassword(request.password) {
		reason := fmt.Sprintf("the password has %d bytes; 1 to %d bytes without NUL are allowed",
			len(request.password), maxLDAPPassword)
		return auth.Caller{}, &rejectedError{reason: reason}
	}

	// The directory counts a wrong password even if the client hangs up, so Pier has to wait for the result.
	loginCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ldapLoginTimeout)
	defer cancel()

	d.mu.Lock()
	first := d.first
	d.mu.Unlock()

	var errs []error
	anyResponded := false
	for i := range d.cfg.URLs {
		server := (first + i) % len(d.cfg.URLs)
		address := d.cfg.URLs[server]

		caller, err := d.loginAtServer(loginCtx, address, request)
		if ctx.Err() != nil {
			// The client has canceled the login, so there is no need to try another server.
			return auth.Caller{}, ctx.Err()
		}

		if err == nil || errors.Is(err, auth.ErrWrongLogin) {
			d.markHealthy(server)
			return caller, err
		}
		if errors.As(err, &inconclusiveError{}) {
			d.markHealthy(server)
			anyResponded = true
		}

		request.note("%s: %v", address, err)
		errs = append(errs, fmt.Errorf("%s: %w", address, err))
		if loginCtx.Err() != nil {
			break
		}
	}

	// Back off only if no server responded. An error that affects a single user, such as having too many groups, must
	// not lock out everyone else.
	err := &unavailableError{errors.Join(errs...)}
	if !anyResponded {
		d.startBackoff(first, err)
	}

	return auth.Caller{}, err
}

// isSafeBindPassword reports whether a password may be sent to an LDAP server. A bind with an empty password succeeds
// as an anonymous bind, and some servers treat a password that begins with NUL as empty.
func isSafeBindPassword(password string) bool {
	return password != "" && len(password) <= maxLDAPPassword && !strings.Contains(password, "\x00")
}

// markHealthy ends any backoff, and makes the next login start with the server at the given index.
func (d *ldapProvider) markHealthy(server int) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.first = server
	d.backoffEnd = time.Time{}
}

// startBackoff suspends logins for ldapBackoff. The next login starts with the server after triedFirst, because servers
// that hang may have used up the timeout before the remaining servers got their turn.
func (d *ldapProvider) startBackoff(triedFirst int, cause error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.first = (triedFirst + 1) % len(d.cfg.URLs)
	d.backoffEnd = time.Now().Add(ldapBackoff)
	d.backoffCause = cause
}

// checkBackoff returns an error during the backoff period, so that logins don't wait for servers that are down.
func (d *ldapProvider) checkBackoff() error {
	d.mu.Lock()
	defer d.mu.Unlock()

	if time.Now().Before(d.backoffEnd) {
		return d.backoffCause
	}

	return nil
}

// trySearch returns an error unless a server lets the service account search for users.
func (d *ldapProvider) trySearch(ctx context.Context) error {
	_, err := d.login(ctx, loginRequest{user: "pier-connection-test", lookupOnly: true, note: func(string, ...any) {}})
	if errors.Is(err, auth.ErrWrongLogin) {
		return nil
	}
	return err
}

// reach binds to all servers in parallel as the service account. The error lists the servers on which that failed.
func (d *ldapProvider) reach(ctx context.Context) error {
	errs := make([]error, len(d.cfg.URLs))

	var wg sync.WaitGroup
	for i, address := range d.cfg.URLs {
		wg.Go(func() {
			if err := d.reachServer(ctx, address); err != nil {
				errs[i] = fmt.Errorf("%s: %w", address, err)
			}
		})
	}
	wg.Wait()

	if allFail := !slices.Contains(errs, nil); allFail {
		return &unavailableError{errors.Join(errs...)}
	}
	return errors.Join(errs...)
}

func (d *ldapProvider) reachServer(ctx context.Context, address string) error {
	ctx, cancel := context.WithTimeout(ctx, ldapServerTimeout)
	defer cancel()

	conn, err := d.connect(ctx, address)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()

	return d.bindService(ctx, conn, address)
}

// loginAtServer finds the user's entry on one server, checks the password by binding as that entry, and reads the
// user's groups.
func (d *ldapProvider) loginAtServer(ctx context.Context, address string, request loginRequest) (auth.Caller, error) {
	ctx, cancel := context.WithTimeout(ctx, ldapServerTimeout)
	defer cancel()

	conn, err := d.connect(ctx, address)
	if err != nil {
		return auth.Caller{}, err
	}
	defer func() { _ = conn.Close() }()

	if err := d.bindService(ctx, conn, address); err != nil {
		return auth.Caller{}, err
	}

	entry, err := d.findUser(conn, request.user)
	if err != nil {
		return auth.Caller{}, asInconclusive(err)
	}
	request.note("%s: found %s", address, entry.DN)

	if end, hasExpired := expiryOf(entry); hasExpired {
		reason := fmt.Sprintf("%s: the account expired at %s", entry.DN, end.UTC().Format(time.RFC3339))
		return auth.Caller{}, &rejectedError{reason: reason}
	}

	name, err := d.nameOf(entry)
	if err != nil {
		return auth.Caller{}, err
	}

	if !request.lookupOnly {
		if err := d.bindUser(ctx, conn, entry.DN, request.password); err != nil {
			return auth.Caller{}, asInconclusive(err)
		}
		request.note("the password is right")

		// The connection is now bound as the user, who may not be allowed to search for groups.
		if d.groups.needsSearch() {
			if err := d.bindService(ctx, conn, address); err != nil {
				return auth.Caller{}, err
			}
		}
	}

	memberOf, err := d.groups.groupsOf(conn, entry, name)
	if err != nil {
		return auth.Caller{}, asInconclusive(err)
	}

	user := auth.Caller{
		Kind:       auth.KindUser,
		Name:       strings.ToLower(name),
		Groups:     d.groups.translateAll(memberOf, request.note),
		ExternalID: entryID(entry),
	}

	if d.groups.admits != nil && !d.groups.admits(memberOf...) {
		return user, &ExcludedError{}
	}
	return user, nil
}

// entryID derives a user's external ID from the entry's permanent ID, which directories never reuse. It falls back on
// the DN if the service account can't read any of the ID attributes.
func entryID(entry *ldap.Entry) string {
	for _, attribute := range entryIDs {
		if id := entry.GetEqualFoldRawAttributeValue(attribute); len(id) > 0 {
			return externalID(string(id))
		}
	}

	return externalID(strings.ToLower(entry.DN))
}

// connect opens a connection that is closed when ctx is done. An ldaps:// URL uses TLS from the start. An ldap:// URL
// uses StartTLS, unless the provider is configured as insecure.
func (d *ldapProvider) connect(ctx context.Context, address string) (*ldap.Conn, error) {
	u, err := url.Parse(address)
	if err != nil {
		return nil, err
	}

	defaultPorts := map[string]string{"ldap": ldap.DefaultLdapPort, "ldaps": ldap.DefaultLdapsPort}
	port := cmp.Or(u.Port(), defaultPorts[u.Scheme])

	raw, err := d.dial(ctx, "tcp", net.JoinHostPort(u.Hostname(), port))
	if err != nil {
		return nil, err
	}
	if deadline, ok := ctx.Deadline(); ok {
		_ = raw.SetDeadline(deadline)
	}

	bounded := &boundedConn{Conn: raw, left: maxLDAPResponse}
	tlsConfig := &tls.Config{RootCAs: d.roots, ServerName: u.Hostname(), MinVersion: tls.VersionTLS12}

	if u.Scheme == "ldaps" {
		tlsConn := tls.Client(bounded, tlsConfig)
		if err := tlsConn.HandshakeContext(ctx); err != nil {
			_ = bounded.Close()
			return nil, fmt.Errorf("TLS: %w%s", err, handshakeHint(err))
		}

		return startConn(ctx, raw, ldap.NewConn(tlsConn, true)), nil
	}

	conn := startConn(ctx, raw, ldap.NewConn(bounded, false))
	if d.cfg.Insecure {
		return conn, nil
	}

	if err := conn.StartTLS(tlsConfig); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("StartTLS: %w%s", err, handshakeHint(err))
	}

	return conn, nil
}

// handshakeHint returns advice for a server that has ended the TLS handshake without a useful reason, or else "". It
// reads the error's text, because go-ldap doesn't wrap the errors of StartTLS.
func handshakeHint(err error) string {
	for _, symptom := range []string{"EOF", "connection reset", "handshake failure", "protocol version"} {
		if strings.Contains(err.Error(), symptom) {
			return "; check that the server has a certificate, and offers TLS 1.2 or later with an ECDHE cipher"
		}
	}
	return ""
}

// startConn starts the goroutines of an LDAP connection, and closes both the socket and the LDAP connection when ctx is
// done. Closing only the socket isn't enough: go-ldap v3.4.15 stops reading after the first packet that follows a
// StartTLS request, and would then wait forever for another packet.
func startConn(ctx context.Context, raw net.Conn, conn *ldap.Conn) *ldap.Conn {
	conn.Start()
	context.AfterFunc(ctx, func() {
		_ = raw.Close()
		_ = conn.Close()
	})

	return conn
}

// boundedConn limits how many bytes can be read from a connection, because go-ldap buffers whole responses in memory.
type boundedConn struct {
	net.Conn
	// left is the number of bytes that may still be read. It needs no lock, because a connection has only one reader.
	left int64
}

func (c *boundedConn) Read(p []byte) (int, error) {
	if c.left <= 0 {
		return 0, fmt.Errorf("the LDAP response has more than %d bytes", maxLDAPResponse)
	}

	limit := min(int64(len(p)), c.left)
	n, err := c.Conn.Read(p[:limit])
	c.left -= int64(n)
	return n, err
}

// findUser searches for a user's entry. It returns a *rejectedError unless exactly one entry matches.
func (d *ldapProvider) findUser(conn *ldap.Conn, user string) (*ldap.Entry, error) {
	filter := strings.ReplaceAll(d.cfg.Filter, "{user}", ldap.EscapeFilter(user))
	result, err := conn.Search(&ldap.SearchRequest{
		BaseDN:           d.cfg.Base,
		Scope:            ldap.ScopeWholeSubtree,
		Filter:           filter,
		SizeLimit:        2,
		EnforceSizeLimit: true,
		TimeLimit:        int(ldapServerTimeout / time.Second),
		Attributes:       slices.Concat([]string{d.cfg.NameAttribute}, entryIDs, expiryAttributes, d.groups.attributes()),
	})
	overLimit := ldap.IsErrorAnyOf(err, ldap.LDAPResultSizeLimitExceeded)
	if err != nil && !overLimit {
		return nil, fmt.Errorf("search below %s: %w", d.cfg.Base, err)
	}

	switch {
	case overLimit || len(result.Entries) > 1:
		reason := fmt.Sprintf("%s matches more than one entry below %s", filter, d.cfg.Base)
		return nil, &rejectedError{reason: reason}
	case len(result.Entries) == 0:
		reason := fmt.Sprintf("%s matches no entry below %s", filter, d.cfg.Base)
		return nil, &rejectedError{reason: reason, unknown: true}
	}

	return result.Entries[0], nil
}

// nameOf returns the user name that is stored in an entry. Pier uses this name instead of the one that the user typed,
// so that a person always has the same name, even if the filter accepts several.
func (d *ldapProvider) nameOf(entry *ldap.Entry) (string, error) {
	names := entry.GetEqualFoldAttributeValues(d.cfg.NameAttribute)
	if len(names) != 1 {
		reason := fmt.Sprintf("%s has %d values of %s; exactly one is needed, as the user's name in Pier",
			entry.DN, len(names), d.cfg.NameAttribute)
		return "", &rejectedError{reason: reason}
	}

	if err := auth.CheckName(names[0]); err != nil {
		return "", &rejectedError{reason: fmt.Sprintf("%s: %v", entry.DN, err)}
	}

	return names[0], nil
}

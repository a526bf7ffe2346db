package identity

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

	"pier/api/auth"
	"pier/api/client"
)

const (
	defaultFilter = "(uid={user})"
	defaultName   = "uid"

	ldapLoginTimeout  = 10 * time.Second // for all servers of a directory together
	ldapServerTimeout = 4 * time.Second  // for one server
	ldapBackoff       = 5 * time.Second  // how long a directory isn't asked after none of its servers answered

	maxLDAPResponse = 8 << 20 // bytes per connection
	maxLDAPPassword = 1 << 10
	maxLDAPGroups   = 1000
)

// entryIDs are the attributes that hold an entry's ID in RFC 4530, Active Directory, 389 and eDirectory.
var entryIDs = []string{"entryUUID", "objectGUID", "nsUniqueId", "GUID"}

// rejectedError is a login that the directory rejected. The reason is for administrators and not for the client.
type rejectedError struct {
	reason  string
	unknown bool // the directory has no such user
}

func (r *rejectedError) Error() string { return r.reason }

// Unwrap returns auth.ErrWrongLogin.
func (r *rejectedError) Unwrap() error { return auth.ErrWrongLogin }

// unavailableError means that no server of the directory answers.
type unavailableError struct{ err error }

func (s *unavailableError) Error() string {
	text := s.err.Error()
	return text[:min(len(text), 500)]
}

// Unwrap returns auth.ErrNoAnswer and the cause.
func (s *unavailableError) Unwrap() []error { return []error{auth.ErrNoAnswer, s.err} }

// inconclusiveError means that the server works but could not identify this user.
type inconclusiveError struct{ error }

func (d inconclusiveError) Unwrap() error { return d.error }

// asInconclusive wraps an error in an inconclusiveError if the server sent it. It leaves connection errors, and those
// of a busy or unavailable server, as they are.
func asInconclusive(err error) error {
	var said *ldap.Error
	if errors.As(err, &said) && said.ResultCode < ldap.ErrorNetwork && said.ResultCode != ldap.LDAPResultBusy &&
		said.ResultCode != ldap.LDAPResultUnavailable {
		return inconclusiveError{err}
	}
	return err
}

// ldapProvider is a configured LDAP directory and the recent state of its servers.
type ldapProvider struct {
	cfg    client.LDAP
	roots  *x509.CertPool // nil means the system's
	groups groupMap
	dial   DialFunc

	mu         sync.Mutex
	first      int // index of the server that answered last
	backoffEnd time.Time
}

func newLDAPProvider(l client.LDAP, dial DialFunc) *ldapProvider {
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	l.Filter, l.NameAttribute = cmp.Or(l.Filter, defaultFilter), cmp.Or(l.NameAttribute, defaultName)
	roots, _ := rootsOf(l.CA) // checked by Check
	return &ldapProvider{cfg: l, roots: roots, groups: newGroupMap(l.Groups), dial: dial}
}

// loginRequest is a login, or a lookup without a password.
type loginRequest struct {
	user       string
	password   string
	lookupOnly bool // without a password
	note       func(format string, args ...any)
}

// login tries the servers in turn, beginning with the one that answered last.
func (d *ldapProvider) login(ctx context.Context, q loginRequest) (auth.Caller, error) {
	// A bind without a password succeeds as anonymous. Some servers treat a password that begins with NUL as empty.
	if !q.lookupOnly && (q.password == "" || len(q.password) > maxLDAPPassword || strings.Contains(q.password, "\x00")) {
		return auth.Caller{}, &rejectedError{reason: fmt.Sprintf(
			"the password has %d bytes; 1 to %d bytes without NUL are allowed", len(q.password), maxLDAPPassword)}
	}
	loginCtx, cancel := context.WithTimeout(ctx, ldapLoginTimeout)
	defer cancel()
	d.mu.Lock()
	first := d.first
	d.mu.Unlock()
	var faults []error
	answered := false
	for i := range d.cfg.URLs {
		n := (first + i) % len(d.cfg.URLs)
		p, err := d.loginAtServer(loginCtx, d.cfg.URLs[n], q)
		if ctx.Err() != nil {
			return auth.Caller{}, ctx.Err() // the client went away, which says nothing about the servers
		}
		decided := err == nil || errors.Is(err, auth.ErrWrongLogin)
		if decided || errors.As(err, &inconclusiveError{}) {
			answered = true
			d.mu.Lock()
			d.first, d.backoffEnd = n, time.Time{}
			d.mu.Unlock()
		}
		if decided {
			return p, err
		}
		q.note("%s: %v", d.cfg.URLs[n], err)
		faults = append(faults, fmt.Errorf("%s: %w", d.cfg.URLs[n], err))
		if loginCtx.Err() != nil {
			break
		}
	}
	// Back off only if no server answered. A server that fails for one user, for example because of too many groups,
	// must not lock out all others. The next login starts at the next server, since servers that hang may use up all
	// the time.
	if !answered {
		d.mu.Lock()
		d.first, d.backoffEnd = (first+1)%len(d.cfg.URLs), time.Now().Add(ldapBackoff)
		d.mu.Unlock()
	}
	return auth.Caller{}, &unavailableError{errors.Join(faults...)}
}

// checkBackoff returns an error during the back-off, so that logins don't wait for dead servers.
func (d *ldapProvider) checkBackoff() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if time.Now().Before(d.backoffEnd) {
		return &unavailableError{errors.New("no server answered a moment ago; try again soon")}
	}
	return nil
}

// reach returns an error that names the servers at which the bind user can't log in.
func (d *ldapProvider) reach(ctx context.Context) error {
	faults := make([]error, len(d.cfg.URLs))
	var all sync.WaitGroup
	for i, address := range d.cfg.URLs {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, ldapServerTimeout)
			defer cancel()
			conn, err := d.connect(ctx, address)
			if err == nil {
				defer func() { _ = conn.Close() }()
				err = d.bindService(conn)
			}
			if err != nil {
				faults[i] = fmt.Errorf("%s: %w", address, err)
			}
		})
	}
	all.Wait()
	return errors.Join(faults...)
}

func (d *ldapProvider) loginAtServer(ctx context.Context, address string, q loginRequest) (auth.Caller, error) {
	ctx, cancel := context.WithTimeout(ctx, ldapServerTimeout)
	defer cancel()
	conn, err := d.connect(ctx, address)
	if err != nil {
		return auth.Caller{}, err
	}
	defer func() { _ = conn.Close() }()
	if err := d.bindService(conn); err != nil {
		return auth.Caller{}, err
	}
	entry, err := d.findUser(conn, q.user)
	if err != nil {
		return auth.Caller{}, asInconclusive(err)
	}
	q.note("%s: found %s", address, entry.DN)
	name, err := d.nameOf(entry)
	if err != nil {
		return auth.Caller{}, err
	}
	if !q.lookupOnly {
		if err := conn.Bind(entry.DN, q.password); err != nil {
			return auth.Caller{}, asInconclusive(classifyBindError(entry.DN, err))
		}
		q.note("the password is right")
		if d.groups.needsSearch() { // the user's own account may not be allowed to search
			if err := d.bindService(conn); err != nil {
				return auth.Caller{}, err
			}
		}
	}
	theirs, err := d.groups.groupsOf(conn, entry, name)
	if err != nil {
		return auth.Caller{}, asInconclusive(err)
	}
	return auth.Caller{
		Kind: auth.KindUser, Name: strings.ToLower(name), Groups: d.groups.translateAll(theirs, q.note),
		ExternalID: entryID(entry),
	}, nil
}

// entryID returns the external ID of an entry. Directories never reuse an ID. If the bind user sees none, the DN has to
// serve.
func entryID(entry *ldap.Entry) string {
	for _, name := range entryIDs {
		if id := entry.GetEqualFoldRawAttributeValue(name); len(id) > 0 {
			return externalID(string(id))
		}
	}
	return externalID(strings.ToLower(entry.DN))
}

// connect opens a connection that ends with ctx. It uses TLS unless the settings disable it.
func (d *ldapProvider) connect(ctx context.Context, address string) (*ldap.Conn, error) {
	u, err := url.Parse(address)
	if err != nil {
		return nil, err
	}
	port := u.Port()
	if port == "" {
		port = map[string]string{"ldap": ldap.DefaultLdapPort, "ldaps": ldap.DefaultLdapsPort}[u.Scheme]
	}
	raw, err := d.dial(ctx, "tcp", net.JoinHostPort(u.Hostname(), port))
	if err != nil {
		return nil, err
	}
	if end, ok := ctx.Deadline(); ok {
		_ = raw.SetDeadline(end)
	}
	bound := &boundedConn{Conn: raw, left: maxLDAPResponse}
	settings := &tls.Config{RootCAs: d.roots, ServerName: u.Hostname(), MinVersion: tls.VersionTLS12}
	if u.Scheme == "ldaps" {
		secured := tls.Client(bound, settings)
		if err := secured.HandshakeContext(ctx); err != nil {
			_ = bound.Close()
			return nil, fmt.Errorf("TLS: %w", err)
		}
		return startConn(ctx, raw, ldap.NewConn(secured, true)), nil
	}
	conn := startConn(ctx, raw, ldap.NewConn(bound, false))
	if d.cfg.Insecure {
		return conn, nil
	}
	if err := conn.StartTLS(settings); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("StartTLS: %w", err)
	}
	return conn, nil
}

// startConn starts the library's reader, which ends with ctx. Closing the connection isn't enough: go-ldap v3.4.15 stops
// reading after the first packet that follows StartTLS and would wait forever for another one.
func startConn(ctx context.Context, raw net.Conn, conn *ldap.Conn) *ldap.Conn {
	conn.Start()
	context.AfterFunc(ctx, func() {
		_ = raw.Close()
		_ = conn.Close()
	})
	return conn
}

// boundedConn limits the bytes that are read, because the library keeps a server's answer in memory.
type boundedConn struct {
	net.Conn
	left int64 // used only by the connection's one reader
}

func (c *boundedConn) Read(p []byte) (int, error) {
	if c.left <= 0 {
		return 0, fmt.Errorf("the answer has more than %d bytes", maxLDAPResponse)
	}
	n, err := c.Conn.Read(p[:min(int64(len(p)), c.left)])
	c.left -= int64(n)
	return n, err
}

// bindService binds as the user that searches for others. If that fails, the settings are wrong, not the login.
func (d *ldapProvider) bindService(conn *ldap.Conn) error {
	_, err := conn.SimpleBind(&ldap.SimpleBindRequest{
		Username: d.cfg.BindDN, Password: d.cfg.BindPassword, AllowEmptyPassword: d.cfg.BindDN == "",
	})
	if err != nil {
		return fmt.Errorf("bind as %q: %w", d.cfg.BindDN, err)
	}
	return nil
}

// findUser returns the only entry with the name.
func (d *ldapProvider) findUser(conn *ldap.Conn, user string) (*ldap.Entry, error) {
	filter := strings.ReplaceAll(d.cfg.Filter, "{user}", ldap.EscapeFilter(user))
	r := &ldap.SearchRequest{
		BaseDN: d.cfg.Base, Scope: ldap.ScopeWholeSubtree, Filter: filter, SizeLimit: 2, EnforceSizeLimit: true,
		TimeLimit:  int(ldapServerTimeout / time.Second),
		Attributes: slices.Concat([]string{d.cfg.NameAttribute}, entryIDs, d.groups.attributes()),
	}
	found, err := conn.Search(r)
	if err != nil && !ldap.IsErrorAnyOf(err, ldap.LDAPResultSizeLimitExceeded) {
		return nil, fmt.Errorf("search below %s: %w", d.cfg.Base, err)
	}
	switch {
	case err != nil || len(found.Entries) > 1:
		return nil, &rejectedError{reason: fmt.Sprintf("%s matches more than one entry below %s", filter, d.cfg.Base)}
	case len(found.Entries) == 0:
		return nil, &rejectedError{reason: fmt.Sprintf("%s matches no entry below %s", filter, d.cfg.Base), unknown: true}
	}
	return found.Entries[0], nil
}

// nameOf takes the user's name from the entry and not from the login, so that one person has one name.
func (d *ldapProvider) nameOf(entry *ldap.Entry) (string, error) {
	names := entry.GetEqualFoldAttributeValues(d.cfg.NameAttribute)
	if len(names) != 1 {
		return "", &rejectedError{reason: fmt.Sprintf("%s has %d values of %s; exactly one is needed, "+
			"as the user's name in Pier", entry.DN, len(names), d.cfg.NameAttribute)}
	}
	if err := auth.CheckName(names[0]); err != nil {
		return "", &rejectedError{reason: fmt.Sprintf("%s: %v", entry.DN, err)}
	}
	return names[0], nil
}

// classifyBindError distinguishes a rejected password from a server error. Servers report locked and disabled accounts in
// several ways.
func classifyBindError(dn string, err error) error {
	if ldap.IsErrorAnyOf(err, ldap.LDAPResultInvalidCredentials, ldap.LDAPResultInappropriateAuthentication,
		ldap.LDAPResultUnwillingToPerform, ldap.LDAPResultConstraintViolation,
		ldap.LDAPResultInsufficientAccessRights, ldap.LDAPResultNoSuchObject) {
		return &rejectedError{reason: fmt.Sprintf("%s: the server refuses the password: %v", dn, err)}
	}
	return fmt.Errorf("bind as %s: %w", dn, err)
}

package access

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"time"

	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/request"
	"pier/fsm"
)

// errNoSession is returned for an operation that needs an authorized session.
var errNoSession = errors.New("the request was not authorized for this")

// Session is an authorized request. The zero Session allows nothing. It isn't safe for concurrent use.
type Session struct {
	// Request is the request, for its ID and its limits.
	Request *request.Info
	// Stale is set if Wait found no quorum and accepted the local state. It holds the reason.
	Stale error

	control  *Control
	caller   auth.Caller
	needs    Permission
	snapshot *Snapshot // the permissions that authorized the request; nil for the operator and for relayed pushes
	relayed  bool
	version  uint64 // of the permissions that authorized the request, here or at the relaying node
}

// Authorize returns a session if the caller has the permission. Call it before reading the request's body. A refusal is
// an *apierr.Error, such as ErrLogin. The error is model.ErrUnavailable if a provider or an issuer doesn't answer.
func (c *Control) Authorize(x *request.Info, r *http.Request, p Permission) (s *Session, err error) {
	if p.Namespace == "" {
		s, err = c.authorize(x, r, p, c.authenticate)
	} else if s, err = c.authorizeAtMirror(x, r, p); c.isExposed(r) {
		return s, err // a challenge would make the client send its password for the mirrored registry without TLS
	}
	if err == nil && p.Need <= Catalog && s.snapshot != nil && s.snapshot.Permissions.On() && needsToken(r, s.caller, p.Need) {
		return nil, p.denial(s.snapshot.Permissions, s.caller)
	}
	return s, err
}

// authorize checks the permission of the caller that authenticate returns. While the registry is open, it doesn't call
// authenticate.
func (c *Control) authorize(
	x *request.Info, r *http.Request, p Permission,
	authenticate func(*request.Info, *http.Request, *Snapshot) (auth.Caller, error),
) (*Session, error) {
	s := &Session{Request: x, control: c, needs: p, caller: x.Caller}
	if x.Operator() {
		return s, nil
	}
	var err error
	if s.snapshot, err = c.Snapshot(); err != nil {
		return nil, err
	}
	s.version = s.snapshot.version
	perms := s.snapshot.Permissions
	if !perms.On() {
		s.caller = auth.AnonymousCaller() // an open registry ignores credentials
		x.Caller = s.caller
		if p.Need.isAdministrative() {
			return nil, errSocketOnly
		}
		if err := c.CheckHost(r); err != nil {
			return nil, err
		}
		return s, nil
	}
	if s.caller, err = authenticate(x, r, s.snapshot); err != nil {
		return nil, err
	}
	x.Caller = s.caller
	c.warnOfExpiry(x, s.caller)
	if !p.allows(perms, s.caller) {
		return nil, p.denial(perms, s.caller)
	}
	if s.caller.Kind != auth.KindAnonymous {
		err = x.UseAccount(r.Context(), s.caller.Name)
	} else if r.Method != http.MethodGet && r.Method != http.MethodHead {
		err = c.CheckHost(r)
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

// Caller returns the caller of the request.
func (s *Session) Caller() auth.Caller { return s.caller }

// IsOperator reports whether the request came through the node's own socket, here or at the relaying node.
func (s *Session) IsOperator() bool { return s.caller.Kind == auth.KindOperator }

// IsRelayed reports whether another node relayed the request.
func (s *Session) IsRelayed() bool { return s.relayed }

// PullPrefixes returns sorted prefixes that cover all repositories that the caller may pull.
func (s *Session) PullPrefixes() []string {
	if s.snapshot == nil {
		return new(auth.Permissions).Prefixes(s.caller, auth.Pull)
	}
	return s.snapshot.Permissions.Prefixes(s.caller.Unlimited(), auth.Pull)
}

// MayPull reports whether the caller may pull the repository, regardless of its token's scopes.
func (s *Session) MayPull(repo fsm.Repo) bool { return s.may(auth.Pull, repo) }

// MayPush reports whether the caller may push to the repository, regardless of its token's scopes.
func (s *Session) MayPush(repo fsm.Repo) bool { return s.may(auth.Push, repo) }

// MayDelete reports whether the caller may delete in the repository, regardless of its token's scopes.
func (s *Session) MayDelete(repo fsm.Repo) bool { return s.may(auth.Delete, repo) }

// MayAdmin reports whether the caller has the right admin on the repository, regardless of its token's scopes. While
// access control is off, every caller has it.
func (s *Session) MayAdmin(repo fsm.Repo) bool {
	return s.may(auth.Admin, repo) || s.snapshot != nil && !s.snapshot.Permissions.On()
}

// MayPullAll reports whether the caller may pull all repositories, regardless of its token's scopes.
func (s *Session) MayPullAll() bool {
	return s.IsOperator() || s.snapshot != nil && s.snapshot.Permissions.HasOnAll(s.caller.Unlimited(), auth.Pull)
}

func (s *Session) may(right auth.Right, repo fsm.Repo) bool {
	if s.snapshot == nil {
		return s.IsOperator()
	}
	_, ok := s.snapshot.Permissions.Decide(s.caller.Unlimited(), right, string(repo))
	return ok
}

// Also returns an error unless the caller's grants and its token's scopes allow need on another repository too. From
// then on, the session's changes require both permissions. The error is ErrLogin if another token or a login could give
// the permission, and an *apierr.Error with the status 403 if the caller lacks the right.
func (s *Session) Also(need Need, repo fsm.Repo) error {
	p := Permission{Need: need, Repo: repo}
	switch {
	case s.IsOperator():
		return nil
	case s.snapshot == nil:
		return errNoSession
	case !p.allows(s.snapshot.Permissions, s.caller):
		return p.denial(s.snapshot.Permissions, s.caller)
	}
	p.also, s.needs.also = s.needs.also, &p
	return nil
}

// ForMount returns a session that also requires the right to pull the repository from, or all repositories if from is
// empty. If the caller lacks that right, it returns nil without an error. If the caller has the right but the token's
// scopes don't include it, it returns ErrLogin.
func (s *Session) ForMount(from fsm.Repo) (*Session, error) {
	mount := *s
	mount.needs.MountFrom, mount.needs.mounts = from, true
	switch {
	case s.IsOperator():
		return &mount, nil
	case s.snapshot == nil:
		return nil, errNoSession
	case mount.needs.allows(s.snapshot.Permissions, s.caller):
		return &mount, nil
	case s.caller.Scope != nil && from != "" && mount.needs.allows(s.snapshot.Permissions, s.caller.Unlimited()):
		return nil, ErrLogin
	}
	return nil, nil
}

// HeaderVersion is a header of relayed requests. It has the version of the permissions that authorized the request, or
// "operator". In an answer, it means that the permissions have changed and the request had no effect.
const HeaderVersion = "Pier-Access-Version"

// headerCaller is a header of relayed pulls. It has a relayedCaller as JSON.
const headerCaller = "Pier-Caller"

type relayedCaller struct {
	Name   string
	Until  time.Time
	Caller auth.Caller
}

// AuthorizeRelayedPull decides about the caller of a session from FromPeer with this node's permissions, since the
// relaying node lags behind. It returns fsm.ErrAccessChanged if they refuse the pull.
func (s *Session) AuthorizeRelayedPull(r *http.Request, repo fsm.Repo) error {
	if s.IsOperator() {
		return nil
	}
	now, err := s.control.Snapshot()
	if err != nil {
		return err
	}
	var given relayedCaller
	if json.Unmarshal([]byte(r.Header.Get(headerCaller)), &given) != nil {
		return fsm.ErrAccessChanged
	}
	given.Caller.Name, given.Caller.Until = given.Name, given.Until
	p := Permission{Need: Pull, Repo: repo}
	c, ok := now.Permissions.Renew(given.Caller, s.control.Now())
	if !ok || !p.allows(now.Permissions, c) {
		return fsm.ErrAccessChanged
	}
	s.caller, s.needs, s.snapshot, s.version = c, p, now, now.version
	return nil
}

// FromPeer returns the session of a request that another node authorized and relays. It returns an *apierr.Error if the
// request has no valid HeaderVersion.
func (c *Control) FromPeer(x *request.Info, r *http.Request) (*Session, error) {
	s := &Session{Request: x, control: c, relayed: true}
	given := r.Header.Get(HeaderVersion)
	if given == string(auth.KindOperator) {
		s.caller = auth.Operator()
		return s, nil
	}
	var err error
	if s.version, err = strconv.ParseUint(given, 10, 64); err != nil {
		return nil, apierr.New(403, apierr.Denied, "the relaying node did not say how it authorized this request")
	}
	return s, nil
}

// Relay sets the headers of a relayed request. The other node doesn't get the client's credentials.
func (s *Session) Relay(h http.Header) {
	h.Del("Authorization")
	if h.Del(headerCaller); s.needs.Need == Pull {
		caller, _ := json.Marshal(relayedCaller{s.caller.Name, s.caller.Until, s.caller}) // without it, the pull is refused
		h.Set(headerCaller, string(caller))
	}
	h.Set(HeaderVersion, strconv.FormatUint(s.version, 10))
	if s.IsOperator() {
		SetOperator(h)
	}
}

// SetOperator marks a request that this node sends to another node for itself, not for a client.
func SetOperator(h http.Header) { h.Set(HeaderVersion, string(auth.KindOperator)) }

// MayMonitor reports whether the caller may run the checks of `pier doctor`.
func (s *Session) MayMonitor() bool {
	return s.IsOperator() || s.snapshot != nil && s.snapshot.Permissions.HasOnCluster(s.caller, auth.Monitor)
}

// CheckPassword returns nil if password is the caller's own. A wrong one counts as a failed login, and is an
// *apierr.Error with the status 403, since the caller stays logged in.
func (s *Session) CheckPassword(ctx context.Context, password string) error {
	if s.snapshot == nil {
		return errNoSession
	}
	_, err := s.control.logins.Login(ctx, s.snapshot.Permissions, s.caller.Name, password, s.Request.Address)
	if errors.Is(err, auth.ErrWrongLogin) {
		return apierr.New(403, apierr.Denied, "the current password is wrong")
	}
	return s.control.loginError(err)
}

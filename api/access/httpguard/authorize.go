package httpguard

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"time"

	"pier/api/access/auth"
	"pier/api/apierr"
	"pier/api/request"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/oci"
)

// errNoSession means that a handler attempted an operation for which its session wasn't authorized.
var errNoSession = errors.New("the request was not authorized for this operation")

// Session represents an authorized request. The zero Session allows nothing. A Session isn't safe for concurrent use.
type Session struct {
	// Request holds the request's ID and resource limits.
	Request *request.Info
	// Stale holds the error that made Wait fall back on a state that may be outdated. It is nil if that hasn't
	// happened.
	Stale error
	// Scanning is set if the request says that it is part of a scan. See propose.Caller.
	Scanning bool

	control *Control
	caller  auth.Caller
	needs   Permission
	// snapshot holds the permissions that authorized the request. It is nil for requests from the local Unix socket,
	// and for pushes that another node has relayed.
	snapshot *Snapshot
	relayed  bool
	// version is the version of the permissions that authorized the request, on this node or on the relaying node.
	version uint64
}

// Authorize authenticates a request, and returns a session if the caller has the permission p. Call it before reading
// the request body.
//
// Authorize returns an *apierr.Error, such as ErrLogin, if the request is denied, and model.ErrUnavailable if an
// identity provider or token issuer doesn't respond.
func (c *Control) Authorize(info *request.Info, r *http.Request, p Permission) (*Session, error) {
	isMirrorRequest := p.Namespace != ""

	var s *Session
	var err error
	if isMirrorRequest {
		s, err = c.authorizeAtMirror(info, r, p)
	} else {
		s, err = c.authorize(info, r, p, c.authenticate)
	}
	if err != nil {
		return nil, err
	}

	if isMirrorRequest && c.isExposed(r) {
		// A challenge would make the client send its password for the upstream registry without TLS.
		return s, nil
	}

	// Endpoints that need only Login or Catalog are open to any caller. They still send a 401 to a client without a
	// token, because that is how clients discover the token service.
	enforced := s.snapshot != nil && s.snapshot.Permissions.On()
	if p.Need <= Catalog && enforced && needsToken(r, s.caller, p.Need) {
		return nil, p.denial(s.snapshot.Permissions, s.caller)
	}

	return s, nil
}

// authorize identifies the caller with the given function, and checks that the caller has the permission p. While
// access control is off, it ignores credentials and treats every client as anonymous.
func (c *Control) authorize(
	info *request.Info, r *http.Request, p Permission,
	authenticate func(*request.Info, *http.Request, *Snapshot) (auth.Caller, error),
) (*Session, error) {
	s := &Session{Request: info, control: c, needs: p, caller: info.Caller}
	if info.Operator() {
		return s, nil
	}

	snap, err := c.Snapshot()
	if err != nil {
		return nil, err
	}
	s.snapshot = snap
	s.version = snap.Stored.Version

	if !snap.Permissions.On() {
		s.caller = auth.AnonymousCaller()
		info.Caller = s.caller

		if !c.AdmitsStranger(snap.Stored, r) {
			return nil, c.errNotLocal()
		}
		if p.Need.isAdministrative() {
			return nil, errSocketOnly
		}
		if err := c.CheckHost(r); err != nil {
			return nil, err
		}

		return s, nil
	}

	s.caller, err = authenticate(info, r, snap)
	if err != nil {
		return nil, err
	}
	info.Caller = s.caller
	c.warnOfExpiry(info, s.caller)
	c.RobotUses.note(s.caller)

	if !p.allows(snap.Permissions, s.caller) {
		return nil, p.denial(snap.Permissions, s.caller)
	}

	isWrite := r.Method != http.MethodGet && r.Method != http.MethodHead
	switch {
	case s.caller.Kind != auth.KindAnonymous:
		err = info.UseAccount(r.Context(), snap.Permissions.AllowanceOf(s.caller))
	case isWrite:
		err = c.CheckHost(r)
	}
	if err != nil {
		return nil, err
	}

	return s, nil
}

// Caller returns the identity of whoever sent the request.
func (s *Session) Caller() auth.Caller { return s.caller }

// Warn adds a warning for the user to the response.
func (s *Session) Warn(text string) { s.Request.Warn(text) }

// Advise tells the user what a change leaves to do. See [request.Info.Advise].
func (s *Session) Advise(steps []string, listings string) { s.Request.Advise(steps, listings) }

// IsOperator reports whether the request arrived through the local Unix socket of this node or of the relaying node.
// Such requests have every permission.
func (s *Session) IsOperator() bool { return s.caller.Kind == auth.KindOperator }

// IsRelayed reports whether another node relayed the request.
func (s *Session) IsRelayed() bool { return s.relayed }

// PullPrefixes returns sorted name prefixes that together cover every repository that the caller may pull. They can
// cover other repositories too, so check each name with MayPull.
func (s *Session) PullPrefixes() []string { return s.prefixes(auth.Pull) }

// PushPrefixes is like PullPrefixes, for the push permission.
func (s *Session) PushPrefixes() []string { return s.prefixes(auth.Push) }

func (s *Session) prefixes(right auth.Right) []string {
	if s.snapshot == nil {
		return new(auth.Permissions).Prefixes(s.caller, right)
	}

	return s.snapshot.Permissions.Prefixes(s.caller.Unlimited(), right)
}

// MayPull reports whether the caller may pull the repository, regardless of its token's scopes.
func (s *Session) MayPull(repo oci.Repo) bool { return s.may(auth.Pull, repo) && !s.Hides(repo) }

// Hides reports whether a repository has to look as if it didn't exist, because its upstream doesn't allow it. Those
// who may delete the repository still see it, so that they can clean up.
func (s *Session) Hides(repo oci.Repo) bool {
	if s.control == nil || s.control.Withholds == nil {
		return false
	}
	return s.control.Withholds(repo) && !s.MayDelete(repo)
}

// MayPush reports whether the caller may push to the repository, regardless of its token's scopes.
func (s *Session) MayPush(repo oci.Repo) bool { return s.may(auth.Push, repo) }

// MayScan reports whether the caller may scan the repository's images, regardless of its token's scopes.
func (s *Session) MayScan(repo oci.Repo) bool { return s.may(auth.Scan, repo) }

// MayScanAny reports whether the caller has the scan permission on any pattern, regardless of its token's scopes.
func (s *Session) MayScanAny() bool {
	if s.snapshot == nil {
		return s.IsOperator()
	}

	return !s.snapshot.Permissions.On() || s.snapshot.Permissions.HasOnAny(s.caller, auth.Scan)
}

// ReadsOnlyToScan reports whether each of the caller's reads from the repository counts as part of a scan.
func (s *Session) ReadsOnlyToScan(repo oci.Repo) bool {
	return s.snapshot != nil && s.snapshot.Permissions.ReadsOnlyToScan(s.caller, string(repo))
}

// MayDelete reports whether the caller may delete from the repository, regardless of its token's scopes.
func (s *Session) MayDelete(repo oci.Repo) bool { return s.may(auth.Delete, repo) }

// MayReport reports whether the caller may report the repository's images as in use, regardless of its token's scopes.
func (s *Session) MayReport(repo oci.Repo) bool { return s.may(auth.Report, repo) }

// MayAdmin reports whether the caller has the admin permission on the repository, regardless of its token's scopes.
// While access control is off, it returns true for every caller.
func (s *Session) MayAdmin(repo oci.Repo) bool {
	accessControlOff := s.snapshot != nil && !s.snapshot.Permissions.On()
	return accessControlOff || s.may(auth.Admin, repo)
}

// MayPullAll reports whether the caller may pull all repositories, regardless of its token's scopes.
func (s *Session) MayPullAll() bool {
	if s.IsOperator() {
		return true
	}

	return s.snapshot != nil && s.snapshot.Permissions.HasOnAll(s.caller.Unlimited(), auth.Pull)
}

func (s *Session) may(right auth.Right, repo oci.Repo) bool {
	if s.snapshot == nil {
		return s.IsOperator()
	}

	_, ok := s.snapshot.Permissions.Decide(s.caller.Unlimited(), right, string(repo))
	return ok
}

// Also extends the session to a second repository. It checks that both the caller's grants and its token's scopes allow
// the needed access to repo. From then on, any change made through the session requires this permission as well as the
// original one.
//
// The error is ErrLogin if logging in or using a token with more scopes could help, and an *apierr.Error with status
// 403 if the caller lacks the permission.
func (s *Session) Also(need Need, repo oci.Repo) error {
	return s.require(Permission{Need: need, Repo: repo})
}

// require checks an additional permission, and adds it to those that the session's changes depend on.
func (s *Session) require(extra Permission) error {
	switch {
	case s.IsOperator():
		return nil
	case s.snapshot == nil:
		return errNoSession
	case !extra.allows(s.snapshot.Permissions, s.caller):
		return extra.denial(s.snapshot.Permissions, s.caller)
	}

	extra.also = s.needs.also
	s.needs.also = &extra
	return nil
}

// ForMount returns a session for a cross-repository blob mount. That session also requires the pull permission on the
// source repository, or on all repositories if from is empty.
//
// If the caller lacks that permission, ForMount returns a nil session and no error. If the caller has the permission
// but its token lacks the scope, ForMount returns ErrLogin.
func (s *Session) ForMount(from oci.Repo) (*Session, error) {
	mount := *s
	mount.needs.MountFrom = from
	mount.needs.mounts = true

	if s.IsOperator() {
		return &mount, nil
	}
	if s.snapshot == nil {
		return nil, errNoSession
	}

	perms := s.snapshot.Permissions
	if mount.needs.allows(perms, s.caller) {
		return &mount, nil
	}

	lacksOnlyScope := s.caller.Scope != nil && from != "" && mount.needs.allows(perms, s.caller.Unlimited())
	if lacksOnlyScope {
		return nil, ErrLogin
	}

	return nil, nil
}

// HeaderVersion is the header that tells another node how a relayed request was authorized. Its value is the version of
// the permissions that were checked, or "operator" for a request with unrestricted permissions. In a response, the
// header means that the permissions have changed and the request had no effect.
const HeaderVersion = "Pier-Access-Version"

// headerCaller is the header in which a relayed request carries its caller, as a JSON-encoded relayedCaller.
const headerCaller = "Pier-Caller"

// relayedCaller is a caller as it is sent to another node. Name and Until are separate fields because the JSON encoding
// of auth.Caller omits them.
type relayedCaller struct {
	Name   string
	Until  time.Time
	Caller auth.Caller
}

// AuthorizeRelayed gives a session from FromPeer the identity of the client, and authorizes the request again with this
// node's permissions, because the relaying node may lag behind. It returns fsm.ErrAccessChanged if the caller no longer
// has the permission.
func (s *Session) AuthorizeRelayed(r *http.Request, needs Permission) error {
	if s.IsOperator() {
		return nil
	}

	snap, err := s.control.Snapshot()
	if err != nil {
		return err
	}

	var relayed relayedCaller
	if err := json.Unmarshal([]byte(r.Header.Get(headerCaller)), &relayed); err != nil {
		return fsm.ErrAccessChanged
	}
	relayed.Caller.Name = relayed.Name
	relayed.Caller.Until = relayed.Until

	caller, ok := snap.Permissions.Renew(relayed.Caller, s.control.Now())
	if !ok || !needs.allows(snap.Permissions, caller) {
		return fsm.ErrAccessChanged
	}

	s.caller = caller
	s.needs = needs
	s.snapshot = snap
	s.version = snap.Stored.Version
	return nil
}

// FromPeer returns the session for a request that another node has authorized and relayed to this one. It returns an
// *apierr.Error if HeaderVersion is missing or malformed.
func (c *Control) FromPeer(info *request.Info, r *http.Request) (*Session, error) {
	s := &Session{Request: info, control: c, relayed: true}

	header := r.Header.Get(HeaderVersion)
	if header == string(auth.KindOperator) {
		s.caller = auth.Operator()
		return s, nil
	}

	version, err := strconv.ParseUint(header, 10, 64)
	if err != nil {
		return nil, apierr.New(403, apierr.Denied, "the relaying node did not say how it authorized this request")
	}

	s.version = version
	return s, nil
}

// Relay prepares the headers of a request that is about to be relayed to another node. It removes the client's
// credentials, and adds headers that say how this node authorized the request.
func (s *Session) Relay(h http.Header) {
	h.Del("Authorization")

	// If encoding fails, the header stays empty and AuthorizeRelayed denies the request.
	caller, _ := json.Marshal(relayedCaller{Name: s.caller.Name, Until: s.caller.Until, Caller: s.caller})
	h.Set(headerCaller, string(caller))

	h.Set(HeaderVersion, strconv.FormatUint(s.version, 10))
	if s.IsOperator() {
		SetOperator(h)
	}
}

// SetOperator sets the header that gives a node-to-node request every permission, as if it came from the local Unix
// socket. Use SetOperator for requests that this node sends on its own behalf, rather than for a client.
func SetOperator(h http.Header) { h.Set(HeaderVersion, string(auth.KindOperator)) }

// MayMonitor reports whether the caller has the monitor permission, which is needed to run the checks of `pier doctor`.
func (s *Session) MayMonitor() bool {
	if s.IsOperator() {
		return true
	}

	return s.snapshot != nil && s.snapshot.Permissions.HasOnCluster(s.caller, auth.Monitor)
}

// CheckPassword returns nil if password is the caller's current password. A wrong password counts as a failed login,
// and yields an *apierr.Error with status 403 rather than 401, because the caller remains logged in.
func (s *Session) CheckPassword(ctx context.Context, password string) error {
	if s.snapshot == nil {
		return errNoSession
	}

	_, err := s.control.logins.Login(ctx, s.snapshot.Permissions, s.caller.Name, password, s.Request.Address)
	if errors.Is(err, auth.ErrWrongLogin) {
		return model.Blame("current", apierr.New(403, apierr.Denied, "the current password is wrong"))
	}

	return s.control.loginError(err)
}

package httpguard

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"pier/api/access/auth"
	"pier/api/apierr"
	"pier/api/request"
	"pier/internal/model"
)

// AuthorizePage is like Authorize, but for the web UI. It identifies the caller only by the session cookie, and doesn't
// require anonymous visitors to have a token. It returns ErrLogin if the browser's session has expired or been revoked.
func (c *Control) AuthorizePage(info *request.Info, r *http.Request, p Permission) (*Session, error) {
	return c.authorize(info, r, p, c.byCookie)
}

// byCookie identifies the caller by the session cookie. A request without the cookie is anonymous.
func (a *authenticator) byCookie(info *request.Info, r *http.Request, snap *Snapshot) (auth.Caller, error) {
	cookie, err := r.Cookie(a.newCookie(r).Name)
	if err != nil {
		return auth.AnonymousCaller(), nil
	}
	if a.isExposed(r) {
		// Pier never sets its cookie over an insecure connection, so this one must belong to another server.
		return auth.AnonymousCaller(), nil
	}

	info.Login = true
	issuedTo, err := a.Keys().Verify(auth.UseSession, cookie.Value, a.Now())
	if err != nil {
		return auth.Caller{}, ErrLogin
	}

	// Renew allows a grace period after a robot's secret is rotated. Browser sessions don't get that grace period.
	caller, ok := snap.Permissions.Renew(issuedTo, a.Now())
	if !ok || caller.Generation != issuedTo.Generation {
		return auth.Caller{}, ErrLogin
	}

	if caller.Kind != auth.KindUser || caller.Provider == "" || snap.Permissions.IsOpenIDUser(caller) {
		return caller, nil
	}
	return a.recheckDirectoryUser(r.Context(), info, snap, caller)
}

// recheckDirectoryUser ends the browser session of a user whom the LDAP directory no longer admits. A session is short,
// so it continues while the directory doesn't respond.
func (a *authenticator) recheckDirectoryUser(
	ctx context.Context, info *request.Info, snap *Snapshot, caller auth.Caller,
) (auth.Caller, error) {
	if at, ok := a.rechecked.Get(caller.Session); ok && a.Now().Sub(at).Abs() < sessionRecheckInterval {
		return caller, nil
	}

	current, err := a.logins.Revalidate(ctx, snap.Permissions, caller, info.Address)
	switch {
	case errors.Is(err, auth.ErrNoAnswer):
		current = caller
	case errors.Is(err, auth.ErrWrongLogin):
		return auth.Caller{}, ErrLogin
	case err != nil:
		return auth.Caller{}, a.loginError(err)
	}

	// A visitor who has hung up hasn't given the directory time to respond.
	if ctx.Err() != nil {
		return auth.Caller{}, ctx.Err()
	}

	a.rechecked.Add(caller.Session, a.Now())
	return current, nil
}

// newCookie returns an empty, expired session cookie. Sending it unchanged deletes the browser's cookie. The cookie is
// marked Secure only over HTTPS, because browsers would otherwise discard it.
func (n Network) newCookie(r *http.Request) *http.Cookie {
	cookie := &http.Cookie{Name: "pier", Path: "/", HttpOnly: true, SameSite: http.SameSiteLaxMode, MaxAge: -1}

	if scheme, _ := n.requested(r); scheme == "https" {
		cookie.Name = "__Host-pier"
		cookie.Secure = true
	}

	return cookie
}

// DeleteCookie makes the browser forget its session cookie.
func (c *Control) DeleteCookie(w http.ResponseWriter, r *http.Request) {
	http.SetCookie(w, c.newCookie(r))
}

// LogIn checks the name and password from the login form, and starts a browser session that is valid on all nodes. Call
// ReadForm first.
//
// LogIn returns an *apierr.Error if the login is denied, and model.ErrUnavailable if the user's identity provider
// doesn't respond.
func (c *Control) LogIn(w http.ResponseWriter, r *http.Request) error {
	info := request.Of(w)
	info.Login = true
	if c.isExposed(r) {
		return errPlaintext
	}

	snap, err := c.Snapshot()
	if err != nil {
		return err
	}

	name := r.PostForm.Get("name")
	recordClaimedName(info, snap, name)

	caller, err := c.byOwnPassword(r.Context(), info, snap, name, r.PostForm.Get("password"))
	if err != nil {
		return err
	}

	return c.startSession(w, r, snap, caller)
}

// startSession sets a session cookie for the caller. The cookie holds a signed token, which every node can verify.
func (c *Control) startSession(w http.ResponseWriter, r *http.Request, snap *Snapshot, caller auth.Caller) error {
	request.Of(w).Caller = caller

	keys := c.Keys()
	if keys == nil {
		return apierr.New(404, apierr.Unsupported, "this node has no key to sign tokens with")
	}

	now := c.Now()
	caller.Session = auth.NewSession(now)
	caller.Groups = snap.Permissions.Granted(caller.Groups)
	token, err := keys.Issue(auth.UseSession, caller, nil, now, boundedTTL(sessionTTL, caller, now))
	if err != nil {
		return err
	}

	cookie := c.newCookie(r)
	cookie.Value = token.Text
	cookie.MaxAge = int(token.Lasts() / time.Second)
	http.SetCookie(w, cookie)

	request.Of(w).Object.Action = request.ActionLogin
	return nil
}

// Reauthenticate checks that a visitor of the web UI has more than a session cookie, which may have been stolen. A
// local account must give its password, and an identity provider's user must have logged in within the last five
// minutes. Reauthenticate returns an *apierr.Error with status 403 otherwise, and the errors of CheckPassword.
func (s *Session) Reauthenticate(ctx context.Context, password string) error {
	if s.caller.Provider != "" {
		if s.control.Now().Sub(s.caller.SessionStart) > recentLogin {
			return apierr.New(403, apierr.Denied, "this change needs a recent login; log in again, and then repeat it")
		}
		return nil
	}

	if password == "" {
		return model.Blame("current",
			apierr.New(403, apierr.Denied, "this change needs your password; enter it in the form"))
	}
	return s.CheckPassword(ctx, password)
}

// IsAdmin reports whether the caller may administer the cluster.
func (s *Session) IsAdmin() bool {
	if s.IsOperator() {
		return true
	}

	return s.snapshot != nil && s.snapshot.Permissions.IsAdmin(s.caller)
}

// HasPublic reports whether anonymous visitors may pull anything.
func (c *Control) HasPublic() bool {
	snap, err := c.Snapshot()
	if err != nil {
		return false
	}

	return len(snap.Permissions.Prefixes(auth.AnonymousCaller(), auth.Pull)) > 0
}

// Origin returns the scheme and host at which clients reach the registry. The host includes the port, if there is one.
func (n Network) Origin(r *http.Request) (scheme, host string) {
	scheme, host, _ = strings.Cut(n.origin(r), "://")
	return scheme, host
}

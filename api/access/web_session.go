package access

import (
	"net/http"
	"strings"
	"time"

	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/request"
)

// AuthorizePage is Authorize for a web page. Only the session cookie counts, and anonymous visitors need no token. It
// returns ErrLogin if the session has ended.
func (c *Control) AuthorizePage(x *request.Info, r *http.Request, p Permission) (*Session, error) {
	return c.authorize(x, r, p, c.byCookie)
}

func (a *authenticator) byCookie(x *request.Info, r *http.Request, s *Snapshot) (auth.Caller, error) {
	cookie, err := r.Cookie(a.newCookie(r).Name)
	if err != nil || a.isExposed(r) { // Pier sets no cookie over plain HTTP, so it is another server's
		return auth.AnonymousCaller(), nil
	}
	x.Login = true
	c, err := a.Keys().Verify(auth.UseSession, cookie.Value, a.Now())
	if err != nil {
		return auth.Caller{}, ErrLogin
	}
	today, ok := s.Permissions.Renew(c, a.Now())
	if !ok || today.Generation != c.Generation { // sessions get no grace period when a robot's secret changes
		return auth.Caller{}, ErrLogin
	}
	return today, nil
}

// newCookie returns an empty session cookie, which ends a session. Over HTTP the cookie isn't Secure, because browsers
// would drop it.
func (n Network) newCookie(r *http.Request) *http.Cookie {
	c := &http.Cookie{Name: "pier", Path: "/", HttpOnly: true, SameSite: http.SameSiteLaxMode, MaxAge: -1}
	if scheme, _ := n.requested(r); scheme == "https" {
		c.Name, c.Secure = "__Host-pier", true
	}
	return c
}

// LogOut ends the session of a browser. The session's token stays valid until it expires or the user is changed.
func (c *Control) LogOut(w http.ResponseWriter, r *http.Request) { http.SetCookie(w, c.newCookie(r)) }

// LogIn checks the name and the password in a form that ReadForm has parsed, and logs the browser in at all nodes. A
// refusal is an *apierr.Error. The error is model.ErrUnavailable if the user's provider doesn't answer.
func (c *Control) LogIn(w http.ResponseWriter, r *http.Request) error {
	x := request.Of(w)
	x.Login = true
	if c.isExposed(r) {
		return errPlaintext
	}
	s, err := c.Snapshot()
	if err != nil {
		return err
	}
	name := r.PostForm.Get("name")
	if p, ok := s.Permissions.Find(name); ok { // an unknown name may be a mistyped password: don't log it
		x.Claimed = p.Name
	}
	caller, err := c.byOwnPassword(r.Context(), x, s, name, r.PostForm.Get("password"))
	if err != nil {
		return err
	}
	return c.startSession(w, r, s, caller)
}

// startSession logs a browser in at all nodes.
func (c *Control) startSession(w http.ResponseWriter, r *http.Request, s *Snapshot, caller auth.Caller) error {
	request.Of(w).Caller = caller
	keys := c.Keys()
	if keys == nil {
		return apierr.New(404, apierr.Unsupported, "this node signs no tokens")
	}
	now := c.Now()
	caller.Groups = s.Permissions.Granted(caller.Groups)
	token, err := keys.Issue(auth.UseSession, caller, nil, now, boundedTTL(sessionTTL, caller, now))
	if err != nil {
		return err
	}
	cookie := c.newCookie(r)
	cookie.Value, cookie.MaxAge = token.Text, int(token.Lasts()/time.Second)
	http.SetCookie(w, cookie)
	return nil
}

// IsAdmin reports whether the caller may administer the cluster.
func (s *Session) IsAdmin() bool {
	return s.IsOperator() || s.snapshot != nil && s.snapshot.Permissions.IsAdmin(s.caller)
}

// HasPublic reports whether anonymous visitors may pull anything.
func (c *Control) HasPublic() bool {
	s, err := c.Snapshot()
	return err == nil && len(s.Permissions.Prefixes(auth.AnonymousCaller(), auth.Pull)) > 0
}

// Origin returns the scheme and the host, with its port, at which clients reach the registry.
func (n Network) Origin(r *http.Request) (scheme, host string) {
	scheme, host, _ = strings.Cut(n.origin(r), "://")
	return scheme, host
}

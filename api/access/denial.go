package access

import (
	"errors"
	"net/http"
	"net/url"
	"strings"

	"pier/api/apierr"
	"pier/api/auth"
)

// ErrLogin refuses a request that needs a login or a token with more scope.
var ErrLogin error = apierr.New(401, apierr.Unauthorized,
	"log in first (docker login, pier login), or use a token that allows this")

var errNoCertificate = apierr.New(401, apierr.Unauthorized,
	"log in first (docker login, pier login), use a token that allows this, or send a client certificate of a CA that "+
		"this registry accepts")

// NoUser is the message for clients of a registry that started closed.
const NoUser = "this registry is closed until it has a user: run `pier user add NAME` on a node, or start the node " +
	"with --open (PIER_OPEN=true) to let everyone push and delete"

// errSocketOnly refuses admin calls over the network while access control is off.
var errSocketOnly error = apierr.New(403, apierr.Denied,
	"access control is off, so there are no administrators: run this command on the node itself, with its --data-dir")

var errNotAdmin error = apierr.New(403, apierr.Denied, "this needs the right admin on **")

var errNotPullAll error = apierr.New(403, apierr.Denied,
	"this needs the right monitor, pull or admin on **; the setting metrics-public makes /metrics public")

var errNotAccount error = apierr.New(403, apierr.Denied,
	"this needs a user that has logged in with a password or at a provider, not a robot, a token or a certificate")

// denial returns why the caller lacks the permission. The status is 401 if another token or a login could give the
// permission. The answer doesn't depend on whether the repository exists.
func (p Permission) denial(perms *auth.Permissions, c auth.Caller) error {
	if c.Kind == auth.KindAnonymous || p.allows(perms, c.Unlimited()) {
		return ErrLogin
	}
	if owner := c.Unlimited(); c.PersonalToken != "" && p.Need != Account {
		if owner.PersonalToken = ""; p.allows(perms, owner) {
			return apierr.New(403, apierr.Denied,
				"a personal token can only pull, and push and delete unless it is read-only; log in as %s for this", c.Name)
		}
	}
	switch p.Need {
	case Account:
		return errNotAccount
	case Status, Monitor:
		return apierr.New(403, apierr.Denied, "this needs the right monitor or admin on **")
	case Backup:
		return apierr.New(403, apierr.Denied, "this needs the right backup or admin on **")
	case Admin, AdminUnlessOpen:
		return errNotAdmin
	case PullAll:
		return errNotPullAll
	}
	text, missing := "%s has no right to %s on %s", p.right()
	if perms.LacksPull(c.Unlimited(), missing, string(p.Repo)) {
		text, missing = "%s may %s on %s only with the right to pull", auth.Pull
	}
	return apierr.New(403, apierr.Denied, text+"; `pier access grant %s %s %s` grants it",
		c.Name, p.right(), p.Repo, c.Name, missing, p.Repo)
}

// Challenge adds a WWW-Authenticate challenge to a 401. It tells the client how to log in or get a token for p. The
// token service itself passes the zero Permission. Until the registry has a user, the message is NoUser. Other errors
// stay as they are.
func (c *Control) Challenge(r *http.Request, err error, p Permission) error {
	err = c.challenge(r, err, p)
	refused, ok := errors.AsType[*apierr.Error](err)
	if !ok || refused.Status != http.StatusUnauthorized && !errors.Is(err, errPlaintext) {
		return err
	}
	s, _ := c.Snapshot()
	if s == nil || !s.NoUser {
		return err
	}
	out := apierr.New(401, apierr.Unauthorized, NoUser)
	out.Challenge = refused.Challenge
	// Clients show no message of a 401 without a challenge, but they show the refusal of the token service. Over HTTP
	// there is a challenge only while the registry has no secret that a client could expose.
	if s.empty && out.Challenge == "" && p != (Permission{}) {
		out.Challenge = c.bearerChallenge(r, p)
	}
	return out
}

func (c *Control) challenge(r *http.Request, err error, p Permission) error {
	refused, ok := errors.AsType[*apierr.Error](err)
	if !ok || refused.Status != http.StatusUnauthorized || refused.Challenge != "" {
		return err
	}
	if c.isExposed(r) {
		return errPlaintext // else the client would answer with a password
	}
	out := *refused
	if p.Need == PullAll || p == (Permission{}) { // these endpoints accept a password
		out.Challenge = "Basic realm=" + quote(auth.Service)
		return &out
	}
	login := errors.Is(err, ErrLogin)
	if login && c.ClientCerts != nil && r.Header.Get("Authorization") == "" {
		out = *errNoCertificate // Go's clients silently send no certificate if its CA isn't accepted here
	}
	out.Challenge = c.bearerChallenge(r, p)
	if scope := p.scope(); scope != "" {
		out.Challenge += ",scope=" + quote(scope)
	}
	if hasScheme(r, "Bearer") && login {
		out.Challenge += `,error="insufficient_scope"`
	} else if hasScheme(r, "Bearer") {
		out.Challenge += `,error="invalid_token"`
	}
	return &out
}

func (c *Control) bearerChallenge(r *http.Request, p Permission) string {
	realm := c.origin(r) + TokenPath
	if p.Namespace != "" {
		realm += "?ns=" + url.QueryEscape(p.Namespace)
	}
	return "Bearer realm=" + quote(realm) + ",service=" + quote(auth.Service)
}

// quote returns a quoted string for a header. It drops characters that such a string can't have.
func quote(s string) string {
	return `"` + strings.Map(func(c rune) rune {
		if c < ' ' || c > '~' || c == '"' || c == '\\' {
			return -1
		}
		return c
	}, s) + `"`
}

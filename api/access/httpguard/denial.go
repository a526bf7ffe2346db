package httpguard

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"pier/api/access/auth"
	"pier/api/apierr"
	"pier/internal/model"
)

// ErrLogin is the 401 error for a request that needs credentials, or a token with more scopes.
var ErrLogin error = apierr.New(401, apierr.Unauthorized,
	"log in first (docker login, pier auth login), or use a token that allows this")

// loginHint is the short form of ErrLogin for a challenge (RFC 6750, section 3). Docker, Podman and Skopeo print it
// instead of the response's body. It has no comma, because simple parsers split the header there.
const loginHint = "log in first (docker login) or use a token that allows this"

var errNoCertificate = apierr.New(401, apierr.Unauthorized,
	"log in first (docker login, pier auth login), use a token that allows this, "+
		"or send a client certificate of a CA that "+
		"this registry accepts")

// NoUser returns the message that clients see when the registry requires authentication, but has no user yet.
func (c *Control) NoUser() string {
	// Until the migration, a node can't add even the administrator that its settings name.
	if !c.state.IsMigrated() {
		return model.NotMigrated("").Error()
	}

	return fmt.Sprintf("this registry is closed until it has a user: run `%s` on its machine, and then log in",
		c.FirstUserCommand)
}

// errSocketOnly is the error for an admin call that arrives over the network while access control is off.
var errSocketOnly error = apierr.New(403, apierr.Denied,
	"access control is off, so there are no administrators: run this command on the node itself, with its --data-dir")

var errNotAdmin error = apierr.New(403, apierr.Denied, "this operation needs the admin permission on **")

var errNotPullAll error = apierr.New(403, apierr.Denied,
	"this operation needs the monitor, pull or admin permission on **; set metrics-public to make /metrics public")

var errNotAccount error = apierr.New(403, apierr.Denied,
	"this operation needs a user's password or identity provider login, not a robot, a token or a certificate")

// denial returns the error for a caller that lacks the permission. The status is 401 if logging in or using a token
// with more scopes could help, and 403 otherwise. The error never reveals whether the repository exists.
func (p Permission) denial(perms *auth.Permissions, caller auth.Caller) error {
	if caller.Kind == auth.KindAnonymous || p.allows(perms, caller.Unlimited()) {
		return ErrLogin
	}

	if caller.PersonalToken != "" && p.Need != Account {
		owner := caller.Unlimited()
		owner.PersonalToken = ""
		if p.allows(perms, owner) {
			return apierr.New(403, apierr.Denied,
				"a personal token can only pull and, unless it is read-only, push and delete; log in as %s instead",
				caller.Name)
		}
	}

	switch p.Need {
	case Account:
		return errNotAccount
	case Status, Monitor:
		return apierr.New(403, apierr.Denied, "this operation needs the monitor or admin permission on **")
	case Report:
		return apierr.New(403, apierr.Denied,
			"this operation needs the report permission; `pier access grant %s report PATTERN` grants it", caller.Name)
	case Backup:
		return apierr.New(403, apierr.Denied, "this operation needs the backup or admin permission on **")
	case Admin, AdminUnlessOpen:
		return errNotAdmin
	case Manage, ManageUnlessOpen:
		if p.owned == "" {
			return errNotManager
		}
		return apierr.New(403, apierr.Denied, "this operation needs the owner permission on %s", p.owned.Pattern())
	case PullAll:
		return errNotPullAll
	}

	text := "%s has no %s permission on %s"
	missing := p.right()
	if perms.LacksPull(caller.Unlimited(), missing, string(p.Repo)) {
		text = "%s has the %s permission on %s, but also needs the pull permission"
		missing = auth.Pull
	}

	return apierr.New(403, apierr.Denied, text+"; `pier access grant %s %s %s` grants it",
		caller.Name, p.right(), p.Repo, caller.Name, missing, p.Repo)
}

// Challenge adds a WWW-Authenticate challenge to a 401 error. The challenge tells the client how to log in, or how to
// get a token that covers p. The token service itself passes the zero Permission. If the registry has no user yet, the
// error's message is replaced with NoUser. Other errors are returned unchanged.
func (c *Control) Challenge(r *http.Request, err error, p Permission) error {
	err = c.challenge(r, err, p)

	denied, ok := errors.AsType[*apierr.Error](err)
	needsLogin := ok && (denied.Status == http.StatusUnauthorized || errors.Is(err, errPlaintext))
	if !needsLogin {
		return err
	}

	snap, _ := c.Snapshot()
	if snap == nil || !snap.NoUser {
		return err
	}

	response := apierr.New(401, apierr.Unauthorized, "%s", c.NoUser())
	response.Challenge = denied.Challenge

	// Clients hide the message of a 401 that has no challenge, but they do print errors from the token service. So
	// point clients to the token service even over plain HTTP, as long as the registry has no accounts whose
	// credentials could be exposed.
	isTokenService := p == Permission{}
	if snap.Empty && response.Challenge == "" && !isTokenService {
		response.Challenge = c.bearerChallenge(r, p)
	}

	return response
}

// challenge returns a copy of a 401 error with a Basic or Bearer challenge added. It returns other errors unchanged.
func (c *Control) challenge(r *http.Request, err error, p Permission) error {
	denied, ok := errors.AsType[*apierr.Error](err)
	if !ok || denied.Status != http.StatusUnauthorized || denied.Challenge != "" {
		return err
	}

	if c.isExposed(r) {
		// A challenge would prompt the client to send its password unencrypted.
		return errPlaintext
	}

	response := *denied
	expectsPassword := p.Need == PullAll || p == Permission{}
	if expectsPassword {
		response.Challenge = "Basic realm=" + quote(auth.Service)
		return &response
	}

	needsLogin := errors.Is(err, ErrLogin)
	if needsLogin && c.ClientCerts != nil && r.Header.Get("Authorization") == "" {
		// Mention certificates, because Go clients silently withhold a certificate whose CA the server doesn't accept.
		response = *errNoCertificate
	}

	response.Challenge = c.bearerChallenge(r, p)
	if scope := p.scope(); scope != "" {
		response.Challenge += ",scope=" + quote(scope)
	}

	if hasScheme(r, "Bearer") {
		if needsLogin {
			response.Challenge += `,error="insufficient_scope",error_description=` + quote(loginHint)
		} else {
			response.Challenge += `,error="invalid_token"`
		}
	}

	return &response
}

func (c *Control) bearerChallenge(r *http.Request, p Permission) string {
	realm := c.origin(r) + TokenPath
	if p.Namespace != "" {
		realm += "?ns=" + url.QueryEscape(p.Namespace)
	}

	return "Bearer realm=" + quote(realm) + ",service=" + quote(auth.Service)
}

// quote formats s as a quoted string for an HTTP header. It drops quotes, backslashes, and all but printable ASCII.
func quote(s string) string {
	safe := strings.Map(func(c rune) rune {
		if c < ' ' || c > '~' || c == '"' || c == '\\' {
			return -1
		}
		return c
	}, s)

	return `"` + safe + `"`
}

package access

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/identity"
	"pier/api/request"
	"pier/internal/model"
)

// authenticator identifies the callers of requests.
type authenticator struct {
	Config
	logger    *slog.Logger
	logins    *auth.Authenticator
	providers *identity.Providers
	issuers   *identity.Issuers
	bindings  bindings
}

// authenticate identifies the caller by a token, a password or a client certificate. Without any of them, the caller is
// anonymous. An Authorization header overrides the certificate, even if the header is invalid: a header is for one
// request, but a certificate is for the whole connection.
func (a *authenticator) authenticate(x *request.Info, r *http.Request, s *Snapshot) (auth.Caller, error) {
	given := r.Header.Values("Authorization")
	x.Login = len(given) > 0 || a.hasClientCert(r)
	switch {
	case !x.Login:
		return auth.AnonymousCaller(), nil
	case len(given) == 0:
		return a.byCertificate(x, r, s)
	case a.isExposed(r):
		return auth.Caller{}, errPlaintext
	case len(given) > 1:
		return auth.Caller{}, apierr.New(400, apierr.Unauthorized,
			"the request has %d Authorization headers; send one", len(given))
	case hasScheme(r, "Bearer"):
		_, token, _ := strings.Cut(given[0], " ")
		if token = strings.TrimSpace(token); auth.IsSecret(token) {
			return a.byPassword(r.Context(), x, s, "", token)
		}
		return a.byToken(token, s.Permissions)
	case hasScheme(r, "Basic"):
		name, password, ok := parseBasic(given[0])
		if !ok {
			return auth.Caller{}, unauthorized("the Authorization header is not NAME:PASSWORD in base64")
		}
		if err := rejectCrossSite(r); err != nil {
			return auth.Caller{}, err
		}
		return a.byPassword(r.Context(), x, s, name, password)
	}
	return auth.Caller{}, unauthorized("unknown Authorization scheme; use Bearer or Basic")
}

func unauthorized(format string, args ...any) error {
	return apierr.New(401, apierr.Unauthorized, format, args...)
}

// hasScheme reports whether the request's credentials have the scheme, in any case.
func hasScheme(r *http.Request, scheme string) bool {
	given, _, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	return strings.EqualFold(given, scheme)
}

var errBadToken error = apierr.New(401, apierr.Unauthorized,
	"the token is invalid, or its user has changed; log in again")

func (a *authenticator) byToken(token string, perms *auth.Permissions) (auth.Caller, error) {
	c, err := a.Keys().Verify(auth.UseAccess, token, a.Now())
	if errors.Is(err, auth.ErrTokenExpired) {
		return auth.Caller{}, unauthorized("the token has expired; get another one")
	}
	if err != nil {
		return auth.Caller{}, errBadToken
	}
	today, ok := perms.Renew(c, a.Now())
	if !ok {
		return auth.Caller{}, errBadToken
	}
	return today, nil
}

// byPassword checks a password. The password may also be a refresh token, a personal token or a CI job's ID token.
func (a *authenticator) byPassword(
	ctx context.Context, x *request.Info, s *Snapshot, name, password string,
) (auth.Caller, error) {
	name = a.accountOf(s, name, password)
	if p, ok := s.Permissions.Find(name); ok { // an unknown name may be a mistyped password: don't log it
		x.Claimed = p.Name
	}
	owner, err := a.Keys().Verify(auth.UseRefresh, password, a.Now())
	switch {
	case errors.Is(err, auth.ErrTokenExpired):
		return auth.Caller{}, unauthorized("the token has expired; log in again to get another one")
	case err == nil && owner.Name != name:
		return auth.Caller{}, unauthorized("the token belongs to another user")
	case err == nil:
		return a.byRefreshToken(ctx, x, s, password)
	case !errors.Is(err, auth.ErrTokenInvalid):
		return auth.Caller{}, err
	}
	if c, known, err := a.byJob(ctx, s, name, password); known {
		return c, err
	}
	if c, known, err := a.logins.LoginWithToken(ctx, s.Permissions, name, password, x.Address); known {
		return c, a.loginError(err)
	}
	if foreign, err := a.isForeign(ctx, x, s, name); foreign {
		return auth.Caller{}, cmp.Or(err, a.loginError(auth.ErrWrongLogin))
	}
	return a.byOwnPassword(ctx, x, s, name, password)
}

// byOwnPassword checks a user's password or a robot's secret. It accepts no token.
func (a *authenticator) byOwnPassword(
	ctx context.Context, x *request.Info, s *Snapshot, name, password string,
) (auth.Caller, error) {
	c, err := a.logins.Login(ctx, s.Permissions, name, password, x.Address)
	if err == nil {
		c, err = a.bindings.bindUser(ctx, s, c)
	}
	return c, a.loginError(err)
}

func (a *authenticator) byRefreshToken(
	ctx context.Context, x *request.Info, s *Snapshot, token string,
) (auth.Caller, error) {
	c, err := a.Keys().Verify(auth.UseRefresh, token, a.Now())
	if err != nil {
		return auth.Caller{}, errBadToken
	}
	today, err := a.logins.Revalidate(ctx, s.Permissions, c, x.Address)
	if errors.Is(err, auth.ErrWrongLogin) {
		return auth.Caller{}, errBadToken
	}
	return today, a.loginError(err)
}

// loginError returns the answer to a failed login. The answer doesn't reveal whether the name or the password was
// wrong. If a provider doesn't respond, only the log names it.
func (a *authenticator) loginError(err error) error {
	var many *auth.TooManyLoginsError
	var expired *auth.ExpiredError
	switch {
	case errors.As(err, &expired):
		return unauthorized("%s", expired.Error())
	case errors.As(err, &many):
		answer := apierr.New(429, apierr.TooManyRequests, "%s", many.Error())
		answer.RetryAfter = many.RetryAfter
		return answer
	case errors.Is(err, auth.ErrWrongLogin):
		return unauthorized("%s", auth.ErrWrongLogin.Error())
	case errors.Is(err, auth.ErrNoAnswer):
		a.logger.Warn("can't check a login", "err", err)
		const reason = "the login can't be checked now; tokens and other users still work"
		return &model.UnavailableError{Reason: reason, Err: err}
	}
	return err
}

// hasClientCert reports whether the client sent a certificate and this node accepts client certificates.
func (a *authenticator) hasClientCert(r *http.Request) bool {
	return a.ClientCerts != nil && r.TLS != nil && len(r.TLS.PeerCertificates) > 0
}

// byCertificate returns the user or robot that the client certificate names. An invalid certificate is an error, as a
// wrong password is.
func (a *authenticator) byCertificate(x *request.Info, r *http.Request, s *Snapshot) (auth.Caller, error) {
	name, until, err := a.ClientCerts.Verify(r.Context(), r.TLS.PeerCertificates, HostOf(r.RemoteAddr), a.Now())
	if err != nil && !errors.Is(err, auth.ErrCertificate) {
		return auth.Caller{}, a.loginError(err)
	}
	if err != nil {
		return auth.Caller{}, unauthorized("%s", apierr.OneLine(err.Error()))
	}
	leaf := r.TLS.PeerCertificates[0]
	if removed := s.removed[name]; leaf.NotBefore.Before(removed.Truncate(time.Second)) {
		return auth.Caller{}, unauthorized("the client certificate is for an earlier %s, which was removed at %s; "+
			"get a certificate that begins after that", name, removed.UTC().Format(time.RFC3339))
	}
	if err := s.Permissions.CheckExpiry(name, a.Now()); err != nil {
		return auth.Caller{}, a.loginError(err)
	}
	c, ok := s.Permissions.Active(name, a.Now())
	if !ok {
		return auth.Caller{}, unauthorized("the client certificate names %s, which is not an active user or robot", name)
	}
	if err := rejectCrossSite(r); err != nil {
		return auth.Caller{}, err
	}
	c.Until, c.Certificate = until, true
	// Short-lived certificates are renewed later than auth.ExpiryNotice, so they need a shorter limit.
	if until.Sub(a.Now()) < min(auth.ExpiryNotice, until.Sub(leaf.NotBefore)/4) {
		x.Warn(auth.Expiry{What: "the client certificate", At: until, Remedy: "get a new one from its CA"}.Notice(a.Now()))
	}
	return c, nil
}

// needsToken reports whether the client must get a token first: it sent no credentials (an anonymous token is enough
// then), or its token lacks the scope for the catalog.
func needsToken(r *http.Request, c auth.Caller, n Need) bool {
	return c.Kind == auth.KindAnonymous && r.Header.Get("Authorization") == "" ||
		n == Catalog && c.Scope != nil && !c.Scope.Catalog
}

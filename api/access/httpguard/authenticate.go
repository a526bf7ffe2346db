package httpguard

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/api/apierr"
	"pier/api/request"
	"pier/internal/cache"
	"pier/internal/model"
)

// authenticator determines who sent a request. It has one method for each kind of credentials, such as byPassword.
type authenticator struct {
	Config
	logger    *slog.Logger
	logins    *auth.Authenticator
	providers *sso.Providers
	issuers   *sso.Issuers
	bindings  bindings
	// rechecked maps the browser sessions of LDAP users to when their directory was last asked.
	rechecked cache.LRU[uint64, time.Time]
}

// authenticate identifies the caller by a token, a password or a client certificate. A request without credentials is
// anonymous. An Authorization header takes precedence over a certificate even if the header is invalid, because the
// header is specific to this request, while the certificate applies to the whole connection.
func (a *authenticator) authenticate(info *request.Info, r *http.Request, snap *Snapshot) (auth.Caller, error) {
	headers := r.Header.Values("Authorization")
	info.Login = len(headers) > 0 || a.hasClientCert(r)

	switch {
	case !info.Login:
		return auth.AnonymousCaller(), nil
	case len(headers) == 0:
		return a.byCertificate(info, r, snap)
	case a.isExposed(r):
		return auth.Caller{}, errPlaintext
	case len(headers) > 1:
		return auth.Caller{}, apierr.New(400, apierr.Unauthorized,
			"the request has %d Authorization headers; send one", len(headers))
	}

	if hasScheme(r, "Bearer") {
		_, token, _ := strings.Cut(headers[0], " ")
		token = strings.TrimSpace(token)
		if auth.IsSecret(token) {
			return a.byPassword(r.Context(), info, snap, "", token)
		}

		return a.byToken(token, snap.Permissions)
	}

	if hasScheme(r, "Basic") {
		name, password, ok := parseBasic(headers[0])
		if !ok {
			return auth.Caller{}, unauthorized("the Authorization header is not NAME:PASSWORD in base64")
		}
		if err := rejectCrossSite(r); err != nil {
			return auth.Caller{}, err
		}

		return a.byPassword(r.Context(), info, snap, name, password)
	}

	return auth.Caller{}, unauthorized("unknown Authorization scheme; use Bearer or Basic")
}

func unauthorized(format string, args ...any) error {
	return apierr.New(401, apierr.Unauthorized, format, args...)
}

// hasScheme reports whether the request's Authorization header uses the given scheme, ignoring case.
func hasScheme(r *http.Request, scheme string) bool {
	given, _, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	return strings.EqualFold(given, scheme)
}

var errBadToken error = apierr.New(401, apierr.Unauthorized,
	"the token is invalid, or its user has changed; log in again")

// byToken verifies an access token, and checks that it hasn't been revoked by a change to its account.
func (a *authenticator) byToken(token string, perms *auth.Permissions) (auth.Caller, error) {
	issuedTo, err := a.Keys().Verify(auth.UseAccess, token, a.Now())
	if errors.Is(err, auth.ErrTokenExpired) {
		return auth.Caller{}, unauthorized("the token has expired; get another one")
	}
	if err != nil {
		return auth.Caller{}, errBadToken
	}

	caller, ok := perms.Renew(issuedTo, a.Now())
	if !ok {
		return auth.Caller{}, errBadToken
	}

	return caller, nil
}

// byPassword authenticates whatever a client has sent in the password field. It tries, in this order, a refresh token,
// a CI job's ID token, a personal token, and finally an actual password or robot secret.
func (a *authenticator) byPassword(
	ctx context.Context, info *request.Info, snap *Snapshot, name, password string,
) (auth.Caller, error) {
	name = a.accountOf(snap, name, password)
	recordClaimedName(info, snap, name)

	owner, err := a.Keys().Verify(auth.UseRefresh, password, a.Now())
	switch {
	case errors.Is(err, auth.ErrTokenExpired):
		return auth.Caller{}, unauthorized("the token has expired; log in again to get another one")
	case errors.Is(err, auth.ErrTokenInvalid):
		// The password isn't a refresh token, so try the other kinds of credentials.
	case err != nil:
		return auth.Caller{}, err
	default:
		owner, mayHaveName := snap.Permissions.UnderName(owner, name)
		if !mayHaveName {
			return auth.Caller{}, unauthorized("the token belongs to another user")
		}
		return a.revalidate(ctx, info, snap, owner)
	}

	caller, isJobToken, err := a.byJob(ctx, snap, name, password)
	if isJobToken {
		return caller, err
	}

	// A trusted issuer's token isn't a password guess. Otherwise, pods without a robot would lock out their machine.
	issuer, isIDToken := sso.IssuerOf(password)
	if isIDToken && slices.ContainsFunc(snap.Rules, func(rule sso.Rule) bool { return rule.Issuer == issuer }) {
		return auth.Caller{}, a.loginError(auth.ErrWrongLogin)
	}

	caller, isPersonalToken, err := a.logins.LoginWithToken(ctx, snap.Permissions, name, password, info.Address)
	if isPersonalToken {
		return caller, a.loginError(err)
	}

	if info.Mirror {
		if err := a.requireAccount(ctx, info, snap, name); err != nil {
			return auth.Caller{}, err
		}
	}

	return a.byOwnPassword(ctx, info, snap, name, password)
}

// recordClaimedName adds the account that a client is trying to log in as to the request's log entry. An unknown name
// is left out, because it may be a password that was typed into the wrong field.
func recordClaimedName(info *request.Info, snap *Snapshot, name string) {
	if principal, ok := snap.Permissions.Find(snap.Permissions.ResolveLogin(name)); ok {
		info.Claimed = principal.Name
		info.ClaimedDisabled = principal.Disabled
	}
}

// byOwnPassword checks a user's password or a robot's secret. Unlike byPassword, it doesn't accept tokens.
func (a *authenticator) byOwnPassword(
	ctx context.Context, info *request.Info, snap *Snapshot, name, password string,
) (auth.Caller, error) {
	caller, err := a.logins.Login(ctx, snap.Permissions, name, password, info.Address)
	if err != nil {
		return auth.Caller{}, a.loginError(err)
	}

	bound, err := a.bindings.bindUser(ctx, snap, caller)
	if isFirstLogin := caller.Provider != "" && caller.Generation == 0; isFirstLogin && err == nil {
		// When the directory responded, there was no account yet to record the groups for.
		a.bindings.recordGroups(ctx, snap, caller)
	}
	return bound, a.loginError(err)
}

// byRefreshToken verifies a refresh token, and checks that its user may still log in.
func (a *authenticator) byRefreshToken(
	ctx context.Context, info *request.Info, snap *Snapshot, token string,
) (auth.Caller, error) {
	issuedTo, err := a.Keys().Verify(auth.UseRefresh, token, a.Now())
	if err != nil {
		return auth.Caller{}, errBadToken
	}

	return a.revalidate(ctx, info, snap, issuedTo)
}

// revalidate checks that the owner of a valid refresh token may still log in.
func (a *authenticator) revalidate(
	ctx context.Context, info *request.Info, snap *Snapshot, issuedTo auth.Caller,
) (auth.Caller, error) {
	caller, err := a.logins.Revalidate(ctx, snap.Permissions, issuedTo, info.Address)
	_, isSuspended := errors.AsType[*auth.SuspendedError](err)
	if errors.Is(err, auth.ErrWrongLogin) && !isSuspended {
		return auth.Caller{}, errBadToken
	}

	return caller, a.loginError(err)
}

// loginError converts the error of a failed login to the error that the client sees, and returns nil if err is nil. The
// client learns neither whether the name or the password was wrong, nor which identity provider failed to respond.
func (a *authenticator) loginError(err error) error {
	if expired, ok := errors.AsType[*auth.ExpiredError](err); ok {
		return unauthorized("%s", expired.Error())
	}

	if suspended, ok := errors.AsType[*auth.SuspendedError](err); ok {
		return unauthorized("%v", suspended)
	}

	if excluded, ok := errors.AsType[*sso.ExcludedError](err); ok {
		return unauthorized("%v", excluded)
	}

	if tooMany, ok := errors.AsType[*auth.TooManyLoginsError](err); ok {
		response := apierr.New(429, apierr.TooManyRequests, "%s", tooMany.Error())
		response.RetryAfter = tooMany.RetryAfter
		return response
	}

	if errors.Is(err, auth.ErrWrongLogin) {
		return unauthorized("%s", auth.ErrWrongLogin.Error())
	}

	if errors.Is(err, auth.ErrNoAnswer) {
		a.logger.Warn("can't check a login", "err", err)
		const reason = "the identity provider is not responding, so the login can't be checked now; try again later"
		return &model.UnavailableError{Reason: reason, Err: err}
	}

	return err
}

// hasClientCert reports whether the client sent a certificate and this node accepts client certificates.
func (a *authenticator) hasClientCert(r *http.Request) bool {
	return a.ClientCerts != nil && r.TLS != nil && len(r.TLS.PeerCertificates) > 0
}

// byCertificate returns the user or robot that the client certificate names. An invalid certificate fails the request
// just as a wrong password does; it doesn't make the caller anonymous.
func (a *authenticator) byCertificate(info *request.Info, r *http.Request, snap *Snapshot) (auth.Caller, error) {
	name, expires, err := a.ClientCerts.Verify(r.Context(), r.TLS.PeerCertificates, HostOf(r.RemoteAddr), a.Now())
	if errors.Is(err, auth.ErrCertificate) {
		return auth.Caller{}, unauthorized("%s", apierr.OneLine(err.Error()))
	}
	if err != nil {
		return auth.Caller{}, a.loginError(err)
	}

	// Owners choose the names of their robots, and must not capture a certificate that was issued to someone else.
	if snap.Stored.RobotNamespaces[name] != "" {
		return auth.Caller{}, unauthorized(
			"the client certificate names %s, but the robot of a namespace needs a secret or an ID token", name)
	}

	// The certificate of a removed account must not give access to a new account with the same name.
	leaf := r.TLS.PeerCertificates[0]
	removedAt := snap.Removed[name]
	if leaf.NotBefore.Before(removedAt.Truncate(time.Second)) {
		return auth.Caller{}, unauthorized("the client certificate is for an earlier account named %s, "+
			"which was removed at %s; get a newly issued certificate", name, removedAt.UTC().Format(time.RFC3339))
	}

	if err := snap.Permissions.CheckExpiry(name, a.Now()); err != nil {
		return auth.Caller{}, a.loginError(err)
	}

	caller, ok := snap.Permissions.Active(name, a.Now())
	if !ok {
		return auth.Caller{}, unauthorized(
			"the client certificate names %s, which is not an active user or robot", name)
	}

	if err := rejectCrossSite(r); err != nil {
		return auth.Caller{}, err
	}

	// A short-lived certificate is routinely within auth.ExpiryNotice of its expiry, so warn only in the last quarter
	// of its lifetime.
	noticePeriod := min(auth.ExpiryNotice, expires.Sub(leaf.NotBefore)/4)
	if expires.Sub(a.Now()) < noticePeriod {
		expiry := auth.Expiry{What: "the client certificate", At: expires, Remedy: "get a new one from its CA"}
		info.Warn(expiry.Notice(a.Now()))
	}

	caller.Until = expires
	caller.Certificate = true
	return caller, nil
}

// needsToken reports whether the client must be sent to the token service first. That is the case if it sent no
// credentials at all, not even an anonymous token, or if it requests the catalog with a token that lacks that scope.
func needsToken(r *http.Request, caller auth.Caller, need Need) bool {
	noCredentials := caller.Kind == auth.KindAnonymous && r.Header.Get("Authorization") == ""
	lacksCatalogScope := need == Catalog && caller.Scope != nil && !caller.Scope.Catalog
	return noCredentials || lacksCatalogScope
}

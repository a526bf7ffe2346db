package httpguard

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/api/apierr"
	"pier/api/client"
	"pier/api/request"
	"pier/internal/model"
)

// byUserToken authenticates a user by an ID token that another application has obtained. If providerName is empty, any
// OpenID provider may accept the token. known is false if no provider accepts such tokens from the token's issuer.
func (a *authenticator) byUserToken(
	ctx context.Context, snap *Snapshot, providerName, token string,
) (caller auth.Caller, known bool, err error) {
	issuer, _ := sso.IssuerOf(token)

	var lastErr error
	for _, provider := range snap.Providers {
		acceptsIssuer := provider.OIDC != nil && provider.OIDC.IDTokens && provider.OIDC.Issuer == issuer
		selected := providerName == "" || provider.Name == providerName
		if !acceptsIssuer || !selected {
			continue
		}
		known = true

		claims, err := a.verifyIDToken(ctx, provider.Issuer(), token)
		if err != nil {
			lastErr = err
			continue
		}

		user, err := a.userFromClaims(ctx, snap, provider, claims)
		if err != nil {
			lastErr = err
			continue
		}

		// The ID token may be older than the provider's refusal, so it doesn't end a suspension.
		return user, true, snap.Permissions.CheckSuspension(user)
	}

	return auth.Caller{}, known, lastErr
}

// userFromClaims returns the user whom a verified ID token identifies. It fails if the user's name belongs to another
// account.
func (a *authenticator) userFromClaims(
	ctx context.Context, snap *Snapshot, provider sso.Provider, claims sso.Claims,
) (auth.Caller, error) {
	external, err := provider.Person(claims)
	if err != nil {
		if provider.ListsGroups(claims) {
			a.bindings.logOutIfExcluded(ctx, err)
		}
		return auth.Caller{}, err
	}
	external.Until = a.Now().Add(auth.OpenIDSessionTTL)

	user, ok := snap.Permissions.FromProvider(external, a.Now())
	if !ok {
		return auth.Caller{}, nameTaken(snap, external)
	}

	user, err = a.bindings.bindUser(ctx, snap, user)
	if errors.Is(err, auth.ErrWrongLogin) {
		return auth.Caller{}, nameTaken(snap, external)
	}
	if err != nil {
		return auth.Caller{}, err
	}

	a.bindings.recordGroups(ctx, snap, external)

	// Personal tokens are stored under the user's name in Pier, which may differ from the name that the identity
	// provider reports.
	external.Name = user.Name
	a.bindings.updateTokens(ctx, snap, external)

	return user, nil
}

// nameTaken returns the error for a user who has authenticated with a provider, but whose name belongs to a different
// or disabled account in Pier.
func nameTaken(snap *Snapshot, user auth.Caller) error {
	existing, _ := snap.Permissions.Find(user.Name)

	boundToOtherID := existing.Provider == user.Provider && existing.ExternalID != user.ExternalID
	if boundToOtherID && !existing.Disabled {
		return unauthorized("the name %s belongs to another account at %s; if you are the same person, "+
			"an administrator can run `pier user unbind %s`", user.Name, user.Provider, user.Name)
	}

	return unauthorized("the name %s belongs to another user here, or the user is disabled; "+
		"an administrator can link it with `pier user add %s --provider %s`", user.Name, user.Name, user.Provider)
}

// byCode completes an OpenID authorization code flow or device flow. The node redeems the code itself, so that clients
// never need the provider's client secret.
func (a *authenticator) byCode(
	ctx context.Context, info *request.Info, snap *Snapshot, form url.Values,
) (auth.Caller, error) {
	provider, err := openIDProvider(snap, form.Get("provider"))
	if err != nil {
		return auth.Caller{}, err
	}

	code, err := parseCode(form)
	if err != nil {
		return auth.Caller{}, err
	}

	caller, err := a.logins.LoginExternal(ctx, info.Address, func() (auth.Caller, error) {
		user, err := a.redeem(ctx, snap, provider, code, form.Get("nonce"))
		a.recordIssuer(ctx, provider.Issuer(), err)

		if isRejection(err) {
			// A rejected code counts toward the login backoff, just as a wrong password does.
			err = fmt.Errorf("%w: %w", auth.ErrWrongLogin, err)
		}
		return user, err
	})

	return caller, a.idTokenError(err)
}

// parseCode reads the form of an authorization code grant or a device code grant.
func parseCode(form url.Values) (sso.Code, error) {
	code := sso.Code{Code: form.Get("code"), Redirect: form.Get("redirect_uri"), Verifier: form.Get("code_verifier")}
	required := []string{"code", "redirect_uri", "code_verifier", "nonce"}
	if form.Get("grant_type") == client.DeviceGrant {
		code = sso.Code{Device: form.Get("device_code")}
		required = []string{"device_code"}
	}

	for _, name := range required {
		if form.Get(name) == "" {
			return code, apierr.New(400, apierr.Unsupported, "this grant type needs %s", name)
		}
	}
	return code, nil
}

// explainRefusal converts a provider's refusal to redeem a code to the error for the client.
func explainRefusal(refused *sso.RefusedError) error {
	switch refused.Code {
	case client.DevicePending, client.DeviceSlowDown:
		return apierr.New(400, apierr.Unauthorized, "%s", refused.Code)
	case codeInvalidClient:
		const remedy = "; an administrator can set the client ID and secret with `pier access provider add oidc --replace`"
		return &model.UnavailableError{Reason: refused.Error() + remedy, Err: errClientRefused}
	}
	return fmt.Errorf("%w: %w", auth.ErrWrongLogin, refused)
}

// redeem exchanges a code for an ID token, verifies the token and its nonce, and returns the user.
func (a *authenticator) redeem(
	ctx context.Context, snap *Snapshot, provider sso.Provider, code sso.Code, nonce string,
) (auth.Caller, error) {
	if code.Device != "" {
		if err := a.logins.AdmitDevicePoll(code.Device); err != nil {
			return auth.Caller{}, err
		}
	}

	tokens, err := a.issuers.Redeem(ctx, provider, code)
	if refused, ok := errors.AsType[*sso.RefusedError](err); ok {
		return auth.Caller{}, explainRefusal(refused)
	}
	if err != nil {
		return auth.Caller{}, err
	}

	claims, err := a.issuers.Verify(ctx, provider.Issuer(), tokens.ID)
	if err != nil {
		return auth.Caller{}, err
	}

	// The device flow has no nonce.
	if code.Device == "" && subtle.ConstantTimeCompare([]byte(claims.Text("nonce")), []byte(nonce)) != 1 {
		return auth.Caller{}, &sso.RejectedError{Reason: "the token's nonce belongs to another login"}
	}

	claims, isComplete, err := a.completeClaims(ctx, provider, claims, tokens.Access)
	if err != nil {
		return auth.Caller{}, err
	}

	user, err := a.userFromClaims(ctx, snap, provider, claims)
	if isComplete && !provider.ListsGroups(claims) {
		// Some providers omit the claim once the user has left the last group.
		a.bindings.logOutIfExcluded(ctx, err)
	}
	if err != nil {
		return auth.Caller{}, err
	}

	return a.bindings.control.Renewals.begin(ctx, user, tokens.Refresh, claims.Expires)
}

// completeClaims adds what the provider's UserInfo endpoint knows. A provider that never lets Pier read that endpoint
// has nothing to add, and isComplete is then false. Any other failure is an error, because the user and the user's
// personal tokens would otherwise lose their groups.
func (a *authenticator) completeClaims(
	ctx context.Context, provider sso.Provider, claims sso.Claims, accessToken string,
) (completed sso.Claims, isComplete bool, err error) {
	claims, err = a.issuers.AddUserInfo(ctx, provider, claims, accessToken)
	if errors.Is(err, sso.ErrUserInfoRefused) {
		a.logger.Warn("using only the claims of the ID token", "provider", provider.Name, "err", err)
		return claims, false, nil
	}
	return claims, err == nil, err
}

// openIDProvider returns the OpenID provider with the given name. The name may be empty if there is only one provider.
func openIDProvider(snap *Snapshot, name string) (sso.Provider, error) {
	var found []sso.Provider
	var names []string
	for _, p := range snap.Providers {
		if p.OIDC != nil && (name == "" || p.Name == name) {
			found = append(found, p)
			names = append(names, p.Name)
		}
	}

	switch {
	case len(found) == 0 && name == "":
		return sso.Provider{}, apierr.New(404, apierr.NameUnknown,
			"this registry has no OpenID provider; `pier access provider add oidc` adds one")
	case len(found) == 0:
		return sso.Provider{}, apierr.New(404, apierr.NameUnknown, "no OpenID provider %.80q", name)
	case len(found) > 1:
		return sso.Provider{}, apierr.New(409, apierr.Conflict,
			"there are several OpenID providers; choose one of: %s", strings.Join(names, " "))
	}

	return found[0], nil
}

// StartLogin returns the authorization URL, client ID and scopes with which a client starts an OpenID login in a
// browser. It returns an *apierr.Error unless the request selects exactly one OpenID provider, and model.ErrUnavailable
// if that provider can't be reached. If the provider refuses a device flow, or the client has started too many, the
// error is an *apierr.Error too. source is the client's address.
func (c *Control) StartLogin(ctx context.Context, source string, req client.LoginRequest) (client.LoginStart, error) {
	snap, err := c.Snapshot()
	if err != nil {
		return client.LoginStart{}, err
	}

	provider, err := openIDProvider(snap, req.Provider)
	if err != nil {
		return client.LoginStart{}, err
	}

	cfg, err := c.issuers.OAuth(ctx, provider)
	if _, unreachable := errors.AsType[*sso.UnreachableError](err); unreachable {
		c.logger.Warn("can't reach a provider", "provider", provider.Name, "err", err)
		c.recordIssuer(ctx, provider.Issuer(), err)

		reason := "the provider " + provider.Name + " can't be reached now; tokens and other users still work"
		return client.LoginStart{}, &model.UnavailableError{Reason: reason, Err: err}
	}
	if err != nil {
		return client.LoginStart{}, err
	}

	start := client.LoginStart{
		Provider:      provider.Name,
		Issuer:        provider.OIDC.Issuer,
		ClientID:      provider.OIDC.ClientID,
		Scopes:        cfg.Scopes,
		Authorization: cfg.Endpoint.AuthURL,
	}
	if !req.Device {
		return start, nil
	}

	slot, err := c.logins.AdmitDeviceStart(ctx, source)
	if err != nil {
		return client.LoginStart{}, c.loginError(err)
	}
	defer slot.Release()

	start.Device, err = c.issuers.StartDevice(ctx, provider)
	if refused, ok := errors.AsType[*sso.RefusedError](err); ok {
		return client.LoginStart{}, apierr.New(409, apierr.Conflict, "%v", refused)
	}
	if err != nil {
		c.recordIssuer(ctx, provider.Issuer(), err)
	}

	return start, c.idTokenError(err)
}

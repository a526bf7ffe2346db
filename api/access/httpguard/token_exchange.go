package httpguard

import (
	"context"
	"errors"
	"net/url"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/api/apierr"
	"pier/internal/model"
)

// These grant types and token types are defined by OAuth 2.0 (RFC 6749) and OAuth 2.0 Token Exchange (RFC 8693).
const (
	grantExchange = "urn:ietf:params:oauth:grant-type:token-exchange"
	grantCode     = "authorization_code"
	typeAccess    = "urn:ietf:params:oauth:token-type:access_token"
	typeIDToken   = "urn:ietf:params:oauth:token-type:id_token"
	typeJWT       = "urn:ietf:params:oauth:token-type:jwt"
)

// byExchange authenticates a token exchange request (RFC 8693). Its ID token may identify a CI job or a user.
func (a *authenticator) byExchange(ctx context.Context, snap *Snapshot, form url.Values) (auth.Caller, error) {
	if err := checkExchangeForm(form); err != nil {
		return auth.Caller{}, err
	}
	token := form.Get("subject_token")

	robot, isJob, jobErr := a.byJob(ctx, snap, form.Get("username"), token)
	if isJob && jobErr == nil {
		return robot, nil
	}

	user, isUser, userErr := a.byUserToken(ctx, snap, form.Get("provider"), token)
	if isUser && userErr == nil {
		return user, nil
	}

	switch {
	case isJob:
		return auth.Caller{}, jobErr
	case isUser:
		return auth.Caller{}, a.idTokenError(userErr)
	default:
		return auth.Caller{}, unauthorized("no provider or trust rule accepts ID tokens from this issuer; " +
			"users log in with `pier auth login --oidc`, and `pier robot trust ls` lists the trust rules")
	}
}

// checkExchangeForm accepts the only kind of exchange that Pier supports: an ID token for an access token.
func checkExchangeForm(form url.Values) error {
	subjectType := form.Get("subject_token_type")
	if subjectType != typeIDToken && subjectType != typeJWT {
		return apierr.New(400, apierr.Unsupported, "subject_token_type: want %s or %s", typeIDToken, typeJWT)
	}

	requestedType := form.Get("requested_token_type")
	if requestedType != "" && requestedType != typeAccess {
		return apierr.New(400, apierr.Unsupported, "requested_token_type: want %s", typeAccess)
	}

	if form.Get("actor_token") != "" {
		return apierr.New(400, apierr.Unsupported, "actor_token is not supported")
	}

	return nil
}

func isRejection(err error) bool {
	_, ok := errors.AsType[*sso.RejectedError](err)
	return ok
}

// idTokenError converts the error of a login with an ID token to the error that the client sees, and returns nil if err
// is nil. It never reveals what a trust rule requires, because any attacker can get a valid token from a public issuer.
func (a *authenticator) idTokenError(err error) error {
	if rejected, ok := errors.AsType[*sso.RejectedError](err); ok {
		if rejected.Private {
			return unauthorized("the ID token is valid, but not accepted here; `pier robot trust test` says why")
		}

		return unauthorized("%s", rejected.Error())
	}

	if refused, ok := errors.AsType[*sso.RefusedError](err); ok {
		return unauthorized("%v; log in again", refused)
	}

	if unreachable, ok := errors.AsType[*sso.UnreachableError](err); ok {
		a.logger.Warn("can't reach an issuer of ID tokens", "issuer", unreachable.Issuer, "err", unreachable.Err)
		const reason = "this node can't reach the issuer of the ID token; try again or use another node"
		return &model.UnavailableError{Reason: reason, Err: err}
	}

	return a.loginError(err)
}

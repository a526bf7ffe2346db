package access

import (
	"context"
	"errors"
	"net/url"

	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/identity"
	"pier/internal/model"
)

// The names of RFC 8693 and RFC 6749.
const (
	grantExchange = "urn:ietf:params:oauth:grant-type:token-exchange"
	grantCode     = "authorization_code"
	typeAccess    = "urn:ietf:params:oauth:token-type:access_token"
	typeIDToken   = "urn:ietf:params:oauth:token-type:id_token"
	typeJWT       = "urn:ietf:params:oauth:token-type:jwt"
)

// byExchange returns the caller of an ID token: the robot of a CI job, or a user.
func (a *authenticator) byExchange(ctx context.Context, s *Snapshot, form url.Values) (auth.Caller, error) {
	badRequest := func(format string, args ...any) (auth.Caller, error) {
		return auth.Caller{}, apierr.New(400, apierr.Unsupported, format, args...)
	}
	if t := form.Get("subject_token_type"); t != typeIDToken && t != typeJWT {
		return badRequest("subject_token_type: want %s or %s", typeIDToken, typeJWT)
	}
	if t := form.Get("requested_token_type"); t != "" && t != typeAccess {
		return badRequest("requested_token_type: want %s", typeAccess)
	}
	if form.Get("actor_token") != "" {
		return badRequest("actor_token is not supported")
	}
	token := form.Get("subject_token")
	job, isJob, err := a.byJob(ctx, s, form.Get("username"), token)
	if isJob && err == nil {
		return job, nil
	}
	user, isUser, userErr := a.byUserToken(ctx, s, form.Get("provider"), token)
	switch {
	case isUser && (userErr == nil || !isJob):
		return user, a.idTokenError(userErr)
	case isJob:
		return auth.Caller{}, err
	}
	return auth.Caller{}, unauthorized("no provider or trust rule accepts ID tokens of this issuer; " +
		"users log in with `pier login --oidc`, and `pier robot trust ls` lists the trust rules")
}

func isRejection(err error) bool {
	var r *identity.RejectedError
	return errors.As(err, &r)
}

// idTokenError returns the answer to a rejected ID token. It doesn't reveal what a trust rule requires: any attacker
// can get a valid token from a public issuer.
func (a *authenticator) idTokenError(err error) error {
	var rejected *identity.RejectedError
	var down *identity.UnreachableError
	switch {
	case errors.As(err, &rejected) && rejected.Private:
		return unauthorized("the ID token is valid, but not accepted here; `pier robot trust test` says why")
	case errors.As(err, &rejected):
		return unauthorized("%s", rejected.Error())
	case errors.As(err, &down):
		a.logger.Warn("can't reach an issuer of ID tokens", "issuer", down.Issuer, "err", down.Err)
		const reason = "this node can't reach the issuer of the ID token; try again or use another node"
		return &model.UnavailableError{Reason: reason, Err: err}
	}
	return a.loginError(err)
}

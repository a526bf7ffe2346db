package httpguard

import (
	"context"
	"errors"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/internal/outcome"
)

// codeInvalidClient is the OAuth error for a wrong client ID or secret.
const codeInvalidClient = "invalid_client"

// errClientRefused means that an OpenID provider doesn't accept Pier's own credentials.
var errClientRefused = errors.New("the provider refuses the client ID or secret")

// IsProviderFault reports whether a login has failed because of an LDAP directory or an issuer of ID tokens. Each of
// those has its own record in Config.Outcomes, so that the logins of robots can't hide its failure.
func IsProviderFault(err error) bool {
	_, isUnreachable := errors.AsType[*sso.UnreachableError](err)
	return isUnreachable || errors.Is(err, auth.ErrNoAnswer) || errors.Is(err, errClientRefused)
}

// verifyIDToken is like sso.Issuers.Verify, but also records the outcome.
func (a *authenticator) verifyIDToken(ctx context.Context, issuer sso.Issuer, token string) (sso.Claims, error) {
	claims, err := a.issuers.Verify(ctx, issuer, token)
	a.recordIssuer(ctx, issuer, err)
	return claims, err
}

// recordIssuer records that a login through an issuer has succeeded, or has failed through no fault of the client.
func (a *authenticator) recordIssuer(ctx context.Context, issuer sso.Issuer, err error) {
	rejection, isRejected := errors.AsType[*sso.RejectedError](err)
	isIssuersFault := IsProviderFault(err) || (isRejected && rejection.BlamesIssuer)

	if err == nil || (isIssuersFault && ctx.Err() == nil) {
		a.Outcomes.Request(outcome.Issuer.With(issuer.URL), outcome.Subject{}, err)
	}
}

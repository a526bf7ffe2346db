package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images/propose"
)

const (
	day = 24 * time.Hour
	// defaultTokenLifetime applies to personal tokens that are requested without a lifetime.
	defaultTokenLifetime = 90 * day
)

func tokensOf(user fsm.Principal, now time.Time) []client.PersonalToken {
	var tokens []client.PersonalToken
	for _, token := range user.Tokens {
		tokens = append(tokens, describeToken(user.Name, token, now))
	}
	return tokens
}

func describeToken(user string, token fsm.PersonalToken, now time.Time) client.PersonalToken {
	expires := fsm.FromMillis(token.Expires)
	return client.PersonalToken{
		User:     user,
		Name:     token.Name,
		ReadOnly: token.ReadOnly,
		State:    expiryState(expires, now),
		Expires:  expires,
	}
}

// addToken creates a personal token for the caller. Only a hash of the token is stored, so the response is the
// caller's only chance to see the secret.
func (a accounts) addToken(
	ctx context.Context, s *access.Session, in client.TokenRequest,
) (client.PersonalToken, error) {
	snapshot, err := s.Snapshot(ctx, propose.SinceStart)
	if err != nil {
		return client.PersonalToken{}, err
	}

	caller := s.Caller()
	lifetime, lifetimeErr := tokenLifetime(in.TTL, snapshot.Permissions.LongestToken(caller))
	if err := errors.Join(auth.CheckName(in.Name), lifetimeErr); err != nil {
		return client.PersonalToken{}, invalid(err)
	}

	plaintext, secret := auth.NewSecret()
	token := fsm.PersonalToken{
		ID:           secret.ID,
		Name:         in.Name,
		Hash:         secret.Hash,
		ReadOnly:     in.ReadOnly,
		Groups:       snapshot.Permissions.ProviderGroups(caller),
		ExternalName: caller.ExternalName,
		Expires:      a.now().Add(lifetime).UnixMilli(),
	}

	_, err = s.Propose(ctx, fsm.PutToken{User: caller.Name, Token: token})
	switch {
	case errors.Is(err, fsm.ErrDocumentExists):
		return client.PersonalToken{}, Conflict(
			"you already have a token named %s; revoke it, or use another name", in.Name)
	case errors.Is(err, fsm.ErrCommandInvalid):
		return client.PersonalToken{}, Conflict(
			"you have reached the limit of %d tokens; revoke one first", fsm.MaxTokens)
	case errors.Is(err, fsm.ErrPrincipalUnknown):
		// The user wasn't recorded at their first login, because the cluster had no quorum. Logging in again fixes that.
		return client.PersonalToken{}, access.ErrLogin
	case err != nil:
		return client.PersonalToken{}, err
	}

	response := describeToken(caller.Name, token, a.now())
	response.Secret = plaintext
	return response, nil
}

// tokenLifetime parses the requested lifetime of a personal token, and fails if it exceeds limit. An empty ttl selects
// the default lifetime, or limit if that is shorter.
func tokenLifetime(ttl string, limit time.Duration) (time.Duration, error) {
	lifetime, err := parseLifetime("expires", ttl)
	switch {
	case err != nil:
		return 0, err
	case lifetime > limit:
		return 0, fmt.Errorf("expires %q: your tokens last at most %dd", ttl, limit/day)
	case lifetime == 0:
		return min(defaultTokenLifetime, limit), nil
	}
	return lifetime, nil
}

func revokeOwnToken(ctx context.Context, s *access.Session, in client.NameRequest) (client.None, error) {
	return revokeToken(ctx, s, client.UserTokenRequest{User: s.Caller().Name, Name: in.Name})
}

func revokeToken(ctx context.Context, s *access.Session, in client.UserTokenRequest) (client.None, error) {
	_, err := s.Propose(ctx, fsm.DeleteToken(in))
	if errors.Is(err, fsm.ErrDocumentUnknown) {
		err = apierr.New(404, apierr.NameUnknown, "no such token; `pier token ls` lists the tokens")
	}
	return client.None{}, err
}

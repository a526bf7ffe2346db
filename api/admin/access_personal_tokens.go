package admin

import (
	"context"
	"errors"
	"time"

	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
)

func tokensOf(stored fsm.Access, user fsm.Principal, now time.Time) []client.PersonalToken {
	return convertAll(user.Tokens, func(token fsm.PersonalToken) client.PersonalToken {
		described := describeToken(user.Name, token, now)
		if stored.Standing(user.Name) == fsm.StandingSuspended && described.State != client.StateExpired {
			described.State = client.StateSuspended
		}
		return described
	})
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

func (a ownAccount) addToken(
	ctx context.Context, s *httpguard.Session, in client.TokenRequest,
) (client.PersonalToken, error) {
	token, secret, err := a.accounts.AddToken(ctx, s, in)
	if errors.Is(err, fsm.ErrPrincipalUnknown) {
		// The user wasn't recorded at their first login, because the cluster had no quorum. Logging in again fixes that.
		return client.PersonalToken{}, httpguard.ErrLogin
	}
	if err != nil {
		return client.PersonalToken{}, err
	}

	if a.lacksPermissions(s.Caller().Name, s.Caller().Groups) {
		nameMissingStep(s, "your account has no permissions yet; ask an administrator or a namespace's owner for a grant")
	}

	response := describeToken(s.Caller().Name, token, a.access.Now())
	response.Secret = secret
	return response, nil
}

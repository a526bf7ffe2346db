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

// accounts lets users change their own password and their personal tokens.
type accounts struct {
	state *fsm.State
	now   func() time.Time
}

func (a accounts) routes() []route {
	return []route{
		callRoute(client.GetAccount, asUser(latest(a.getAccount))),
		callRoute(client.ChangePassword, asUser(a.changePassword)),
		callRoute(client.AddToken, asUser(a.addToken)),
		callRoute(client.RevokeToken, asUser(revokeOwnToken)),
		callRoute(client.RevokeUserToken, revokeToken),
	}
}

// asUser wraps a handler that acts on the caller's own account. The wrapper rejects requests that arrive on the node's
// control socket, because they aren't associated with any account.
func asUser[In, Out any](handle handler[In, Out]) handler[In, Out] {
	return func(ctx context.Context, s *access.Session, in In) (Out, error) {
		if s.IsOperator() {
			var zero Out
			return zero, invalid(errors.New("requests on a node's local socket have no user account; " +
				"run `pier login`, then pass the same server to --server"))
		}
		return handle(ctx, s, in)
	}
}

func (a accounts) getAccount(ctx context.Context, s *access.Session, _ client.None) (client.Account, error) {
	snapshot, err := s.Snapshot(ctx, propose.SinceStart)
	if err != nil {
		return client.Account{}, err
	}

	stored, err := a.state.Access()
	if err != nil {
		return client.Account{}, err
	}

	caller := s.Caller()
	account := client.Account{
		Name:         caller.Name,
		Provider:     caller.Provider,
		Groups:       append([]string{}, caller.Groups...),
		Grants:       grantsTo(caller, snapshot),
		Tokens:       []client.PersonalToken{},
		MaxTokenDays: int(snapshot.Permissions.LongestToken(caller) / day),
	}

	if user, found := findPrincipal(stored, caller.Name); found {
		account.Tokens = append(account.Tokens, tokensOf(user, a.now())...)
	}
	return account, nil
}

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

func (a accounts) changePassword(
	ctx context.Context, s *access.Session, in client.PasswordChange,
) (client.None, error) {
	caller := s.Caller()
	if caller.Provider != "" {
		return client.None{}, invalid(errExternalPassword(caller.Provider, caller.Name))
	}
	if err := s.CheckPassword(ctx, in.Current); err != nil {
		return client.None{}, err
	}

	err := editPrincipal(ctx, s, a.state, caller.Name, func(user *fsm.Principal) (err error) {
		user.Password, err = auth.HashPassword(in.New)
		return err
	})
	return client.None{}, err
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

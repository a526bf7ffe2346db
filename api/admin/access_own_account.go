package admin

import (
	"context"
	"errors"
	"time"

	"pier/api/access"
	"pier/api/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images/propose"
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

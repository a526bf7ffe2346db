package admin

import (
	"context"

	"pier/api/access/accounts"
	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/images/propose"
)

// ownAccount lets users change their own password and their personal tokens.
type ownAccount struct{ accessGuard }

func (a ownAccount) routes() []route {
	return []route{
		callRoute(client.GetAccount, asUser(latest(a.getAccount))),
		callRoute(client.ChangePassword, asUser(action(a.accounts.ChangePassword))),
		callRoute(client.LogOut, a.logOut),
		callRoute(client.AddToken, asUser(a.addToken)),
		callRoute(client.RevokeToken, asUser(action(accounts.RevokeOwnToken))),
		callRoute(client.RevokeUserToken, action(accounts.RevokeToken)),
	}
}

// asUser wraps a handler that acts on the caller's own account. The wrapper rejects requests that arrive on the node's
// control socket, because they aren't associated with any account.
func asUser[In, Out any](handle handler[In, Out]) handler[In, Out] {
	return func(ctx context.Context, s *httpguard.Session, in In) (Out, error) {
		if s.IsOperator() {
			var zero Out
			return zero, invalidf("requests on a node's local socket have no user account; " +
				"run `pier auth login`, then pass the same server to --server")
		}
		return handle(ctx, s, in)
	}
}

func (a ownAccount) getAccount(_ context.Context, s *httpguard.Session, _ client.None) (client.Account, error) {
	snapshot, err := a.access.Snapshot()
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
		MaxTokenDays: int(a.accounts.LongestToken(snapshot, caller) / accounts.Day),
	}

	if user, found := accounts.FindPrincipal(stored, caller.Name); found {
		account.Tokens = tokensOf(stored, user, a.access.Now())
	}
	return account, nil
}

func (a ownAccount) logOut(ctx context.Context, s *httpguard.Session, in client.LogoutRequest) (client.None, error) {
	if err := a.access.LogOut(ctx, s.Request, in.Token); err != nil {
		return client.None{}, err
	}

	// The call may repeat one that was interrupted while it waited for the other nodes.
	propose.NoteRevocation(ctx)
	return client.None{}, nil
}

package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
)

const (
	day = 24 * time.Hour
	// defaultTokenLifetime is the lifetime of a personal token if the user names none.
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

// asUser returns a handler that refuses the operator, which has no account.
func asUser[In, Out any](handle handler[In, Out]) handler[In, Out] {
	return func(ctx context.Context, s *access.Session, in In) (out Out, err error) {
		if s.IsOperator() {
			return out, invalid(errors.New("a node's socket has no account; run `pier login`, and use its --server"))
		}
		return handle(ctx, s, in)
	}
}

func (a accounts) getAccount(ctx context.Context, s *access.Session, _ client.None) (client.Account, error) {
	now, err := s.Snapshot(ctx, images.SinceStart)
	if err != nil {
		return client.Account{}, err
	}
	c := s.Caller()
	out := client.Account{
		Name: c.Name, Provider: c.Provider, Groups: append([]string{}, c.Groups...), Grants: []client.Grant{},
		Tokens: []client.PersonalToken{}, MaxTokenDays: int(now.Permissions.LongestToken(c) / day),
	}
	all, err := a.state.Access()
	subjects := c.Subjects()
	for _, g := range all.Grants {
		if slices.Contains(subjects, g.Subject) {
			out.Grants = append(out.Grants, client.Grant(g))
		}
	}
	if i := slices.IndexFunc(all.Principals, func(p fsm.Principal) bool { return p.Name == c.Name }); i >= 0 {
		out.Tokens = append(out.Tokens, tokensOf(all.Principals[i], a.now())...)
	}
	return out, err
}

func tokensOf(p fsm.Principal, now time.Time) (out []client.PersonalToken) {
	for _, t := range p.Tokens {
		out = append(out, describeToken(p.Name, t, now))
	}
	return out
}

func describeToken(user string, t fsm.PersonalToken, now time.Time) client.PersonalToken {
	end := fsm.FromMillis(t.Expires)
	return client.PersonalToken{User: user, Name: t.Name, ReadOnly: t.ReadOnly, State: expiryState(end, now), Expires: end}
}

func (a accounts) changePassword(
	ctx context.Context, s *access.Session, in client.PasswordChange,
) (client.None, error) {
	c := s.Caller()
	if c.Provider != "" {
		return client.None{}, invalid(errExternalPassword(c.Provider, c.Name))
	}
	if err := s.CheckPassword(ctx, in.Current); err != nil {
		return client.None{}, err
	}
	return client.None{}, editPrincipal(ctx, s, a.state, c.Name, func(p *fsm.Principal) (err error) {
		p.Password, err = auth.HashPassword(in.New)
		return err
	})
}

func (a accounts) addToken(
	ctx context.Context, s *access.Session, in client.TokenRequest,
) (out client.PersonalToken, err error) {
	now, err := s.Snapshot(ctx, images.SinceStart)
	if err != nil {
		return out, err
	}
	c := s.Caller()
	longest := now.Permissions.LongestToken(c)
	life, err := parseLifetime("expires", in.TTL)
	if life > longest {
		err = fmt.Errorf("expires %q: your tokens last at most %dd", in.TTL, longest/day)
	}
	if err = errors.Join(auth.CheckName(in.Name), err); err != nil {
		return out, invalid(err)
	}
	text, secret := auth.NewSecret()
	token := fsm.PersonalToken{
		ID: secret.ID, Name: in.Name, Hash: secret.Hash, ReadOnly: in.ReadOnly, Groups: now.Permissions.ProviderGroups(c),
		ExternalName: c.ExternalName,
		Expires:      a.now().Add(cmp.Or(life, min(defaultTokenLifetime, longest))).UnixMilli(),
	}
	switch _, err = s.Propose(ctx, fsm.PutToken{User: c.Name, Token: token}); {
	case errors.Is(err, fsm.ErrDocumentExists):
		return out, Conflict("you have a token %s; revoke it, or use another name", in.Name)
	case errors.Is(err, fsm.ErrCommandInvalid):
		return out, Conflict("you have %d tokens; revoke one first", fsm.MaxTokens)
	case errors.Is(err, fsm.ErrPrincipalUnknown):
		return out, access.ErrLogin // the first login had no majority, so the next one adds the user
	case err != nil:
		return out, err
	}
	out = describeToken(c.Name, token, a.now())
	out.Secret = text
	return out, nil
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

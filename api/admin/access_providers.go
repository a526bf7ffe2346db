package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"pier/api/access/httpguard"
	"pier/api/access/sso"
	"pier/api/client"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
)

// providers serves the calls that manage and test identity providers (OpenID Connect and LDAP).
type providers struct{ accessGuard }

func (p providers) routes() []route {
	return []route{
		callRoute(client.ListProviders, listProviders),
		callRoute(client.AddProvider, enforced(p.accessGuard, p.addProvider)),
		callRoute(client.PlanProvider, p.planProvider),
		callRoute(client.RemoveProvider, p.removeProvider),
		callRoute(client.TestProvider, do(p.access.TryLogin)),
		callRoute(client.StartLogin, p.startLogin),
	}
}

func (p providers) startLogin(
	ctx context.Context, s *httpguard.Session, in client.LoginRequest,
) (client.LoginStart, error) {
	return p.access.StartLogin(ctx, s.Request.Address, in)
}

// removeProvider removes an identity provider and its users, so that another provider can reuse their names. Users who
// are disabled, have grants or belong to groups are kept.
func (p providers) removeProvider(
	ctx context.Context, s *httpguard.Session, in client.NameRequest,
) (client.None, error) {
	if _, err := removeDocument(fsm.KindProvider)(ctx, s, in); err != nil {
		return client.None{}, err
	}

	stored, err := p.state.Access()
	if err != nil {
		return client.None{}, err
	}

	for _, user := range stored.Principals {
		if user.Provider != in.Name {
			continue
		}

		hasGrants := slices.ContainsFunc(stored.Grants, func(g fsm.Grant) bool { return g.Subject == user.Name })
		if user.Disabled || len(user.Groups) > 0 || hasGrants {
			continue
		}

		_, err := s.Propose(ctx, fsm.DeletePrincipal{Name: user.Name})
		if errors.Is(err, httpguard.ErrLogin) {
			break // The caller had logged in through the removed provider, and can make no further changes.
		}
		if err != nil && !errors.Is(err, fsm.ErrPrincipalUnknown) {
			return client.None{}, err
		}
	}
	return client.None{}, nil
}

// listProviders returns the settings of all identity providers, without their secrets.
func listProviders(ctx context.Context, s *httpguard.Session, _ client.None) ([]client.Provider, error) {
	snapshot, err := s.Snapshot(ctx, propose.LatestOrStale)
	if err != nil {
		return nil, err
	}

	list := []client.Provider{}
	for _, provider := range snapshot.Providers {
		list = append(list, provider.Shown())
	}
	return list, nil
}

// withStoredSecret returns the provider in a request, with the secret of the provider that it replaces.
func (p providers) withStoredSecret(
	ctx context.Context, s *httpguard.Session, in client.ProviderRequest,
) (client.Provider, error) {
	hasSecret := !reflect.DeepEqual(in.Provider, in.Provider.Shown())
	if hasSecret || !in.Replace {
		return client.Provider{}, invalidf("--keep-secret needs --replace, and no new secret")
	}

	if err := s.Wait(ctx, propose.Latest); err != nil {
		return client.Provider{}, err
	}

	document, found, err := p.state.Document(fsm.KindProvider, in.Provider.Name)
	if err != nil {
		return client.Provider{}, err
	}
	if !found {
		return client.Provider{}, fsm.ErrDocumentUnknown
	}

	var old client.Provider
	if err := json.Unmarshal(document.Body, &old); err != nil {
		return client.Provider{}, err
	}

	kept, err := sso.KeepSecret(old, in.Provider)
	if err != nil {
		return client.Provider{}, invalid(err)
	}
	return kept, nil
}

func (p providers) addProvider(
	ctx context.Context, s *httpguard.Session, in client.ProviderRequest,
) (client.None, error) {
	if in.KeepSecret {
		kept, err := p.withStoredSecret(ctx, s, in)
		if err != nil {
			return client.None{}, err
		}
		in.Provider = kept
	}

	if err := sso.Check(in.Provider); err != nil {
		return client.None{}, invalid(err)
	}

	effect, edit, err := p.plan(ctx, s, in.Provider)
	if err != nil {
		return client.None{}, err
	}

	if in.Replace && edit != nil {
		_, err = s.Propose(ctx, *edit)
	} else {
		err = putDocument(ctx, s, fsm.KindProvider, in.Provider.Name, in.Provider, in.Replace)
	}
	if err != nil {
		return client.None{}, err
	}

	if !in.Replace {
		p.checkNewProvider(ctx, s, in.Provider.Name)
	}
	if len(effect.Users) > 0 {
		s.Warn(fmt.Sprintf("%d of the users of %s must log in again, and make new personal tokens, because %s",
			len(effect.Users), in.Provider.Name, effect.Reason))
	}
	return client.None{}, nil
}

func (p providers) planProvider(
	ctx context.Context, s *httpguard.Session, in client.Provider,
) (client.ProviderEffect, error) {
	effect, _, err := p.plan(ctx, s, in)
	return effect, err
}

// plan works out whose logins a provider's new settings revoke. It also returns the command that keeps the other
// logins, or nil if there are none to keep.
func (p providers) plan(
	ctx context.Context, s *httpguard.Session, settings client.Provider,
) (effect client.ProviderEffect, edit *fsm.EditProvider, err error) {
	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return effect, nil, err
	}

	isFinalized := p.state.Level() >= fsm.LevelOf(fsm.EditProvider{})
	if len(settings.RequireGroups) > 0 && !isFinalized {
		return effect, nil, model.ErrNotFinalized
	}

	i := slices.IndexFunc(snapshot.Providers, func(old sso.Provider) bool { return old.Name == settings.Name })
	if i < 0 {
		return effect, nil, nil
	}
	old := snapshot.Providers[i]

	edit = &fsm.EditProvider{Name: old.Name, Expected: old.Generation}
	effect.Reason = "the cluster's upgrade isn't finalized"
	if isFinalized {
		effect.Reason, edit.OnlyGroups = sso.Revocation(old, sso.Provider{Provider: settings})
	}
	effect.Everyone = effect.Reason != "" && len(edit.OnlyGroups) == 0

	for _, user := range snapshot.Stored.Principals {
		isRevoked := effect.Everyone || !edit.Spares(snapshot.Stored.LoginGroups[user.Name])
		if user.Provider == old.Name && isRevoked {
			effect.Users = append(effect.Users, user.Name)
			effect.RevokesTokens = effect.RevokesTokens || len(user.Tokens) > 0
		}
	}
	if effect.Everyone {
		return effect, nil, nil
	}

	edit.Body, err = json.Marshal(settings)
	return effect, edit, err
}

// putDocument stores the settings of an identity provider or a trust rule in the replicated state, as JSON.
func putDocument(ctx context.Context, s *httpguard.Session, kind, name string, settings any, replace bool) error {
	body, err := json.Marshal(settings)
	if err != nil {
		return err
	}

	document := fsm.Document{Kind: kind, Name: name, Body: body}
	_, err = s.Propose(ctx, fsm.PutDocument{Document: document, Overwrite: replace})
	return err
}

// removeDocument returns a handler that deletes a named configuration record of the given kind, such as a trust rule,
// from the replicated state.
func removeDocument(kind string) handler[client.NameRequest, client.None] {
	return func(ctx context.Context, s *httpguard.Session, in client.NameRequest) (client.None, error) {
		_, err := s.Propose(ctx, fsm.DeleteDocument{Kind: kind, Name: in.Name})
		return client.None{}, err
	}
}

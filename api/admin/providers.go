package admin

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"pier/api/access"
	"pier/api/client"
	"pier/api/identity"
	"pier/fsm"
	"pier/images"
)

// providers lists, changes and tests the providers of users.
type providers struct{ accessGuard }

func (p providers) routes() []route {
	return []route{
		callRoute(client.ListProviders, listProviders),
		callRoute(client.AddProvider, enforced(p.accessGuard, addProvider)),
		callRoute(client.RemoveProvider, p.removeProvider),
		callRoute(client.TestProvider, do(p.access.TryLogin)),
		callRoute(client.StartLogin, do(p.access.StartLogin)),
	}
}

// removeProvider also removes the provider's users that have nothing but their name, so that the next provider can use
// the names. It keeps users with grants or groups, and disabled ones.
func (p providers) removeProvider(ctx context.Context, s *access.Session, in client.NameRequest) (client.None, error) {
	if _, err := removeDocument(fsm.KindProvider)(ctx, s, in); err != nil {
		return client.None{}, err
	}
	all, err := p.state.Access()
	for _, user := range all.Principals {
		if user.Provider != in.Name || user.Disabled || len(user.Groups) > 0 ||
			slices.ContainsFunc(all.Grants, func(g fsm.Grant) bool { return g.Subject == user.Name }) {
			continue
		}
		_, err := s.Propose(ctx, fsm.DeletePrincipal{Name: user.Name})
		if errors.Is(err, access.ErrLogin) { // the caller was a user of this provider
			break
		}
		if err != nil && !errors.Is(err, fsm.ErrPrincipalUnknown) {
			return client.None{}, err
		}
	}
	return client.None{}, err
}

// listProviders returns the providers without their secrets.
func listProviders(ctx context.Context, s *access.Session, _ client.None) ([]client.Provider, error) {
	now, err := s.Snapshot(ctx, images.LatestOrStale)
	if err != nil {
		return nil, err
	}
	out := []client.Provider{}
	for _, p := range now.Providers {
		out = append(out, p.Shown())
	}
	return out, nil
}

func addProvider(ctx context.Context, s *access.Session, in client.ProviderRequest) (client.None, error) {
	if err := identity.Check(in.Provider); err != nil {
		return client.None{}, invalid(err)
	}
	err := putDocument(ctx, s, fsm.KindProvider, in.Provider.Name, in.Provider, in.Replace)
	if err == nil && in.Replace {
		s.Request.Warn("the users of " + in.Provider.Name + " must log in again, and make new personal tokens")
	}
	return client.None{}, err
}

// putDocument stores a provider or a trust rule.
func putDocument(ctx context.Context, s *access.Session, kind, name string, settings any, replace bool) error {
	body, err := json.Marshal(settings)
	if err != nil {
		return err
	}
	document := fsm.Document{Kind: kind, Name: name, Body: body}
	_, err = s.Propose(ctx, fsm.PutDocument{Document: document, Overwrite: replace})
	return err
}

// removeDocument removes a provider or a trust rule.
func removeDocument(kind string) handler[client.NameRequest, client.None] {
	return func(ctx context.Context, s *access.Session, in client.NameRequest) (client.None, error) {
		_, err := s.Propose(ctx, fsm.DeleteDocument{Kind: kind, Name: in.Name})
		return client.None{}, err
	}
}

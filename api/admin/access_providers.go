package admin

import (
	"context"
	"errors"

	"pier/api/access/httpguard"
	"pier/api/access/sso"
	"pier/api/client"
	"pier/fsm"
	"pier/images/propose"
)

// providers serves the calls that manage and test identity providers (OpenID Connect and LDAP).
type providers struct{ accessGuard }

func (p providers) routes() []route {
	return []route{
		callRoute(client.ListProviders, listProviders),
		callRoute(client.AddProvider, enforced(p.accessGuard, p.addProvider)),
		callRoute(client.PlanProvider, withResult(p.accounts.PlanProvider)),
		callRoute(client.CheckProvider, p.checkProvider),
		callRoute(client.RemoveProvider, offboarding(p.accessGuard, p.removeProvider)),
		callRoute(client.TestProvider, do(p.testProvider)),
		callRoute(client.StartLogin, p.startLogin),
	}
}

func (p providers) startLogin(
	ctx context.Context, s *httpguard.Session, in client.LoginRequest,
) (client.LoginStart, error) {
	return p.access.StartLogin(ctx, s.Request.Address, in)
}

func (p providers) testProvider(ctx context.Context, in client.ProviderTest) (client.ProviderReport, error) {
	if in.LookupOnly && in.Password != "" {
		return client.ProviderReport{}, invalidf("a lookup checks no password; leave out one of the two")
	}
	return p.access.TryLogin(ctx, in)
}

// removeProvider removes an identity provider, and then its users.
func (p providers) removeProvider(
	ctx context.Context, s *httpguard.Session, in client.NameRequest,
) (client.None, error) {
	if _, err := s.Propose(ctx, fsm.DeleteDocument{Kind: fsm.KindProvider, Name: in.Name}); err != nil {
		return client.None{}, err
	}

	err := p.accounts.RemoveUsersOf(ctx, s, in.Name)
	if errors.Is(err, httpguard.ErrLogin) {
		// The caller had logged in through the removed provider, and can make no further changes.
		return client.None{}, nil
	}
	return client.None{}, err
}

// listProviders returns the settings of all identity providers, without their secrets.
func listProviders(ctx context.Context, s *httpguard.Session, _ client.None) ([]client.Provider, error) {
	snapshot, err := s.Snapshot(ctx, propose.LatestOrStale)
	if err != nil {
		return nil, err
	}

	return convertAll(snapshot.Providers, sso.Provider.Shown), nil
}

func (p providers) addProvider(
	ctx context.Context, s *httpguard.Session, in client.ProviderRequest,
) (client.None, error) {
	if err := p.accounts.AddProvider(ctx, s, in); err != nil {
		return client.None{}, err
	}

	if !in.Replace {
		p.checkNewProvider(ctx, s, in.Provider.Name)
	}
	return client.None{}, nil
}

func (p providers) checkProvider(
	ctx context.Context, s *httpguard.Session, in client.ProviderRequest,
) (client.ProviderCheck, error) {
	settings, err := p.accounts.ProviderSettings(ctx, s, in)
	if err != nil {
		return client.ProviderCheck{}, err
	}
	return p.access.CheckProvider(ctx, settings)
}

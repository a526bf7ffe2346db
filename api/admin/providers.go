package admin

import (
	"context"
	"encoding/json"

	"pier/api/access"
	"pier/api/client"
	"pier/api/identity"
	"pier/fsm"
	"pier/images"
)

func providerRoutes(control *access.Control) []route {
	return []route{
		answer(client.ListProviders, listProviders),
		answer(client.AddProvider, addProvider),
		answer(client.RemoveProvider, removeDocument(fsm.KindProvider)),
		answer(client.TestProvider, do(control.TryLogin)),
		answer(client.StartLogin, do(control.StartLogin)),
	}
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
	return client.None{}, putDocument(ctx, s, fsm.KindProvider, in.Provider.Name, in.Provider, in.Replace)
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

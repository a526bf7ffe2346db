package access

import (
	"context"
	"errors"
	"sync"

	"golang.org/x/sync/errgroup"

	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/client"
	"pier/api/identity"
	"pier/fsm"
)

// Lookup returns the caller for a name without checking credentials: a user or robot of the state, or a user of a
// provider. It returns false if no login with the name is possible. The error is model.ErrUnavailable if a provider
// doesn't answer.
func (c *Control) Lookup(ctx context.Context, s *Snapshot, name string) (auth.Caller, bool, error) {
	p, known := s.Permissions.Find(name)
	recorded, active := s.Permissions.Active(name, c.Now())
	if known && (p.Provider == "" || !active) || auth.CheckName(name) != nil {
		return recorded, active, nil
	}
	caller, err := c.providers.Find(ctx, name)
	switch {
	case known && (err != nil || caller.Provider != p.Provider): // the record has only the groups set in Pier
		return recorded, true, nil
	case errors.Is(err, auth.ErrWrongLogin):
		return caller, false, nil
	case err != nil:
		return caller, false, c.loginError(err)
	}
	caller, ok := s.Permissions.FromProvider(caller, c.Now())
	return caller, ok, nil
}

// TryLogin tries a login at a provider. It returns fsm.ErrDocumentUnknown if there is no such provider. A failed login
// is in the report, and isn't an error.
func (c *Control) TryLogin(ctx context.Context, t client.ProviderTest) (client.ProviderReport, error) {
	if _, err := c.Snapshot(); err != nil {
		return client.ProviderReport{}, err
	}
	report, ok := c.providers.Try(ctx, t)
	if !ok {
		return report, fsm.ErrDocumentUnknown
	}
	return report, nil
}

// Diagnose checks whether this node reaches the providers and the issuers of ID tokens, at most 16 at a time.
func (c *Control) Diagnose(ctx context.Context) []client.Finding {
	s, err := c.Snapshot()
	if err != nil {
		return nil
	}
	var out []client.Finding
	for name, err := range c.providers.Reach(ctx) {
		f := client.Fine("provider "+name, "all its servers accept the bind user")
		if err != nil {
			f = client.Warning(f.Check,
				apierr.OneLine(err.Error()),
				client.Textf("its users can log in here as long as one server answers; `pier provider test %s` shows "+
					"the steps", name))
		}
		out = append(out, f)
	}
	issuers := map[identity.Issuer]bool{}
	for _, p := range s.Providers {
		if p.OIDC != nil {
			issuers[p.Issuer()] = true
		}
	}
	for _, r := range s.Rules {
		issuers[r.TokenIssuer()] = true
	}
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(16)
	for issuer := range issuers {
		group.Go(func() error {
			f := client.Fine("issuer "+issuer.URL, "this node can get its keys")
			if err := c.issuers.Reach(ctx, issuer); err != nil {
				f = client.Warning(f.Check, apierr.OneLine(err.Error()),
					"let this node reach the issuer: the keys that the node has cached are valid for a day")
			}
			mu.Lock()
			defer mu.Unlock()
			out = append(out, f)
			return nil
		})
	}
	_ = group.Wait()
	return out
}

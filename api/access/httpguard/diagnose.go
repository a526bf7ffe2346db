package httpguard

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/api/apierr"
	"pier/api/client"
	"pier/fsm"
	"pier/internal/display"
	"pier/internal/outcome"
)

// Lookup returns the identity that someone would have after logging in with the given name. It doesn't check any
// credentials. The name may belong to a stored user or robot, or to a user in an LDAP directory. Lookup returns false
// if nobody can log in with the name, and model.ErrUnavailable if a directory doesn't respond.
func (c *Control) Lookup(ctx context.Context, snap *Snapshot, name string) (auth.Caller, bool, error) {
	principal, hasRecord := snap.Permissions.Find(name)
	recorded, active := snap.Permissions.Active(name, c.Now())

	recordDecides := hasRecord && (principal.Provider == "" || !active)
	if recordDecides || auth.CheckName(name) != nil {
		return recorded, active, nil
	}

	caller, err := c.providers.Find(ctx, name)
	excluded, isExcluded := errors.AsType[*sso.ExcludedError](err)
	switch {
	case isExcluded && excluded.User.Provider == principal.Provider:
		return caller, false, nil
	case hasRecord && (err != nil || caller.Provider != principal.Provider):
		// Fall back on the stored record, with the groups of the user's latest login.
		recorded.Groups = slices.Concat(recorded.Groups, strings.Fields(snap.Stored.LoginGroups[name]))
		return recorded, true, nil
	case errors.Is(err, auth.ErrWrongLogin):
		return caller, false, nil
	case err != nil:
		return caller, false, c.loginError(err)
	}

	caller, ok := snap.Permissions.FromProvider(caller, c.Now())
	return caller, ok, nil
}

// TryLogin performs a test login against an identity provider. A failed login is described in the report, and isn't an
// error. TryLogin returns fsm.ErrDocumentUnknown if the provider doesn't exist.
func (c *Control) TryLogin(ctx context.Context, test client.ProviderTest) (client.ProviderReport, error) {
	// Taking a snapshot brings c.providers up to date.
	if _, err := c.Snapshot(); err != nil {
		return client.ProviderReport{}, err
	}

	report, ok := c.providers.Try(ctx, test)
	if !ok {
		return report, fsm.ErrDocumentUnknown
	}

	return report, nil
}

// CheckProvider tries a provider's new settings, as sso.Providers.CheckSettings does. It fails only if the state can't
// be read.
func (c *Control) CheckProvider(ctx context.Context, settings client.Provider) (client.ProviderCheck, error) {
	// Taking a snapshot brings c.providers up to date.
	if _, err := c.Snapshot(); err != nil {
		return client.ProviderCheck{}, err
	}

	return c.providers.CheckSettings(ctx, settings), nil
}

// Diagnose checks whether this node can reach the configured LDAP directories and ID token issuers. It returns one
// finding for each, in no particular order.
func (c *Control) Diagnose(ctx context.Context) []client.Finding {
	snap, err := c.Snapshot()
	if err != nil {
		return nil
	}

	var findings []client.Finding
	for name, err := range c.providers.Reach(ctx) {
		findings = append(findings, describeDirectory(name, err))
	}

	return append(findings, c.diagnoseIssuers(ctx, snap)...)
}

// describeDirectory turns a result of sso.Providers.Reach into a finding.
func describeDirectory(name string, err error) client.Finding {
	check := client.CheckName(outcome.Provider.With(name))

	switch {
	case err == nil:
		return client.Fine(check, "all its servers accept the bind user")
	case errors.Is(err, auth.ErrNoAnswer):
		return client.Problem(check,
			client.Textf("the users of the provider %s can't log in: %s", name, display.Line(err.Error())),
			client.Textf("check its servers and its bind user; `pier access provider test %s` shows the steps", name))
	}

	return client.Warning(check,
		apierr.OneLine(err.Error()),
		client.Textf("its users can log in here as long as one server answers; `pier access provider test %s` shows "+
			"the steps", name))
}

// diagnoseIssuers contacts the issuers of all OpenID providers and trust rules, up to 16 at a time.
func (c *Control) diagnoseIssuers(ctx context.Context, snap *Snapshot) []client.Finding {
	issuers := map[sso.Issuer]bool{}
	for _, provider := range snap.Providers {
		if provider.OIDC != nil {
			issuers[provider.Issuer()] = true
		}
	}
	for _, rule := range snap.Rules {
		issuers[rule.TokenIssuer()] = true
	}

	var findings []client.Finding
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(16)

	for issuer := range issuers {
		group.Go(func() error {
			f := client.Fine(client.CheckName(outcome.Issuer.With(issuer.URL)), "this node can get its keys")
			if err := c.issuers.Reach(ctx, issuer); err != nil {
				f = client.Warning(f.Check, apierr.OneLine(err.Error()),
					"let this node reach the issuer: the keys that the node has cached are valid for a day")
			}

			mu.Lock()
			defer mu.Unlock()
			findings = append(findings, f)
			return nil
		})
	}

	_ = group.Wait()
	return findings
}

package sso

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"unicode"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/internal/lockout"
	"pier/internal/outcome"
)

// Providers is the set of configured providers. The zero value is an empty set. Providers is safe for concurrent use.
type Providers struct {
	// Dial connects to LDAP servers. If it is nil, a default net.Dialer is used.
	Dial DialFunc
	// Outcomes learns for each login whether the directory has answered. It may be nil.
	Outcomes *outcome.Tracker

	// trialRefusals remembers the passwords that CheckSettings has had refused.
	trialRefusals lockout.Guard

	mu   sync.Mutex
	list []provider // sorted by name
}

// provider pairs a provider's settings with the client for its LDAP directory. ldap is nil for OpenID providers.
type provider struct {
	Provider
	ldap *ldapProvider
}

// Set replaces the configured providers with the given ones, which must be sorted by name. An LDAP provider whose
// settings haven't changed (same Generation) keeps its preferred server and its backoff.
func (p *Providers) Set(providers []Provider) {
	p.mu.Lock()
	defer p.mu.Unlock()

	next := make([]provider, 0, len(providers))
	for _, settings := range providers {
		unchanged := slices.IndexFunc(p.list, func(old provider) bool {
			return old.Name == settings.Name && old.Generation == settings.Generation
		})

		switch {
		case unchanged >= 0:
			next = append(next, p.list[unchanged])
		case settings.LDAP != nil:
			directory := newLDAPProvider(*settings.LDAP, p.Dial)
			if len(settings.RequireGroups) > 0 {
				directory.groups.admits = settings.admits
			}
			next = append(next, provider{Provider: settings, ldap: directory})
		default:
			next = append(next, provider{Provider: settings})
		}
	}

	p.list = next
}

// selected returns the provider with the given name, or all providers if name is empty.
func (p *Providers) selected(name string) []provider {
	p.mu.Lock()
	defer p.mu.Unlock()

	return slices.DeleteFunc(slices.Clone(p.list), func(candidate provider) bool {
		return name != "" && candidate.Name != name
	})
}

// Reach connects and binds to every server of every LDAP provider. The result maps each LDAP provider's name to an
// error that lists its failed servers, or to nil. The error matches auth.ErrNoAnswer if all its servers have failed.
func (p *Providers) Reach(ctx context.Context) map[string]error {
	results := map[string]error{}
	var mu sync.Mutex
	var wg sync.WaitGroup

	for _, provider := range p.selected("") {
		if provider.ldap == nil {
			continue
		}

		wg.Go(func() {
			err := provider.ldap.reach(ctx)

			mu.Lock()
			defer mu.Unlock()
			results[provider.Name] = err
		})
	}

	wg.Wait()
	return results
}

// Try performs a test login and reports each step, so that administrators can debug a provider's settings. It returns
// false if the provider doesn't exist.
func (p *Providers) Try(ctx context.Context, test client.ProviderTest) (client.ProviderReport, bool) {
	found := p.selected(test.Name)
	if test.Name == "" || len(found) == 0 {
		return client.ProviderReport{}, false
	}
	provider := found[0]

	report := client.ProviderReport{Steps: []string{}}
	note := func(format string, args ...any) {
		report.Steps = append(report.Steps, maskControlCharacters(fmt.Sprintf(format, args...)))
	}

	if provider.ldap == nil {
		note("%s is an OpenID provider and checks no passwords; test it with `pier auth login --oidc`", provider.Name)
		return report, true
	}

	user := strings.ToLower(test.User)
	if err := auth.CheckName(user); err != nil {
		note("%v", err)
		return report, true
	}

	request := loginRequest{user: user, password: test.Password, lookupOnly: test.LookupOnly, note: note}
	caller, err := provider.login(ctx, request)
	switch {
	case errors.Is(err, auth.ErrNoAnswer):
		note("no server of %s answers", provider.Name)
	case err != nil:
		note("%v", err)
	default:
		report.OK = true
		report.Name = caller.Name
		report.Groups = caller.Groups
	}

	return report, true
}

// CheckSettings tries valid settings for an LDAP provider that haven't been stored yet. If they fail, it also tries the
// settings that they would replace. Other kinds of provider always pass.
func (p *Providers) CheckSettings(ctx context.Context, settings client.Provider) client.ProviderCheck {
	if settings.LDAP == nil {
		return client.ProviderCheck{}
	}

	directory := newLDAPProvider(*settings.LDAP, p.Dial)
	directory.refusals = &p.trialRefusals

	err := directory.trySearch(ctx)
	if err == nil {
		return client.ProviderCheck{}
	}

	result := client.ProviderCheck{Failure: maskControlCharacters(strings.ReplaceAll(err.Error(), "\n", "; "))}
	for _, stored := range p.selected(settings.Name) {
		result.StoredWork = stored.ldap == nil || stored.ldap.trySearch(ctx) == nil
	}
	return result
}

// maskControlCharacters replaces control characters with question marks. Names from a directory could otherwise inject
// escape sequences into the administrator's terminal.
func maskControlCharacters(text string) string {
	return strings.Map(func(c rune) rune {
		if unicode.IsControl(c) {
			return '?'
		}
		return c
	}, text)
}

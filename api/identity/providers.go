package identity

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"unicode"

	"pier/api/auth"
	"pier/api/client"
)

// Providers is the set of configured providers. The zero value is an empty set. It is safe for concurrent use.
type Providers struct {
	// Dial connects to LDAP servers; nil uses the machine's network.
	Dial DialFunc

	mu   sync.Mutex
	list []provider // sorted by name
}

// provider is a provider and its LDAP directory. ldap is nil for OpenID providers.
type provider struct {
	Provider
	ldap *ldapProvider
}

// Set replaces the providers, which must be sorted by name. Unchanged providers keep their state.
func (p *Providers) Set(providers []Provider) {
	p.mu.Lock()
	defer p.mu.Unlock()
	next := make([]provider, 0, len(providers))
	for _, n := range providers {
		i := slices.IndexFunc(p.list, func(old provider) bool { return old.Name == n.Name && old.Generation == n.Generation })
		switch {
		case i >= 0:
			next = append(next, p.list[i])
		case n.LDAP != nil:
			next = append(next, provider{Provider: n, ldap: newLDAPProvider(*n.LDAP, p.Dial)})
		default:
			next = append(next, provider{Provider: n})
		}
	}
	p.list = next
}

// selected returns the provider with the name, or all providers if it is empty.
func (p *Providers) selected(name string) []provider {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.list), func(l provider) bool { return name != "" && l.Name != name })
}

// Reach returns a value for each LDAP directory: an error that names its unusable servers, or nil.
func (p *Providers) Reach(ctx context.Context) map[string]error {
	out := map[string]error{}
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, l := range p.selected("") {
		if l.ldap == nil {
			continue
		}
		all.Go(func() {
			err := l.ldap.reach(ctx)
			mu.Lock()
			defer mu.Unlock()
			out[l.Name] = err
		})
	}
	all.Wait()
	return out
}

// Try runs a login at a provider and returns a report for administrators. It returns false if there is no such
// provider.
func (p *Providers) Try(ctx context.Context, t client.ProviderTest) (client.ProviderReport, bool) {
	found := p.selected(t.Name)
	if t.Name == "" || len(found) == 0 {
		return client.ProviderReport{}, false
	}
	report := client.ProviderReport{Steps: []string{}}
	// Names in a directory could contain control characters, which the administrator's terminal would interpret.
	note := func(format string, args ...any) {
		report.Steps = append(report.Steps, strings.Map(func(c rune) rune {
			if unicode.IsControl(c) {
				return '?'
			}
			return c
		}, fmt.Sprintf(format, args...)))
	}
	l := found[0]
	if l.ldap == nil {
		note("%s checks no passwords: users log in there (pier login --oidc)", l.Name)
		return report, true
	}
	user := strings.ToLower(t.User)
	if err := auth.CheckName(user); err != nil {
		note("%v", err)
		return report, true
	}
	c, err := l.login(ctx, loginRequest{user: user, password: t.Password, lookupOnly: t.LookupOnly, note: note})
	switch {
	case errors.Is(err, auth.ErrNoAnswer):
		note("no server of %s answers", l.Name)
	case err != nil:
		note("%v", err)
	default:
		report.OK, report.Name, report.Groups = true, c.Name, c.Groups
	}
	return report, true
}

package apply

import (
	"cmp"
	"slices"

	"pier/images/mirror"
)

// checkPatterns rejects the file's entries whose repository patterns reach outside the namespace,
// or would never apply. A pattern must suit the cluster's present upstreams as well as the planned ones, because the
// node may see it with either.
func (p *planner) checkPatterns() {
	present := validUpstreams(p.current.Upstreams)
	planned := slices.Concat(validUpstreams(p.file.Upstreams), present)

	check := func(kind, name string, patterns ...string) {
		reachErr := p.Namespace.CheckWithin(patterns...)
		plannedErr := planned.CheckPatterns(patterns...)
		presentErr := present.CheckPatterns(patterns...)
		if err := cmp.Or(reachErr, plannedErr, presentErr); err != nil {
			p.reject(Change{Kind: kind, Name: name}, err)
		}
	}

	for _, grant := range p.file.Grants {
		check("grant", grantName(grant), grant.Pattern)
	}
	for _, policy := range p.file.Policies {
		check("policy", policy.Pattern, policy.Pattern)
	}
	for _, entry := range p.file.Allowlist {
		check("allowlist entry", allowlistName(entry), entry.Pattern)
	}
	for _, entry := range p.file.Webhooks {
		check("webhook", entry.Name, entry.Repositories...)
	}
}

// validUpstreams parses upstream entries. It skips the invalid ones, which are reported when the upstreams are planned.
func validUpstreams(entries []Upstream) mirror.Upstreams {
	var valid mirror.Upstreams
	for _, entry := range entries {
		if u, err := entry.parse(); err == nil {
			valid = append(valid, u)
		}
	}

	return valid
}

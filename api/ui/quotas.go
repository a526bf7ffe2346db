package ui

import (
	"slices"

	"pier/api/access/httpguard"
	"pier/api/ui/html"
	"pier/internal/oci"
)

// quotasOn returns those quotas of a repository that are set on one of the given patterns. The visitor must be allowed
// to pull the repository.
func (p *UI) quotasOn(s *httpguard.Session, repo oci.Repo, patterns ...string) ([]html.Quota, error) {
	policies, err := p.catalog.MatchingPolicies(string(repo))
	if err != nil {
		return nil, err
	}

	var quotas []html.Quota
	for _, policy := range policies {
		if policy.Quota == 0 || !slices.Contains(patterns, policy.Pattern) {
			continue
		}

		if !s.MaySeeUsage(policy.Pattern, string(repo)) {
			quotas = append(quotas, html.Quota{Pattern: policy.Pattern, Limit: policy.Quota, UsageHidden: true})
			continue
		}

		mirrored, err := p.catalog.MirroredUsage(policy.Key())
		if err != nil {
			return nil, err
		}

		quota := html.Quota{Pattern: policy.Pattern, Used: policy.Used - mirrored, Mirrored: mirrored, Limit: policy.Quota}
		quotas = append(quotas, quota)
	}
	return quotas, nil
}

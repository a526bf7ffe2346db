package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"pier/api/access/accounts"
	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
	"pier/images/mirror"
	"pier/internal/oci"
	"pier/internal/pattern"
	"pier/internal/spelling"
)

// These limits bound the search for similar patterns in a large registry. Beyond them, warnings have no suggestion.
const (
	maxSuggestions          = 10
	maxComparedRepositories = 10_000
)

// maxWiderGrants is how many grants the warning about wider grants names.
const maxWiderGrants = 3

// grantChecker finds the groups and patterns in grants that match nothing. Such grants are valid, because permissions
// are often granted before a team's first push.
type grantChecker struct{ accessGuard }

func (c grantChecker) routes() []route {
	return []route{callRoute(client.CheckGrants, latest(c.checkStored))}
}

func (c grantChecker) checkStored(
	ctx context.Context, s *httpguard.Session, in client.SubjectRequest,
) ([]client.GrantWarning, error) {
	stored, err := c.state.Access()
	if err != nil {
		return nil, err
	}

	isForOther := func(grant client.Grant) bool { return grant.Subject != in.Subject }
	return c.check(ctx, s, slices.DeleteFunc(accounts.ManagedGrants(s, stored), isForOther))
}

// warn adds the warnings about one subject's new grants to the response. The grants are already stored, so a failed
// check doesn't fail the request.
func (c grantChecker) warn(ctx context.Context, s *httpguard.Session, added ...fsm.Grant) {
	warnings, _ := c.check(ctx, s, convertAll(added, accounts.DescribeGrant))
	for _, warning := range warnings {
		s.Warn(warning.String())
	}

	for _, grant := range added {
		// Only administrators may see the grants that reach outside a namespace.
		if grant.Right == auth.Owner.String() && s.IsAdmin() {
			c.warnOfExistingAccess(s, grant)
		}
	}
}

// warnOfNewNamespace is like warn for the first owner of a namespace, which isn't expected to have repositories yet.
func (c grantChecker) warnOfNewNamespace(ctx context.Context, s *httpguard.Session, owner client.Grant) {
	warnings, _ := c.check(ctx, s, []client.Grant{owner})
	for _, warning := range warnings {
		if warning.Group != "" {
			s.Advise([]string{warning.String()}, "")
		}
	}

	c.checkAccount(s, owner.Subject)
	c.warnOfExistingAccess(s, accounts.StoredGrant(owner))
}

// warnOfExistingAccess says who else can get into a new owner's namespace. An earlier team may have left credentials.
func (c grantChecker) warnOfExistingAccess(s *httpguard.Session, owner fsm.Grant) {
	c.warnOfWiderGrants(s, owner)

	// A grant on behalf of the current owners doesn't hand the namespace over.
	if s.Request.Object.Namespace == "" {
		namespace, _ := pattern.Pattern(owner.Pattern).Namespace()
		c.accounts.AdviseOnCredentials(s, nil, namespace)
	}
}

// warnOfWiderGrants adds a warning to the response if others have access to an owner's namespace through grants that
// the owner can't revoke.
func (c grantChecker) warnOfWiderGrants(s *httpguard.Session, owner fsm.Grant) {
	stored, err := c.state.Access()
	if err != nil {
		return
	}

	wider := widerGrants(stored.Grants, owner)
	if len(wider) == 0 {
		return
	}

	if more := len(wider) - maxWiderGrants; more > 0 {
		wider = append(wider[:maxWiderGrants], fmt.Sprintf("and %d more", more))
	}
	s.Warn(fmt.Sprintf("wider grants also apply in %s: %s; review them with `pier access ls`",
		owner.Pattern, strings.Join(wider, ", ")))
}

// widerGrants describes the grants to other subjects that apply both inside and outside an owner's namespace. It omits
// the grants for operating the cluster, which can't be narrowed.
func widerGrants(all []fsm.Grant, owner fsm.Grant) []string {
	namespace, _ := pattern.Pattern(owner.Pattern).Namespace()
	clusterRights := []string{auth.Admin.String(), auth.Backup.String(), auth.Monitor.String()}

	var wider []string
	for _, grant := range all {
		operatesCluster := grant.Pattern == pattern.All && slices.Contains(clusterRights, grant.Right)
		if operatesCluster || grant.Subject == owner.Subject || namespace.Contains(grant.Pattern) {
			continue
		}

		if len(namespace.Narrow(pattern.Pattern(grant.Pattern))) > 0 {
			wider = append(wider, grant.Subject+" "+grant.Right+" "+grant.Pattern)
		}
	}

	return wider
}

// check returns the warnings about grants that all have the same subject.
func (c grantChecker) check(
	ctx context.Context, s *httpguard.Session, checked []client.Grant,
) ([]client.GrantWarning, error) {
	warnings := []client.GrantWarning{}
	if len(checked) == 0 {
		return warnings, nil
	}

	if name, isGroup := strings.CutPrefix(checked[0].Subject, fsm.SubjectGroup); isGroup {
		all, err := c.accounts.Groups(ctx)
		if err != nil {
			return nil, err
		}
		if warning, isSuspect := checkGroup(s, all, name); isSuspect {
			warnings = append(warnings, warning)
		}
	}

	patterns := convertAll(checked, func(grant client.Grant) string { return grant.Pattern })
	unmatched, err := unmatchedPatterns(ctx, s, c.mirror.Upstreams(), patterns)
	return append(warnings, unmatched...), err
}

// warnOfUnmatched adds warnings about patterns that match nothing to the response, unless the check fails.
func warnOfUnmatched(ctx context.Context, s *httpguard.Session, upstreams mirror.Upstreams, patterns ...string) {
	warnings, _ := unmatchedPatterns(ctx, s, upstreams, patterns)
	for _, warning := range warnings {
		s.Warn(warning.String())
	}
}

// unmatchedPatterns returns a warning for each pattern that matches no repository that the caller manages. It skips
// the patterns that an upstream covers, because mirrored repositories appear only with their first pull or sync.
func unmatchedPatterns(
	ctx context.Context, s *httpguard.Session, upstreams mirror.Upstreams, patterns []string,
) ([]client.GrantWarning, error) {
	var warnings []client.GrantWarning
	for _, text := range slices.Compact(slices.Sorted(slices.Values(patterns))) {
		matches, err := managedRepositories(ctx, s, text, 1)
		if err != nil {
			return nil, err
		}
		if len(matches) > 0 || text == pattern.All || upstreams.CoversPattern(text) {
			continue
		}

		warning := client.GrantWarning{Pattern: text}
		if len(warnings) < maxSuggestions {
			warning.Suggestion = suggestPattern(ctx, s, text)
		}
		warnings = append(warnings, warning)
	}

	return warnings, nil
}

// checkGroup reports whether the named group seems to be empty. Pier can't list the members that an identity provider
// assigns, so it doubts such a group only if the name resembles that of a group with known members.
func checkGroup(s *httpguard.Session, all []client.Group, name string) (warning client.GrantWarning, isSuspect bool) {
	i := slices.IndexFunc(all, func(group client.Group) bool { return group.Name == name })
	if i < 0 || len(all[i].Members) > 0 {
		return client.GrantWarning{}, false
	}
	isExternal := len(all[i].Providers) > 0

	isManaged := func(grant client.Grant) bool { return s.Manages(grant.Pattern) }
	known := slices.Clone(s.Caller().Groups)
	for _, group := range all {
		isVisible := s.IsAdmin() || slices.ContainsFunc(group.Grants, isManaged)
		isLikelier := len(group.Members) > 0 || (!isExternal && len(group.Providers) > 0)
		if isVisible && isLikelier {
			known = append(known, group.Name)
		}
	}

	similar := spelling.Correct(name, known...)
	if similar == name || (isExternal && similar == "") {
		return client.GrantWarning{}, false
	}
	return client.GrantWarning{Group: name, Suggestion: similar}, true
}

// suggestPattern returns a similar pattern that matches a repository, or "" if it finds none.
func suggestPattern(ctx context.Context, s *httpguard.Session, text string) string {
	for _, other := range otherWildcards(text) {
		if matches, _ := managedRepositories(ctx, s, other, 1); len(matches) > 0 {
			return other
		}
	}

	repos, _ := managedRepositories(ctx, s, pattern.All, maxComparedRepositories)
	return respell(text, repos...)
}

// managedRepositories returns up to limit repositories that match a pattern, and that the caller administers or owns.
func managedRepositories(ctx context.Context, s *httpguard.Session, text string, limit int) ([]string, error) {
	var names []string
	err := s.EachRepository(ctx, text, "", func(repo oci.Repo) (bool, error) {
		if s.Manages(string(repo)) {
			names = append(names, string(repo))
		}
		return len(names) < limit, nil
	})
	return names, err
}

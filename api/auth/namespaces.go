package auth

import (
	"slices"

	"pier/internal/pattern"
)

// OwnedNamespace returns the namespace that a grant makes its subject an owner of, given the grant's permission and
// pattern. It returns false for any other permission.
func OwnedNamespace(right, repositories string) (pattern.Namespace, bool) {
	if right != Owner.String() {
		return "", false
	}
	return pattern.Pattern(repositories).Namespace()
}

// Namespaces returns the sorted namespaces on which the caller has been granted the Owner permission. Like other
// administration, managing a namespace needs access control to be on, and an access token needs the cluster scope.
func (p *Permissions) Namespaces(caller Caller) []pattern.Namespace {
	inScope := caller.Scope == nil || caller.Scope.Cluster
	if p.open || !inScope || !caller.permits(Admin) {
		return nil
	}

	var namespaces []pattern.Namespace
	for _, subject := range caller.Subjects() {
		namespaces = append(namespaces, p.owned[subject]...)
	}

	slices.Sort(namespaces)
	return slices.Compact(namespaces)
}

// Owns reports whether the caller may manage what belongs to a namespace. Administrators may manage every namespace,
// including the empty one. An owner may also manage the namespaces that are nested in their own.
func (p *Permissions) Owns(caller Caller, namespace pattern.Namespace) bool {
	includes := func(owned pattern.Namespace) bool { return owned.Includes(namespace) }
	return p.IsAdmin(caller) || slices.ContainsFunc(p.Namespaces(caller), includes)
}

// HasOwner reports whether a repository or pattern lies in a namespace on which anyone has the Owner permission. It
// returns false while access control is off.
func (p *Permissions) HasOwner(nameOrPattern string) bool {
	if p.open {
		return false
	}

	contains := func(namespace pattern.Namespace) bool { return namespace.Contains(nameOrPattern) }
	for _, namespaces := range p.owned {
		if slices.ContainsFunc(namespaces, contains) {
			return true
		}
	}
	return false
}

// OwnsAny reports whether the caller is an administrator, or owns at least one namespace.
func (p *Permissions) OwnsAny(caller Caller) bool {
	return p.IsAdmin(caller) || len(p.Namespaces(caller)) > 0
}

// reaches reports whether any grant could give the caller a permission on a repository or pattern. Outside its
// namespace, a namespace's robot can only pull. Even that takes a grant to "authenticated" or "anonymous", because
// NewPermissions has dropped the robot's groups, and its own grants that reach outside.
func (p *Permissions) reaches(caller Caller, want Right, nameOrPattern string) bool {
	return want == Pull || caller.Kind != KindRobot || p.principals[caller.Name].Namespace.Contains(nameOrPattern)
}

// WithDelegatedGroups returns a copy of p that knows which groups have grants only from owners. groups maps each such
// group to the top-level namespaces of its grants.
func (p *Permissions) WithDelegatedGroups(groups map[string][]pattern.Namespace) *Permissions {
	result := *p
	result.delegatedGroups = make(map[string][]pattern.Namespace, len(groups))
	for group, namespaces := range groups {
		result.delegatedGroups[group] = slices.Compact(slices.Sorted(slices.Values(namespaces)))
	}
	return &result
}

// prioritize sorts a user's groups so that one owner's grants can't crowd the others out of a token. The groups with a
// grant from an administrator come first, and then the namespaces take turns.
func (p *Permissions) prioritize(groups []string) {
	turns := map[pattern.Namespace]int{}
	rank := map[string]int{}

	for _, group := range groups {
		for _, namespace := range p.delegatedGroups[group] {
			turns[namespace]++
			if rank[group] == 0 || turns[namespace] < rank[group] {
				rank[group] = turns[namespace]
			}
		}
	}

	slices.SortStableFunc(groups, func(a, b string) int { return rank[a] - rank[b] })
}

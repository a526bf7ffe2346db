package auth

import (
	"cmp"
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
	return !p.open && p.NamespaceOf(nameOrPattern) != ""
}

// NamespaceOf returns the innermost namespace that has an owner and contains a repository or pattern, or "".
func (p *Permissions) NamespaceOf(nameOrPattern string) pattern.Namespace {
	return pattern.Innermost(p.namespaces, nameOrPattern)
}

// IsNamespace reports whether anyone has the Owner permission on exactly this namespace.
func (p *Permissions) IsNamespace(namespace pattern.Namespace) bool {
	_, exists := p.namespaces[namespace]
	return exists
}

// TeamOf returns the namespace against whose limits the objects of a namespace count: the outermost one around it
// that an administrator has given to an owner, or else the top-level one. Owners therefore gain nothing by nesting.
func (p *Permissions) TeamOf(namespace pattern.Namespace) pattern.Namespace {
	for end, character := range namespace + "/" {
		if character == '/' && p.namespaces[namespace[:end]] {
			return namespace[:end]
		}
	}
	return pattern.TopLevel(string(namespace))
}

// AllowanceOf returns the name under which a user's or robot's requests share a node's resources. A team's robots and
// the owners whom an administrator has named share one allowance. Everyone else has their own, so that an owner can't
// slow someone down by making them a fellow owner. So do the owners of several teams.
func (p *Permissions) AllowanceOf(caller Caller) string {
	if home := p.principals[caller.Name].Namespace; home != "" {
		return string(p.TeamOf(home).Pattern())
	}

	var team pattern.Namespace
	for _, subject := range caller.Subjects() {
		for _, namespace := range p.memberships[subject] {
			team = cmp.Or(team, p.TeamOf(namespace))
			if !team.Includes(namespace) {
				return caller.Name
			}
		}
	}

	if team == "" || p.IsAdmin(caller.Unlimited()) {
		return caller.Name
	}
	return string(team.Pattern())
}

// IsAssigned reports whether a grant from an administrator gives the caller a permission on a repository. It ignores
// the restrictions of the caller's token.
func (p *Permissions) IsAssigned(caller Caller, want Right, repo string) bool {
	byAdministrators := Permissions{principals: p.principals, grants: p.assigned}
	_, ok := byAdministrators.find(caller, want, repo)
	return ok
}

// Exempts reports whether the caller's permission to push or to scan lets it read images that lack a signature.
// ofAdministrators says whether the administrators' policies require that signature.
//
// An owner's grant to everybody exempts nobody. Nor can an owner exempt a robot from outside the team, such as that of
// a production cluster, from the administrators' rules.
func (p *Permissions) Exempts(caller Caller, right Right, repo string, ofAdministrators bool) bool {
	if _, ok := p.Decide(caller.Unlimited(), right, repo); !ok {
		return false
	}
	if p.open || p.IsAssigned(caller, right, repo) {
		return true
	}

	isOutsideRobot := caller.Kind == KindRobot && p.principals[caller.Name].Namespace == ""
	if isOutsideRobot && ofAdministrators {
		return false
	}

	_, isNamed := p.findOwn(caller, right, repo)
	return isNamed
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

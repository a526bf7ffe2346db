package auth

import (
	"slices"

	"pier/internal/pattern"
)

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

// Team returns the outermost namespace that has an owner and includes the given one, or else the given namespace.
// Limits apply to the team as a whole, because its owners can make up any number of nested namespaces.
func (p *Permissions) Team(namespace pattern.Namespace) pattern.Namespace {
	team := namespace
	for _, namespaces := range p.owned {
		for _, owned := range namespaces {
			if owned.Includes(team) {
				team = owned
			}
		}
	}
	return team
}

// OwnsAny reports whether the caller is an administrator, or owns at least one namespace.
func (p *Permissions) OwnsAny(caller Caller) bool {
	return p.IsAdmin(caller) || len(p.Namespaces(caller)) > 0
}

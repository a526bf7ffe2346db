package accounts

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/pattern"
)

// TeamOf returns the namespace against whose limits a new object counts, which is empty for the administrators'
// objects. It also returns the error of CheckNamespaceExists.
func TeamOf(ctx context.Context, s Session, namespace pattern.Namespace) (pattern.Namespace, error) {
	if namespace == "" {
		return "", nil
	}

	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return "", err
	}
	return snapshot.Permissions.TeamOf(namespace), CheckNamespaceExists(s, snapshot, namespace)
}

// CheckNamespaceExists keeps owners from making up nested namespaces.
func CheckNamespaceExists(s Session, snapshot *Snapshot, namespace pattern.Namespace) error {
	if !s.IsTenant() || snapshot.Permissions.IsNamespace(namespace) {
		return nil
	}
	return model.Blame("namespace", forbidden(
		"there is no namespace %s; use your own namespace, or ask an administrator to run `pier namespace add`", namespace))
}

// checkCount returns an error if adding objects would exceed one of a namespace's limits. existing holds the namespace
// or pattern of each object that counts.
func checkCount(
	snapshot *Snapshot, namespace pattern.Namespace, existing []string, added, limit int, what string,
) error {
	outer := snapshot.Permissions.TeamOf(namespace)

	count := added
	for _, place := range existing {
		if outer.Includes(pattern.Namespace(place)) {
			count++
		}
	}

	if added > 0 && count > limit {
		return conflict("the namespace %s can have at most %d %s; remove some first", outer, limit, what)
	}
	return nil
}

// checkNewNamespace refuses a grant that would create a namespace, unless the caller may create that namespace.
func checkNewNamespace(s Session, snapshot *Snapshot, grants ...fsm.Grant) error {
	for _, grant := range grants {
		owned, ok := auth.OwnedNamespace(grant.Right, grant.Pattern)
		if !ok || snapshot.Permissions.IsNamespace(owned) {
			continue
		}

		if err := CheckNamespaceExists(s, snapshot, owned); err != nil {
			return err
		}
		if err := CheckNamespaceDepth(owned); err != nil {
			return invalid(err)
		}
	}
	return nil
}

// CheckNamespaceDepth returns an error if a namespace has more than auth.MaxNamespaceDepth segments.
func CheckNamespaceDepth(namespace pattern.Namespace) error {
	if strings.Count(string(namespace), "/") >= auth.MaxNamespaceDepth {
		return model.Blame("pattern",
			fmt.Errorf("the namespace %s is nested too deeply; use at most %d segments", namespace, auth.MaxNamespaceDepth))
	}
	return nil
}

// checkOwnersGrants returns an error unless the caller may add grants on behalf of a namespace. The grants that
// administrators have made don't count toward its limit.
func checkOwnersGrants(s Session, snapshot *Snapshot, namespace pattern.Namespace, added ...fsm.Grant) error {
	for _, grant := range added {
		// Such a grant would outlive the membership that has made the caller an owner.
		if grant.Subject == s.Caller().Name && s.IsTenant() {
			return model.Blame("subject", forbidden(
				"owners can't grant permissions to their own account; as an owner, you already have them all"))
		}
		if err := pattern.Pattern(grant.Pattern).CheckShallow(); err != nil {
			return model.Blame("pattern", invalid(err))
		}
	}

	if err := checkNewNamespace(s, snapshot, added...); err != nil {
		return err
	}
	if err := checkKeepsOwners(s, added...); err != nil {
		return err
	}

	var patterns []string
	for _, grant := range snapshot.Stored.Grants {
		if snapshot.Stored.IsDelegated(grant) {
			patterns = append(patterns, grant.Pattern)
		}
	}
	return checkCount(snapshot, namespace, patterns, len(added), auth.MaxNamespaceGrants, "grants")
}

// CheckSharedWildcards returns an error if an owner's grant, which may already be stored, has wildcards that exceed
// auth.MaxSharedWildcards.
func CheckSharedWildcards(snapshot *Snapshot, grant fsm.Grant) error {
	wildcardsOf := func(g fsm.Grant) int {
		if NamespaceOfAccount(snapshot.Stored, g.Subject) != "" {
			return 0
		}
		return pattern.Pattern(g.Pattern).Wildcards()
	}

	count := wildcardsOf(grant)
	if count == 0 {
		return nil
	}

	// The text between two wildcards has to be searched for in each name of another team's listing.
	for segment := range strings.SplitSeq(grant.Pattern, "/") {
		if pattern.Pattern(segment).Wildcards() > 1 {
			return model.Blame("pattern",
				invalidf("use * only once in each segment, unless the grant is for one of the team's robots"))
		}
	}

	team := snapshot.Permissions.TeamOf(pattern.Namespace(grant.Pattern))
	for _, other := range snapshot.Stored.Grants {
		if other != grant && team.Contains(other.Pattern) && snapshot.Stored.IsDelegated(other) {
			count += wildcardsOf(other)
		}
	}

	if count > auth.MaxSharedWildcards {
		return model.Blame("pattern",
			conflict("the grants of %s can use * at most %d times, apart from those to its own robots; "+
				"name a repository, or use PREFIX/**", team, auth.MaxSharedWildcards))
	}
	return nil
}

// NamespaceOfAccount returns the namespace of a robot. It is empty for users, administrators' robots and unknown names.
func NamespaceOfAccount(stored fsm.Access, name string) pattern.Namespace {
	return pattern.Namespace(stored.RobotNamespaces[name])
}

// actOnAccount declares that a request changes a user or robot. To an owner, every account other than the robots of
// their namespaces looks like one that doesn't exist. A robot may not change an owner.
func actOnAccount(s Session, stored fsm.Access, name string) error {
	namespace := NamespaceOfAccount(stored, name)
	if !s.Owns(namespace) {
		return fsm.ErrPrincipalUnknown
	}
	if err := s.ActIn(namespace); err != nil {
		return err
	}
	return checkMayChangeRobots(s, stored, name)
}

// checkRobotReach refuses a grant that would give a namespace's robot a permission outside the namespace.
func checkRobotReach(s Session, stored fsm.Access, grant fsm.Grant) error {
	home := NamespaceOfAccount(stored, grant.Subject)
	switch {
	case home.Contains(grant.Pattern):
		return nil
	case !s.Owns(home):
		return fsm.ErrPrincipalUnknown
	}

	return model.Blame("pattern", forbidden(
		"the robot %s belongs to the namespace %s, and can't have permissions outside %s; use another robot",
		grant.Subject, home, home.Pattern()))
}

// ConfineGrant describes what a grant allows an account that belongs to the namespace home, which may be empty.
func ConfineGrant(grant client.Grant, home pattern.Namespace) []client.Grant {
	if home.Contains(grant.Pattern) {
		return []client.Grant{grant}
	}

	right, _ := auth.ParseRight(grant.Right)
	if !auth.IsEverybody(grant.Subject) || right.IsClusterWide() {
		return nil
	}

	var parts []client.Grant
	if right.Includes(auth.Pull) {
		parts = append(parts, client.Grant{Subject: grant.Subject, Right: auth.Pull.String(), Pattern: grant.Pattern})
	}
	if right != auth.Pull {
		for _, inside := range home.Narrow(pattern.Pattern(grant.Pattern)) {
			parts = append(parts, client.Grant{Subject: grant.Subject, Right: grant.Right, Pattern: string(inside)})
		}
	}
	return parts
}

// checkRobotName refuses names that a new robot of a namespace could take away from someone else.
func checkRobotName(ctx context.Context, s Session, state *fsm.State, namespace pattern.Namespace, name string) error {
	if err := auth.CheckRobotName(namespace, name); err != nil {
		return model.Blame("name", invalid(err))
	}

	isAccount, accountErr := s.IsAccountName(ctx, name)
	lists, listsErr := images.InUseLists(state)
	if err := errors.Join(accountErr, listsErr); err != nil {
		return err
	}

	isList := slices.ContainsFunc(lists, func(list images.InUseList) bool { return list.Name == name })
	if isAccount || isList {
		return errNameUnavailable(name)
	}
	return nil
}

// CheckLongestPrefix refuses a name for a new robot, trust rule or webhook if another owned namespace has a longer
// prefix of it. For example, pay-ments-ci belongs to the namespace pay-ments rather than to pay. Only the namespaces
// that administrators have assigned count, because an owner could make up pay/ments.
func CheckLongestPrefix(stored fsm.Access, namespace pattern.Namespace, name string) error {
	if namespace == "" {
		return nil
	}

	own := len(pattern.TopLevel(string(namespace)).NamePrefix())
	longest := 0
	for _, grant := range stored.Grants {
		owned, ok := auth.OwnedNamespace(grant.Right, grant.Pattern)
		if !ok || !strings.HasPrefix(name, owned.NamePrefix()) || stored.IsDelegated(grant) {
			continue
		}

		longest = max(longest, len(owned.NamePrefix()))
		if owned.Includes(namespace) {
			own = max(own, len(owned.NamePrefix()))
		}
	}

	if longest > own {
		return errNameUnavailable(name)
	}
	return nil
}

// errNameUnavailable doesn't say what has the name, because that may lie outside the caller's namespace.
func errNameUnavailable(name string) error {
	return model.Blame("name", conflict("the name %s is already taken or reserved; choose another one", name))
}

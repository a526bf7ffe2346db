package httpguard

import (
	"slices"

	"pier/api/access/auth"
	"pier/fsm"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// MayLoosen reports whether the caller may move a repository away from the rules of a namespace's policies, or from
// those of the administrators if the namespace is empty.
//
// Those who manage the rules may, and so may those to whom an administrator has granted admin or delete. No permission
// that stems from an owner is enough, because owners could otherwise grant it to themselves or to a robot.
func (s *Session) MayLoosen(rulesOf pattern.Namespace, repo oci.Repo) bool {
	if s.snapshot == nil {
		return s.IsOperator()
	}

	permissions := s.snapshot.Permissions
	if !permissions.On() || permissions.Owns(s.caller.Unlimited(), rulesOf) {
		return true
	}

	stored := s.snapshot.Stored
	if stored.RobotNamespaces[s.caller.Name] != "" {
		return false
	}

	// Only admin lets a rename take immutable tags along, so an administrator's grant of delete doesn't vouch for it.
	used := auth.Delete
	if s.MayAdmin(repo) {
		used = auth.Admin
	}

	subjects := s.caller.Subjects()
	return slices.ContainsFunc(stored.Grants, func(grant fsm.Grant) bool {
		suffices := grant.Right == used.String() || grant.Right == auth.Admin.String()
		applies := slices.Contains(subjects, grant.Subject) && pattern.Pattern(grant.Pattern).Match(string(repo))
		return suffices && applies && !stored.IsDelegated(grant)
	})
}

// MayOverride reports whether the caller may remove the tags that the policies of a namespace make immutable, or those
// of the administrators if the namespace is empty. An admin permission that stems from an owner overrides only the
// rules of the repository's own team.
func (s *Session) MayOverride(rulesOf pattern.Namespace, repo oci.Repo) bool {
	if s.snapshot == nil || !s.MayAdmin(repo) {
		return s.IsOperator()
	}

	isOwnTeam := rulesOf != "" && s.snapshot.Permissions.NamespaceOf(string(repo)).Includes(rulesOf)
	return isOwnTeam || s.MayLoosen(rulesOf, repo)
}

// MayReadUnsigned reports whether a signature policy only warns the caller. Signing an image requires reading it, and
// images are often scanned before they are signed. See auth.Permissions.Exempts for ofAdministrators.
func (s *Session) MayReadUnsigned(repo oci.Repo, scanning, ofAdministrators bool) bool {
	if s.snapshot == nil {
		return s.IsOperator()
	}

	right := auth.Push
	if scanning {
		right = auth.Scan
	}
	return s.snapshot.Permissions.Exempts(s.caller, right, string(repo), ofAdministrators)
}

// IsTenant reports whether access control is on, and the caller isn't an administrator of the registry.
func (s *Session) IsTenant() bool {
	return s.snapshot != nil && s.snapshot.Permissions.On() && !s.snapshot.Permissions.IsAdmin(s.caller.Unlimited())
}

// MaySeePolicy reports whether a policy with the given pattern applies to any repository that the caller manages. While
// access control is off, it returns true for every caller.
func (s *Session) MaySeePolicy(policyPattern string) bool {
	isCovered := func(owned pattern.Namespace) bool {
		return slices.Contains(fsm.PatternsOf(oci.Repo(owned.Pattern())), policyPattern)
	}

	accessControlOff := s.snapshot != nil && !s.snapshot.Permissions.On()
	return accessControlOff || s.Manages(policyPattern) || slices.ContainsFunc(s.Namespaces(), isCovered)
}

// MaySeeUsage reports whether a caller who asks about a repository or pattern may learn how much storage all
// repositories of a policy occupy. Owners and their teams see only the usage of what they may pull.
func (s *Session) MaySeeUsage(policyPattern, askedAbout string) bool {
	if s.snapshot == nil || s.MayPullAll() {
		return s.MayPullAll()
	}

	isInTeam := len(s.Namespaces()) > 0 || s.snapshot.Permissions.HasOwner(askedAbout)
	mayPullPattern := policyPattern != pattern.All && s.MayPull(oci.Repo(policyPattern))
	return !isInTeam || mayPullPattern
}

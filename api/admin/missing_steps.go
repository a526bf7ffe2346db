package admin

import (
	"context"
	"fmt"
	"slices"

	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
)

// These are the steps that give an account or a group its first permission.
const (
	stepGrant = "%s has no permissions yet; grant one with `pier access grant %s pull PATTERN`"
	// This text names no user, so that an import prints it only once.
	stepGrantImported = "the imported users have no permissions yet; put them in a group with `pier group add`, " +
		"then run `pier access grant group:NAME push PATTERN`"
)

// nameMissingStep tells the user of a command or a form what a new object still needs in order to work.
func nameMissingStep(s *httpguard.Session, step string) {
	s.Request.Advice = append(s.Request.Advice, step)
	s.Warn(client.MissingStep + step)
}

// grantStep says how to give a subject its first permission.
func grantStep(subject string) string { return fmt.Sprintf(stepGrant, subject, subject) }

// lacksPermissions reports whether logging in would give an account with these groups no more than anonymous access.
// The caller has already stored its change, so a failed check counts as false.
func (g accessGuard) lacksPermissions(name string, groups []string) bool {
	snapshot, err := g.access.Snapshot()
	if err != nil || !snapshot.Permissions.On() {
		return false
	}

	account, _ := snapshot.Permissions.Find(name)
	caller := auth.Caller{Kind: auth.KindUser, Name: name, Groups: slices.Concat(account.Groups, groups)}
	needsLogin := func(grant client.Grant) bool { return grant.Subject != auth.Anonymous }
	return !slices.ContainsFunc(grantsTo(caller, snapshot), needsLogin)
}

// checkNewUser names the grant that a new user lacks. A provider's users may get their groups when they log in.
func (g accessGuard) checkNewUser(s *httpguard.Session, user client.UserRequest) {
	if user.Provider != "" || !g.lacksPermissions(user.Name, user.Groups) {
		return
	}

	switch {
	case len(user.Groups) > 0:
		nameMissingStep(s, grantStep(auth.GroupSubject(user.Groups[0])))
	case user.Hash != "":
		nameMissingStep(s, stepGrantImported)
	default:
		nameMissingStep(s, grantStep(user.Name))
	}
}

// checkAccount names what keeps an account from using a new credential or grant. It ignores groups, and the accounts
// that the caller doesn't manage.
func (g accessGuard) checkAccount(s *httpguard.Session, name string, added ...fsm.Grant) {
	snapshot, err := g.access.Snapshot()
	if err != nil {
		return
	}

	perms := snapshot.Permissions
	if account, exists := perms.Find(name); !exists || !s.Owns(account.Namespace) {
		return
	}

	caller, isActive := perms.Active(name, g.access.Now())
	deletesWithoutPull := func(grant fsm.Grant) bool {
		_, mayPull := perms.Decide(caller, auth.Pull, grant.Pattern)
		return grant.Right == auth.Delete.String() && !mayPull
	}

	switch {
	case !isActive:
		const step = "%s can't log in; enable the account, extend its lifetime, or add its provider again"
		nameMissingStep(s, fmt.Sprintf(step, name))
	case g.lacksPermissions(name, nil):
		nameMissingStep(s, grantStep(name))
	case caller.Provider == "" && slices.ContainsFunc(added, deletesWithoutPull):
		nameMissingStep(s, "deleting also needs the pull permission; grant it on the same pattern")
	}
}

// checkNewProvider names the missing grant if no group that a provider can assign would give its users a permission.
func (g accessGuard) checkNewProvider(ctx context.Context, s *httpguard.Session, name string) {
	groups, err := g.accounts.Groups(ctx)
	givesAccess := func(group client.Group) bool { return len(group.Grants) > 0 && slices.Contains(group.Providers, name) }

	if err == nil && !slices.ContainsFunc(groups, givesAccess) && g.lacksPermissions("", nil) {
		nameMissingStep(s, "new users of this provider will have no permissions; grant some with `pier access grant`")
	}
}

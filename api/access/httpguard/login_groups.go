package httpguard

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/fsm"
	"pier/internal/late"
)

// recordGroupsTimeout limits how long a login waits for a quorum to record the user's groups.
const recordGroupsTimeout = 3 * time.Second

// recordGroups stores the groups that a provider has just reported for a user, so that the user's earlier sessions
// lose all others. A failure is only logged, because logins must work without a quorum, and the next one tries again.
// before is a snapshot from before the provider was asked.
func (b bindings) recordGroups(ctx context.Context, before *Snapshot, user auth.Caller) {
	b.recordBriefly(ctx, user, func(snap *Snapshot) fsm.Command { return b.recordGroupsCommand(before, snap, user) })
}

// groupsToStore returns which of the reported groups may replace the stored ones. If those have changed since the
// provider was asked, another login may have had a newer response, so the report can only take groups away.
func groupsToStore(reported, storedBefore, storedNow []string) []string {
	if slices.Equal(storedBefore, storedNow) {
		return reported
	}

	isLost := func(group string) bool { return !slices.Contains(storedNow, group) }
	return slices.DeleteFunc(slices.Clone(reported), isLost)
}

// logOutIfExcluded revokes a user's sessions and tokens if the error of a login shows that the user has left the
// required groups. As in recordGroups, a failure is only logged.
func (b bindings) logOutIfExcluded(ctx context.Context, loginErr error) {
	excluded, ok := errors.AsType[*sso.ExcludedError](loginErr)
	if !ok {
		return
	}

	b.recordBriefly(ctx, excluded.User, func(snap *Snapshot) fsm.Command {
		user, _ := snap.Permissions.FromProvider(excluded.User, b.control.Now())
		account, _ := snap.Permissions.Find(user.Name)
		if isLoggedOut := account.LoginGroups == nil && len(account.Tokens) == 0; isLoggedOut {
			return nil
		}
		return fsm.LogOutUser{Name: user.Name}
	})
}

// recordBriefly is like record, but waits for a quorum only if there is something to record, and not for long.
func (b bindings) recordBriefly(ctx context.Context, user auth.Caller, nextCommand func(*Snapshot) fsm.Command) {
	snap, err := b.control.Snapshot()
	if err != nil || nextCommand(snap) == nil {
		return
	}

	// Users must not be able to keep a group by disconnecting.
	ctx, cancel := context.WithTimeout(late.Finish(ctx), recordGroupsTimeout)
	defer cancel()

	if err := b.record(ctx, user.Name, nextCommand); err != nil {
		b.control.logger.Warn("can't update the groups of a user's sessions", "user", user.Name, "err", err)
	}
}

// recordGroupsCommand returns nil if the groups are up to date, or if the user has no active account.
func (b bindings) recordGroupsCommand(before, snap *Snapshot, user auth.Caller) fsm.Command {
	account, ok := snap.Permissions.FromProvider(user, b.control.Now())
	if !ok || account.Generation == 0 {
		return nil
	}

	earlier := before.Stored.LoginGroups[account.Name]
	recorded, found := snap.Stored.LoginGroups[account.Name]
	reported := snap.Permissions.LoginGroups(user.Groups)

	groups := strings.Join(groupsToStore(reported, strings.Fields(earlier), strings.Fields(recorded)), " ")
	if found && recorded == groups {
		return nil
	}

	return fsm.RecordLoginGroups{User: account.Name, Groups: groups}
}

// directories records the groups in every response of an LDAP directory. It sits below the password cache, so that a
// cached login can't bring a lost group back.
type directories struct {
	users    auth.ExternalUsers
	bindings bindings
}

// Check implements auth.ExternalUsers.
func (d directories) Check(ctx context.Context, provider, name, password string) (auth.Caller, error) {
	return d.ask(ctx, func() (auth.Caller, error) { return d.users.Check(ctx, provider, name, password) })
}

// Revalidate implements auth.ExternalUsers.
func (d directories) Revalidate(ctx context.Context, caller auth.Caller) (auth.Caller, error) {
	return d.ask(ctx, func() (auth.Caller, error) { return d.users.Revalidate(ctx, caller) })
}

// ask makes a request to a directory, and records what the response says about the user.
func (d directories) ask(ctx context.Context, request func() (auth.Caller, error)) (auth.Caller, error) {
	before, err := d.bindings.control.Snapshot()
	if err != nil {
		return auth.Caller{}, err
	}

	user, err := request()
	if err == nil {
		d.bindings.recordGroups(ctx, before, user)
	}
	d.bindings.logOutIfExcluded(ctx, err)
	return user, err
}

package accounts

import (
	"slices"
	"time"

	"pier/api/access/auth"
	"pier/fsm"
)

// A robot may manage a namespace, for example with `pier apply`. The rules in this file ensure that whoever steals its
// secret stops being an owner once the robot expires, is disabled or gets a new secret.

// isOwnerRobot reports whether the caller of a call for owners is a robot that doesn't administer the registry.
func isOwnerRobot(s Session) bool {
	return s.Caller().Kind == auth.KindRobot && s.IsTenant()
}

// checkKeepsOwners refuses a robot that adds or revokes grants, if one of them makes its subject an owner.
func checkKeepsOwners(s Session, grants ...fsm.Grant) error {
	for _, grant := range grants {
		if grant.Right == auth.Owner.String() && isOwnerRobot(s) {
			return forbidden(
				"a robot can't create, change or remove the owner %s; ask a user who owns %s, or an administrator",
				grant.Subject, grant.Pattern)
		}
	}
	return nil
}

// checkMayChangeRobots refuses a robot that changes the account or the trust rules of an owner, including its own.
// The names are those of a namespace's robots, which can't become owners through a group.
func checkMayChangeRobots(s Session, stored fsm.Access, names ...string) error {
	isUnrelated := func(grant fsm.Grant) bool { return !slices.Contains(names, grant.Subject) }
	return checkKeepsOwners(s, slices.DeleteFunc(slices.Clone(stored.Grants), isUnrelated)...)
}

// latestExpiry returns the latest expiry that the caller may give to a robot, in Unix milliseconds, or 0 for any.
func latestExpiry(s Session, stored fsm.Access) int64 {
	if !isOwnerRobot(s) {
		return 0
	}

	caller, _ := FindPrincipal(stored, s.Caller().Name)
	return caller.Expires
}

// outlasts reports whether the expiry a is later than b. An expiry of 0 means never.
func outlasts(a, b int64) bool {
	return b != 0 && (a == 0 || a > b)
}

// checkExpiresWithCaller refuses a robot that gives another robot a longer life than its own.
func checkExpiresWithCaller(s Session, stored fsm.Access, expires int64) error {
	if latest := latestExpiry(s, stored); outlasts(expires, latest) {
		return forbidden(
			"a robot can't make another robot outlive it; choose an expiry up to %s, or ask a user who owns the namespace",
			fsm.FromMillis(latest).UTC().Format(time.RFC3339))
	}
	return nil
}

// checkUnlocked refuses an owner who enables or removes a robot that an administrator has disabled. A removed robot
// could be added again without its lock.
func checkUnlocked(s Session, robot fsm.Principal) error {
	if robot.Locked && s.IsTenant() {
		return forbidden(
			"an administrator has disabled %s; ask an administrator to enable or remove it", robot.Name)
	}
	return nil
}

// updateLock locks or unlocks a namespace's robot that the request has just disabled or enabled.
func updateLock(s Session, robot *fsm.Principal) error {
	switch {
	case !robot.Disabled:
		if err := checkUnlocked(s, *robot); err != nil {
			return err
		}
		robot.Locked = false
	case s.IsTenant():
		// Disabling the robot again doesn't take the lock over.
	default:
		robot.Locked = true
	}
	return nil
}

package accounts

import (
	"fmt"
	"time"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
)

// Snapshot is an immutable view of the permissions, identity providers and trust rules at one version of the state.
type Snapshot struct {
	Permissions *auth.Permissions
	Providers   []sso.Provider
	Rules       []sso.Rule
	OwnerLimits images.OwnerLimits
	// Stored holds the records from which the snapshot was built.
	Stored fsm.Access
	// NoUser is true if the registry requires authentication, but its first user hasn't been added yet.
	NoUser bool
	// Empty is true if NoUser is set and there are no robots, grants, providers or trust rules either.
	Empty bool
	// Removed maps an account name to the last time that a user or robot with that name was removed.
	Removed map[string]time.Time
}

// CheckOwnersGrant returns an *images.RequestError if the limits for owners forbid a grant.
func (snap *Snapshot) CheckOwnersGrant(grant fsm.Grant) error {
	if err := auth.CheckOwnersGrant(grant.Subject, grant.Right, snap.OwnerLimits.Public); err != nil {
		return model.Blame("subject", forbidden("%v", err))
	}
	return nil
}

// IsSuspended reports whether a grant has no effect, because an owner made it and the limits now forbid it.
func (snap *Snapshot) IsSuspended(grant fsm.Grant) bool {
	return snap.CheckOwnersGrant(grant) != nil && snap.Stored.IsDelegated(grant)
}

// ConfineRule applies the limits for owners to a trust rule, and suspends the rule if it may not be used.
func (snap *Snapshot) ConfineRule(rule *sso.Rule) {
	if rule.Namespace != snap.Stored.RobotNamespaces[rule.Robot] {
		rule.Suspended = fmt.Errorf("the rule was made for an earlier robot named %s", rule.Robot)
		return
	}

	if rule.Namespace != "" {
		rule.Hosts = snap.OwnerLimits.Hosts
		rule.Suspended = snap.OwnerLimits.CheckURL(rule.Issuer)
	}
}

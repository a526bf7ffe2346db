package access

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/identity"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/pattern"
)

// CheckOwnersGrant returns an *apierr.Error with status 403 if the limits for owners forbid a grant.
func (snap *Snapshot) CheckOwnersGrant(grant fsm.Grant) error {
	if err := auth.CheckOwnersGrant(grant.Subject, grant.Right, snap.OwnerLimits.Public); err != nil {
		return apierr.New(403, apierr.Denied, "%v", err)
	}
	return nil
}

// IsSuspended reports whether a grant has no effect, because an owner made it and the limits now forbid it.
func (snap *Snapshot) IsSuspended(grant fsm.Grant) bool {
	return snap.CheckOwnersGrant(grant) != nil && snap.Stored.IsDelegated(grant)
}

// confineRule applies the limits for owners to a trust rule, and suspends the rule if it may not be used.
func (snap *Snapshot) confineRule(rule *identity.Rule) {
	if rule.Namespace != snap.Stored.RobotNamespaces[rule.Robot] {
		rule.Suspended = fmt.Errorf("the rule was made for an earlier robot named %s", rule.Robot)
		return
	}

	if rule.Namespace != "" {
		rule.Hosts = snap.OwnerLimits.Hosts
		rule.Suspended = snap.OwnerLimits.CheckURL(rule.Issuer)
	}
}

// delegatedGroups returns the argument for auth.Permissions.WithDelegatedGroups.
func delegatedGroups(stored fsm.Access) map[string][]pattern.Namespace {
	groups := map[string][]pattern.Namespace{}
	var byAdministrators []string

	for _, grant := range stored.Grants {
		group, isGroup := strings.CutPrefix(grant.Subject, fsm.SubjectGroup)
		if !isGroup {
			continue
		}

		if stored.IsDelegated(grant) {
			groups[group] = append(groups[group], pattern.TopLevel(grant.Pattern))
		} else {
			byAdministrators = append(byAdministrators, group)
		}
	}

	for _, group := range byAdministrators {
		delete(groups, group)
	}
	return groups
}

// IsAccountName reports whether an account in Pier or in an LDAP directory has the given name. It returns
// model.ErrUnavailable if a directory doesn't respond.
func (s *Session) IsAccountName(ctx context.Context, name string) (bool, error) {
	snap, err := s.currentSnapshot()
	if err != nil {
		return false, err
	}

	c := s.control
	exists, err := c.logins.HasAccount(ctx, snap.Permissions, name, s.Request.Address, c.providers.Find)
	if errors.Is(err, auth.ErrNoAnswer) {
		const reason = "the identity provider is not responding, so the name can't be checked now; try again later"
		return false, &model.UnavailableError{Reason: reason, Err: err}
	}
	return exists, c.loginError(err)
}

package httpguard

import (
	"context"
	"errors"
	"strings"

	"pier/api/access/auth"
	"pier/fsm"
	"pier/internal/model"
	"pier/internal/pattern"
)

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

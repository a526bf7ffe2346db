package accounts

import (
	"context"
	"errors"
	"slices"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images/mirror"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/pattern"
)

// DescribeGrant converts a stored grant to its API representation.
func DescribeGrant(g fsm.Grant) client.Grant {
	return client.Grant{Subject: g.Subject, Right: g.Right, Pattern: g.Pattern}
}

// StoredGrant converts a grant to its stored form, without validating it.
func StoredGrant(g client.Grant) fsm.Grant {
	return fsm.Grant{Subject: g.Subject, Right: g.Right, Pattern: g.Pattern}
}

// ManagedGrants returns all grants for an administrator, and those within an owner's namespaces for an owner.
func ManagedGrants(s Session, stored fsm.Access) []client.Grant {
	var managed []client.Grant
	for _, grant := range stored.Grants {
		if s.Manages(grant.Pattern) {
			managed = append(managed, DescribeGrant(grant))
		}
	}
	return managed
}

// parseGrant validates a grant, and converts it to its stored form.
func parseGrant(g client.Grant, upstreams mirror.Upstreams) (fsm.Grant, error) {
	right, err := auth.ParseRight(g.Right)
	if err != nil {
		return fsm.Grant{}, model.Blamef("right", err, "choose a permission")
	}

	grant := auth.Grant{Subject: g.Subject, Right: right, Pattern: g.Pattern}
	if err := grant.Validate(); err != nil {
		return fsm.Grant{}, err
	}
	return StoredGrant(g), upstreams.CheckPatterns(g.Pattern)
}

// AddGrant validates and adds a grant.
func (a *Accounts) AddGrant(ctx context.Context, s Session, in client.Grant) error {
	g, err := parseGrant(in, a.mirror.Upstreams())
	if err != nil {
		return invalid(err)
	}

	if err := a.resetNewNamespaces(ctx, s, g); err != nil {
		return err
	}

	err = putGrant(ctx, s, in.Namespace, g)
	if errors.Is(err, fsm.ErrPrincipalUnknown) {
		return model.Blame("subject", a.errUnknownAccount(s, g.Subject))
	}
	return err
}

// putGrant stores a valid grant. An owner's grant must lie within their namespace and the limits for owners.
func putGrant(ctx context.Context, s Session, requested string, grant fsm.Grant) error {
	namespace, err := s.ChooseNamespace(requested, grant.Pattern)
	if err != nil {
		return err
	}

	if namespace == "" {
		_, err = s.ProposeIf(ctx, fsm.PutGrant{Grant: grant}, func(snapshot *Snapshot) error {
			if err := checkNewNamespace(s, snapshot, grant); err != nil {
				return err
			}
			return checkRobotReach(s, snapshot.Stored, grant)
		})
		return err
	}

	_, err = s.ProposeIf(ctx, fsm.PutDelegatedGrant{Grant: grant}, func(snapshot *Snapshot) error {
		if err := snapshot.CheckOwnersGrant(grant); err != nil {
			return err
		}
		if slices.Contains(snapshot.Stored.Grants, grant) {
			return nil
		}
		if err := checkOwnersGrants(s, snapshot, namespace, grant); err != nil {
			return err
		}
		if err := checkRobotReach(s, snapshot.Stored, grant); err != nil {
			return err
		}
		return CheckSharedWildcards(snapshot, grant)
	})
	return err
}

// RevokeGrant removes a grant. Owners can't revoke an ownership that an administrator has assigned.
func RevokeGrant(ctx context.Context, s Session, in client.Grant) error {
	if _, err := s.ChooseNamespace("", in.Pattern); err != nil {
		return err
	}

	if in.Subject == "" {
		return invalidf("name the subject whose grant is to be revoked")
	}

	if in.Namespace != "" {
		namespace, err := pattern.ParseNamespace(in.Namespace)
		if err != nil {
			return invalid(err)
		}
		if err := namespace.CheckWithin(in.Pattern); err != nil {
			return invalid(err)
		}
	}

	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return err
	}

	// These grants define the team that limits apply to, and the people whom an administrator can remove from it.
	grant := StoredGrant(in)
	isAssigned := slices.Contains(snapshot.Stored.Grants, grant) && !snapshot.Stored.IsDelegated(grant)
	if isAssigned && grant.Right == auth.Owner.String() && s.IsTenant() {
		return forbidden(
			"an administrator has made %s an owner; ask an administrator to revoke that", grant.Subject)
	}

	if err := checkKeepsOwners(s, grant); err != nil {
		return err
	}

	_, err = s.Propose(ctx, fsm.DeleteGrant{Grant: grant})
	return err
}

// DisableAccess turns access control off. The accounts and grants stay stored.
func DisableAccess(ctx context.Context, s Session, _ client.None) error {
	_, err := s.Propose(ctx, fsm.SetSetting{Key: fsm.SettingAccess, Value: fsm.AccessOpen})
	return err
}

// EnableAccess turns access control back on. It fails if the registry has never had a user: in a new registry, access
// control is turned on by adding the first user, who becomes an administrator.
func (a *Accounts) EnableAccess(ctx context.Context, s Session, _ client.None) error {
	stored, err := a.latestAccess(ctx, s)
	if err != nil {
		return err
	}
	if stored.Mode == fsm.AccessNew {
		return conflict(
			"there is no user yet; `pier user add NAME` adds an administrator and turns access control on")
	}

	_, err = s.Propose(ctx, fsm.SetSetting{Key: fsm.SettingAccess, Value: fsm.AccessOn})
	return err
}

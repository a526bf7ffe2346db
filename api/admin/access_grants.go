package admin

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images/mirror"
	"pier/images/propose"
)

// grants lists and changes permissions, and turns access control on and off.
type grants struct {
	accessGuard
	mirror *mirror.Mirror
}

func (gs grants) routes() []route {
	return []route{
		callRoute(client.ListAccess, latest(gs.listAccess)),
		callRoute(client.AddGrant, enforced(gs.accessGuard, gs.addGrant)),
		callRoute(client.RevokeGrant, offboarding(gs.accessGuard, revokeGrant)),
		callRoute(client.DisableAccess, disableAccess),
		callRoute(client.EnableAccess, gs.enableAccess),
	}
}

func (gs grants) listAccess(_ context.Context, s *access.Session, _ client.None) (client.Access, error) {
	snapshot, err := gs.access.Snapshot()
	if err != nil {
		return client.Access{}, err
	}

	stored := snapshot.Stored
	lastUses, err := gs.access.RobotUses.Last(stored.Principals)
	if err != nil {
		return client.Access{}, err
	}

	list := client.Access{On: snapshot.Permissions.On(), Principals: []client.Principal{}, Grants: []client.Grant{}}
	if !s.IsAdmin() {
		list.Namespaces = toStrings(s.Namespaces())
	}

	for _, principal := range stored.Principals {
		if namespace := namespaceOfAccount(stored, principal.Name); s.Owns(namespace) {
			described := gs.describePrincipal(principal)
			described.Namespace = string(namespace)
			described.LastUsed = lastUses[principal.Name]
			list.Principals = append(list.Principals, described)
		}
	}

	for _, grant := range stored.Grants {
		if !s.Manages(grant.Pattern) {
			continue
		}

		list.Grants = append(list.Grants, describeGrant(grant))
		if stored.IsDelegated(grant) {
			list.Delegated = append(list.Delegated, describeGrant(grant))
		}
	}

	warnOfSuspended(s, suspendedGrants(snapshot, s.Manages))
	return list, nil
}

// describePrincipal converts a user or robot to its API representation, which omits all password and secret hashes.
func (gs grants) describePrincipal(p fsm.Principal) client.Principal {
	now := gs.access.Now()
	expires := fsm.FromMillis(p.Expires)

	principal := client.Principal{
		Name:     p.Name,
		Login:    p.Login,
		Kind:     string(auth.KindUser),
		Groups:   append([]string{}, p.Groups...),
		Disabled: p.Disabled,
		Expires:  expires,
		Provider: p.Provider,
		Bound:    p.ExternalID != "",
		State:    expiryState(expires, now),
		Tokens:   tokensOf(p, now),
	}
	if p.Disabled {
		principal.State = client.StateDisabled
	}
	if p.Robot {
		principal.Kind = string(auth.KindRobot)
	}

	for _, secret := range p.Secrets {
		described := client.Secret{ID: secret.ID, Expires: fsm.FromMillis(secret.Expires)}
		principal.Secrets = append(principal.Secrets, described)
	}
	return principal
}

func describeGrant(g fsm.Grant) client.Grant {
	return client.Grant{Subject: g.Subject, Right: g.Right, Pattern: g.Pattern}
}

func storedGrant(g client.Grant) fsm.Grant {
	return fsm.Grant{Subject: g.Subject, Right: g.Right, Pattern: g.Pattern}
}

// parseGrant validates a grant, and converts it to its stored form.
func parseGrant(g client.Grant, upstreams mirror.Upstreams) (fsm.Grant, error) {
	right, err := auth.ParseRight(g.Right)
	if err != nil {
		return fsm.Grant{}, err
	}

	grant := auth.Grant{Subject: g.Subject, Right: right, Pattern: g.Pattern}
	if err := grant.Validate(); err != nil {
		return fsm.Grant{}, err
	}
	return storedGrant(g), upstreams.CheckPatterns(g.Pattern)
}

func (gs grants) addGrant(ctx context.Context, s *access.Session, in client.Grant) (client.None, error) {
	if err := gs.store(ctx, s, in); err != nil {
		return client.None{}, err
	}

	grantChecker(gs).warn(ctx, s, storedGrant(in))
	return client.None{}, nil
}

// store validates and adds a grant.
func (gs grants) store(ctx context.Context, s *access.Session, in client.Grant) error {
	g, err := parseGrant(in, gs.mirror.Upstreams())
	if err != nil {
		return invalid(err)
	}

	err = putGrant(ctx, s, in.Namespace, g)
	if errors.Is(err, fsm.ErrPrincipalUnknown) {
		return gs.errUnknownAccount(s, g.Subject)
	}
	return err
}

// putGrant stores a valid grant. An owner's grant must lie within their namespace and the limits for owners.
func putGrant(ctx context.Context, s *access.Session, requested string, grant fsm.Grant) error {
	namespace, err := s.ChooseNamespace(requested, grant.Pattern)
	if err != nil {
		return err
	}

	if namespace == "" {
		_, err = s.ProposeIf(ctx, fsm.PutGrant{Grant: grant}, func(snapshot *access.Snapshot) error {
			return cmp.Or(checkNewNamespace(s, snapshot, grant), checkRobotReach(s, snapshot.Stored, grant))
		})
		return err
	}

	_, err = s.ProposeIf(ctx, fsm.PutDelegatedGrant{Grant: grant}, func(snapshot *access.Snapshot) error {
		if err := snapshot.CheckOwnersGrant(grant); err != nil {
			return err
		}
		if slices.Contains(snapshot.Stored.Grants, grant) {
			return nil
		}
		if err := checkOwnersGrants(s, snapshot, namespace, grant); err != nil {
			return err
		}
		return cmp.Or(checkRobotReach(s, snapshot.Stored, grant), checkSharedWildcards(snapshot, grant))
	})
	return err
}

func revokeGrant(ctx context.Context, s *access.Session, in client.Grant) (client.None, error) {
	if _, err := s.ChooseNamespace("", in.Pattern); err != nil {
		return client.None{}, err
	}

	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return client.None{}, err
	}

	// These grants define the team that limits apply to, and the people whom an administrator can remove from it.
	grant := storedGrant(in)
	isAssigned := slices.Contains(snapshot.Stored.Grants, grant) && !snapshot.Stored.IsDelegated(grant)
	if isAssigned && grant.Right == auth.Owner.String() && s.IsTenant() {
		return client.None{}, apierr.New(403, apierr.Denied,
			"an administrator has made %s an owner; ask an administrator to revoke that", grant.Subject)
	}

	if err := checkKeepsOwners(s, grant); err != nil {
		return client.None{}, err
	}

	_, err = s.Propose(ctx, fsm.DeleteGrant{Grant: grant})
	return client.None{}, err
}

func disableAccess(ctx context.Context, s *access.Session, _ client.None) (client.None, error) {
	_, err := s.Propose(ctx, fsm.SetSetting{Key: fsm.SettingAccess, Value: fsm.AccessOpen})
	return client.None{}, err
}

// enableAccess turns access control back on. It fails if the registry has never had a user: in a new registry, access
// control is turned on by adding the first user, who becomes an administrator.
func (gs grants) enableAccess(ctx context.Context, s *access.Session, _ client.None) (client.None, error) {
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return client.None{}, err
	}

	stored, err := gs.state.Access()
	if err != nil {
		return client.None{}, err
	}
	if stored.Mode == fsm.AccessNew {
		return client.None{}, Conflict(
			"there is no user yet; `pier user add NAME` adds an administrator and turns access control on")
	}

	_, err = s.Propose(ctx, fsm.SetSetting{Key: fsm.SettingAccess, Value: fsm.AccessOn})
	return client.None{}, err
}

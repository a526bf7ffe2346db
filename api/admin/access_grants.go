package admin

import (
	"context"

	"pier/api/access/accounts"
	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
)

// grants lists and changes permissions, and turns access control on and off.
type grants struct{ accessGuard }

func (gs grants) routes() []route {
	return []route{
		callRoute(client.ListAccess, latest(gs.listAccess)),
		callRoute(client.AddGrant, enforced(gs.accessGuard, gs.addGrant)),
		callRoute(client.RevokeGrant, offboarding(gs.accessGuard, action(accounts.RevokeGrant))),
		callRoute(client.DisableAccess, action(accounts.DisableAccess)),
		callRoute(client.EnableAccess, action(gs.accounts.EnableAccess)),
	}
}

func (gs grants) listAccess(_ context.Context, s *httpguard.Session, _ client.None) (client.Access, error) {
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
		if namespace := accounts.NamespaceOfAccount(stored, principal.Name); s.Owns(namespace) {
			described := gs.describePrincipal(stored, principal)
			described.Namespace = string(namespace)
			described.LastUsed = lastUses[principal.Name]
			list.Principals = append(list.Principals, described)
		}
	}

	for _, grant := range stored.Grants {
		if !s.Manages(grant.Pattern) {
			continue
		}

		list.Grants = append(list.Grants, accounts.DescribeGrant(grant))
		if stored.IsDelegated(grant) {
			list.Delegated = append(list.Delegated, accounts.DescribeGrant(grant))
		}
	}

	warnOfSuspended(s, suspendedGrants(snapshot, s.Manages))
	return list, nil
}

// describePrincipal converts a user or robot to its API representation, which omits all password and secret hashes.
func (gs grants) describePrincipal(stored fsm.Access, p fsm.Principal) client.Principal {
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
		Tokens:   tokensOf(stored, p, now),
	}
	if stored.Standing(p.Name) == fsm.StandingSuspended {
		principal.State = client.StateSuspended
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

func (gs grants) addGrant(ctx context.Context, s *httpguard.Session, in client.Grant) (client.None, error) {
	if err := gs.accounts.AddGrant(ctx, s, in); err != nil {
		return client.None{}, err
	}

	grantChecker(gs).warn(ctx, s, accounts.StoredGrant(in))
	gs.checkAccount(s, in.Subject, accounts.StoredGrant(in))
	return client.None{}, nil
}

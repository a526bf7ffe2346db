package admin

import (
	"context"
	"errors"
	"strings"
	"time"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
)

// grants lists, changes and explains permissions, and turns access control on and off.
type grants struct{ accessGuard }

func (gs grants) routes() []route {
	return []route{
		callRoute(client.ListAccess, latest(gs.listAccess)),
		callRoute(client.AddGrant, enforced(gs.accessGuard, gs.addGrant)),
		callRoute(client.RevokeGrant, revokeGrant),
		callRoute(client.ExplainAccess, latest(gs.explainAccess)),
		callRoute(client.DisableAccess, disableAccess),
		callRoute(client.EnableAccess, gs.enableAccess),
	}
}

func (gs grants) listAccess(context.Context, *access.Session, client.None) (client.Access, error) {
	out := client.Access{Principals: []client.Principal{}, Grants: []client.Grant{}}
	all, err := gs.state.Access()
	if err != nil {
		return out, err
	}
	out.On = gs.access.IsClosed(all)
	for _, p := range all.Principals {
		to := client.Principal{
			Name: p.Name, Kind: string(auth.KindUser), Groups: append([]string{}, p.Groups...), Disabled: p.Disabled,
			Expires: fsm.FromMillis(p.Expires), Provider: p.Provider, Bound: p.ExternalID != "",
			State: expiryState(fsm.FromMillis(p.Expires), gs.access.Now()), Tokens: tokensOf(p, gs.access.Now()),
		}
		if p.Disabled {
			to.State = client.StateDisabled
		}
		if p.Robot {
			to.Kind = string(auth.KindRobot)
		}
		for _, secret := range p.Secrets {
			to.Secrets = append(to.Secrets, client.Secret{ID: secret.ID, Expires: fsm.FromMillis(secret.Expires)})
		}
		out.Principals = append(out.Principals, to)
	}
	for _, g := range all.Grants {
		out.Grants = append(out.Grants, client.Grant(g))
	}
	return out, nil
}

func parseGrant(g client.Grant) (fsm.Grant, error) {
	right, err := auth.ParseRight(g.Right)
	if err == nil {
		err = auth.Grant{Subject: g.Subject, Right: right, Pattern: g.Pattern}.Validate()
	}
	return fsm.Grant(g), err
}

func (gs grants) addGrant(ctx context.Context, s *access.Session, in client.Grant) (client.None, error) {
	g, err := parseGrant(in)
	if err != nil {
		return client.None{}, invalid(err)
	}
	_, err = s.Propose(ctx, fsm.PutGrant{Grant: g})
	if errors.Is(err, fsm.ErrPrincipalUnknown) {
		err = errNoPrincipal(gs.state, g.Subject)
	}
	return client.None{}, err
}

func revokeGrant(ctx context.Context, s *access.Session, in client.Grant) (client.None, error) {
	_, err := s.Propose(ctx, fsm.DeleteGrant{Grant: fsm.Grant(in)})
	return client.None{}, err
}

func (gs grants) explainAccess(
	ctx context.Context, _ *access.Session, in client.ExplainRequest,
) (out client.Explanation, err error) {
	right, err := auth.ParseRight(in.Right)
	if err != nil {
		return out, invalid(err)
	}
	if right > auth.Admin { // these rights are granted only on **, so any repository gives the same answer
		in.Repository = "any"
	}
	repo, err := fsm.ParseRepo(in.Repository)
	if err != nil {
		return out, err
	}
	now, err := gs.access.Snapshot()
	if err != nil {
		return out, err
	}
	c := auth.AnonymousCaller()
	if group, ok := strings.CutPrefix(in.Subject, fsm.SubjectGroup); ok {
		c = auth.Caller{Kind: auth.KindUser, Groups: []string{group}}
	} else if in.Subject == auth.Authenticated {
		c = auth.Caller{Kind: auth.KindUser}
	} else if in.Subject != auth.Anonymous {
		var ok bool
		if c, ok, err = gs.access.Lookup(ctx, now, in.Subject); err != nil {
			return out, err
		} else if !ok {
			return client.Explanation{Reason: whyInactive(now.Permissions, in.Subject, gs.access.Now())}, nil
		}
	}
	g, ok := now.Permissions.Decide(c, right, string(repo))
	ok = ok && (right <= auth.Admin || now.Permissions.HasOnCluster(c, right))
	switch {
	case !ok && right == auth.Delete && now.Permissions.LacksPull(c, right, string(repo)):
		return client.Explanation{Reason: "deleting needs the right to pull too"}, nil
	case !ok:
		return client.Explanation{Reason: "no grant allows it"}, nil
	case g == auth.Grant{}:
		return client.Explanation{Allowed: true, Reason: "access control is off"}, nil
	}
	grant := &client.Grant{Subject: g.Subject, Right: g.Right.String(), Pattern: g.Pattern}
	return client.Explanation{Allowed: true, Grant: grant, Reason: g.String()}, nil
}

// whyInactive returns why a name can't log in now.
func whyInactive(perms *auth.Permissions, name string, now time.Time) string {
	p, known := perms.Find(name)
	switch {
	case !known:
		return "there is no such user or robot"
	case p.Disabled:
		return "the user or robot is disabled"
	case !p.Expires.IsZero() && !now.Before(p.Expires):
		return "the robot has expired"
	}
	return "the user's provider was removed"
}

func disableAccess(ctx context.Context, s *access.Session, _ client.None) (client.None, error) {
	_, err := s.Propose(ctx, fsm.SetSetting{Key: fsm.SettingAccess, Value: fsm.AccessOpen})
	return client.None{}, err
}

// enableAccess turns access control on again. It fails if there has never been a user. Adding the first user turns
// access control on and makes that user an administrator.
func (gs grants) enableAccess(ctx context.Context, s *access.Session, _ client.None) (client.None, error) {
	if err := s.Wait(ctx, images.Latest); err != nil {
		return client.None{}, err
	}
	all, err := gs.state.Access()
	if err == nil && all.Mode == fsm.AccessNew {
		err = apierr.New(409, apierr.Conflict,
			"there is no user yet; `pier user add NAME` adds an administrator and turns access control on")
	}
	if err == nil {
		_, err = s.Propose(ctx, fsm.SetSetting{Key: fsm.SettingAccess, Value: fsm.AccessOn})
	}
	return client.None{}, err
}

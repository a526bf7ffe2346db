package admin

import (
	"context"

	"pier/api/access/accounts"
	"pier/api/access/auth"
	"pier/api/access/httpguard"
	"pier/api/client"
)

// principals serves the calls that manage users and robots, and the groups that they belong to.
type principals struct {
	accessGuard
	exposure func() string
}

func (p principals) routes() []route {
	return []route{
		callRoute(client.AddUser, p.addUser),
		callRoute(client.ChangePrincipal, offboarding(p.accessGuard, action(p.accounts.ChangePrincipal))),
		callRoute(client.RemovePrincipal, offboarding(p.accessGuard, action(accounts.RemovePrincipal))),
		callRoute(client.AddRobot, enforced(p.accessGuard, p.addRobot)),
		callRoute(client.RotateRobot, withResult(p.accounts.RotateRobot)),
		callRoute(client.ListGroups, latest(get(p.accounts.Groups))),
		callRoute(client.AddMembers, p.addMembers),
		callRoute(client.RemoveMembers, offboarding(p.accessGuard, action(p.accounts.RemoveMembers))),
	}
}

func (p principals) addUser(
	ctx context.Context, s *httpguard.Session, in client.UserRequest,
) (client.UserAdded, error) {
	isFirst, err := p.accounts.AddUser(ctx, s, in)
	if err != nil {
		return client.UserAdded{}, err
	}
	if isFirst {
		return client.UserAdded{First: true, Warning: p.exposure()}, nil
	}

	if in.Grant != nil {
		p.checkAccount(s, in.Name, accounts.StoredGrant(*in.Grant))
	} else {
		p.checkNewUser(s, in)
	}
	return client.UserAdded{}, nil
}

func (p principals) addMembers(
	ctx context.Context, s *httpguard.Session, in client.MembersRequest,
) (client.None, error) {
	if err := p.accounts.AddMembers(ctx, s, in); err != nil {
		return client.None{}, err
	}

	snapshot, err := p.access.Snapshot()
	if err == nil && len(snapshot.Permissions.Granted([]string{in.Group})) == 0 {
		nameMissingStep(s, grantStep(auth.GroupSubject(in.Group)))
	}
	return client.None{}, nil
}

func (p principals) addRobot(
	ctx context.Context, s *httpguard.Session, in client.RobotRequest,
) (client.RobotSecret, error) {
	secret, granted, err := p.accounts.AddRobot(ctx, s, in)
	if err != nil {
		return client.RobotSecret{}, err
	}

	grantChecker{p.accessGuard}.warn(ctx, s, granted...)
	p.checkAccount(s, in.Name, granted...)
	return secret, nil
}

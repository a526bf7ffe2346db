package admin

import (
	"context"
	"errors"
	"time"

	"pier/api/access"
	"pier/api/auth"
	"pier/api/client"
	"pier/fsm"
)

// robots adds robots and replaces their secrets. The calls in users.go change and remove robots too.
type robots struct {
	accessGuard
	now func() time.Time
}

func (r robots) routes() []route {
	return []route{
		callRoute(client.AddRobot, enforced(r.accessGuard, r.addRobot)),
		callRoute(client.RotateRobot, r.rotateRobot),
	}
}

func (r robots) addRobot(ctx context.Context, s *access.Session, in client.RobotRequest) (client.RobotSecret, error) {
	life, err := parseLifetime("expires", in.TTL)
	var grants []fsm.Grant
	for _, g := range in.Grants {
		g.Subject = in.Name
		grant, grantErr := parseGrant(g)
		grants, err = append(grants, grant), errors.Join(err, grantErr)
	}
	if err = errors.Join(auth.CheckName(in.Name), err); err != nil {
		return client.RobotSecret{}, invalid(err)
	}
	robot, text := fsm.Principal{Name: in.Name, Robot: true}, ""
	if !in.NoSecret {
		var secret auth.Secret
		text, secret = auth.NewSecret()
		robot.Secrets = []fsm.RobotSecret{{ID: secret.ID, Hash: secret.Hash}}
	}
	if life > 0 {
		robot.Expires = r.now().Add(life).UnixMilli()
	}
	if _, err := s.Propose(ctx, fsm.PutPrincipal{Principal: robot, Grants: grants}); err != nil {
		return client.RobotSecret{}, err
	}
	return client.RobotSecret{Name: in.Name, Secret: text, Expires: fsm.FromMillis(robot.Expires)}, nil
}

// maxSecrets is how many valid secrets a robot may have: the newest one, and two older ones until they expire.
const maxSecrets = 3

func (r robots) rotateRobot(
	ctx context.Context, s *access.Session, in client.RotateRequest,
) (client.RobotSecret, error) {
	if in.Grace == "0" {
		in.Grace = ""
	}
	grace, err := parseLifetime("grace", in.Grace)
	if err != nil {
		return client.RobotSecret{}, invalid(err)
	}
	text, next := auth.NewSecret()
	now, expires := r.now(), time.Time{}
	err = editPrincipal(ctx, s, r.state, in.Name, func(p *fsm.Principal) error {
		if !p.Robot {
			return errors.New("this is a user, which has a password; use `pier user password`")
		}
		expires = fsm.FromMillis(p.Expires)
		secrets := []fsm.RobotSecret{{ID: next.ID, Hash: next.Hash}}
		for _, old := range p.Secrets {
			if end := now.Add(grace).UnixMilli(); old.Expires == 0 || old.Expires > end {
				old.Expires = end
			}
			if old.Expires > now.UnixMilli() && len(secrets) < maxSecrets {
				secrets = append(secrets, old)
			}
		}
		p.Secrets = secrets
		if grace > 0 { // a push in progress can keep using its token
			p.Former = p.Generation
		}
		return nil
	})
	if e := (auth.Principal{Name: in.Name, Expires: expires}).Expiry(); err == nil && e.IsNear(now) {
		s.Request.Warn("a new secret doesn't extend a robot: " + e.Notice(now))
	}
	return client.RobotSecret{Name: in.Name, Secret: text, Expires: expires}, err
}

package accounts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/mirror"
	"pier/internal/model"
	"pier/internal/units"
)

// AddRobot creates a robot, and returns its secret and the grants that were stored with it.
func (a *Accounts) AddRobot(
	ctx context.Context, s Session, in client.RobotRequest,
) (client.RobotSecret, []fsm.Grant, error) {
	expires, expiryErr := parseNewExpiry(in.TTL, a.now())
	grants, grantsErr := parseRobotGrants(in, a.mirror.Upstreams())
	if err := cmp.Or(model.Blame("name", auth.CheckName(in.Name)), expiryErr, grantsErr); err != nil {
		return client.RobotSecret{}, nil, invalid(err)
	}

	robot := fsm.Principal{Name: in.Name, Robot: true}
	if !expires.IsZero() {
		robot.Expires = expires.UnixMilli()
	}

	if in.NoSecret && in.Secret != nil {
		return client.RobotSecret{}, nil, invalidf("supply a secret or ask for no secret, not both")
	}
	if err := importCredentials(s, &robot, in.Login, in.Secret); err != nil {
		return client.RobotSecret{}, nil, err
	}

	response := client.RobotSecret{Name: in.Name}
	if !in.NoSecret && in.Secret == nil {
		plaintext, secret := auth.NewSecret()
		robot.Secrets = []fsm.RobotSecret{{ID: secret.ID, Hash: secret.Hash}}
		response.Secret = plaintext
	}

	if err := a.createRobot(ctx, s, in, &robot, grants); err != nil {
		return client.RobotSecret{}, nil, err
	}
	response.Expires = fsm.FromMillis(robot.Expires)

	return response, grants, nil
}

// importCredentials gives a robot the login and the secret that it had elsewhere. A nil argument changes nothing.
func importCredentials(s Session, robot *fsm.Principal, login, secret *string) error {
	switch {
	case login == nil && secret == nil:
		return nil
	case !s.IsAdmin():
		return forbidden("%v", auth.ErrImportNeedsAdmin)
	case !robot.Robot:
		return invalidf("this account is a user; only a robot can have a secret or a second login")
	}

	if login != nil {
		if err := auth.CheckLogin(*login); err != nil {
			return invalid(err)
		}
		robot.Login = *login
	}

	if secret != nil {
		stored, err := auth.ImportSecret(robot.Name, *secret)
		if err != nil {
			return invalid(err)
		}
		robot.Secrets = []fsm.RobotSecret{{ID: stored.ID, Hash: stored.Hash, Imported: true}}
	}
	return nil
}

// createRobot stores a new robot, in the requested namespace or in the one that Session.ChooseNamespace infers.
func (a *Accounts) createRobot(
	ctx context.Context, s Session, in client.RobotRequest, robot *fsm.Principal, grants []fsm.Grant,
) error {
	patterns := convertAll(grants, func(grant fsm.Grant) string { return grant.Pattern })
	namespace, err := s.ChooseNamespace(in.Namespace, patterns...)
	if err != nil {
		return err
	}

	if err := a.resetNewNamespaces(ctx, s, grants...); err != nil {
		return err
	}

	if namespace == "" {
		mayCreate := func(snapshot *Snapshot) error { return checkNewNamespace(s, snapshot, grants...) }
		_, err = s.ProposeIf(ctx, fsm.PutPrincipal{Principal: *robot, Grants: grants}, mayCreate)
		return err
	}

	if err := checkRobotName(ctx, s, a.state, namespace, robot.Name); err != nil {
		return err
	}

	if in.TTL == "" {
		if err := a.setDefaultExpiry(s, robot); err != nil {
			return err
		}
	}

	cmd := fsm.AddNamespaceRobot{Namespace: string(namespace), Robot: *robot, Grants: grants}
	_, err = s.ProposeIf(ctx, cmd, func(snapshot *Snapshot) error {
		stored := snapshot.Stored

		if err := snapshot.OwnerLimits.CheckRobotExpiry(fsm.FromMillis(robot.Expires), a.now()); err != nil {
			return invalid(err)
		}

		// A removed user may come back through their identity provider.
		if _, wasRemoved := stored.RemovedAt()[robot.Name]; wasRemoved && !s.IsAdmin() {
			return errNameUnavailable(robot.Name)
		}

		if err := CheckNamespaceExists(s, snapshot, namespace); err != nil {
			return err
		}
		if err := CheckLongestPrefix(stored, namespace, robot.Name); err != nil {
			return err
		}

		existing := slices.Collect(maps.Values(stored.RobotNamespaces))
		if err := checkCount(snapshot, namespace, existing, 1, auth.MaxNamespaceRobots, "robots"); err != nil {
			return err
		}
		if err := checkOwnersGrants(s, snapshot, namespace, grants...); err != nil {
			return err
		}
		return checkExpiresWithCaller(s, stored, robot.Expires)
	})
	return err
}

// setDefaultExpiry gives a namespace's new robot the latest expiry that the caller may choose.
func (a *Accounts) setDefaultExpiry(s Session, robot *fsm.Principal) error {
	snapshot, err := a.snapshot()
	if err != nil {
		return err
	}

	if lifetime := snapshot.OwnerLimits.RobotLifetime; lifetime > 0 {
		robot.Expires = a.now().Add(lifetime).UnixMilli()
		s.Warn("the robots of namespaces expire after " + images.FormatRobotLifetime(lifetime))
	}

	if latest := latestExpiry(s, snapshot.Stored); outlasts(robot.Expires, latest) {
		robot.Expires = latest
		s.Warn(robot.Name + " gets the expiry of the robot that creates it; a user can extend it")
	}
	return nil
}

// parseRobotGrants returns the grants that were requested for a new robot. The error describes every invalid grant.
func parseRobotGrants(in client.RobotRequest, upstreams mirror.Upstreams) ([]fsm.Grant, error) {
	var grants []fsm.Grant
	var errs []error
	for _, requested := range in.Grants {
		isForOtherSubject := requested.Subject != "" && requested.Subject != in.Name
		isInOtherNamespace := requested.Namespace != "" && requested.Namespace != in.Namespace
		if isForOtherSubject || isInOtherNamespace {
			return nil, errors.New("the grants of a new robot can't name another subject or namespace")
		}

		requested.Subject = in.Name

		grant, err := parseGrant(requested, upstreams)
		grants = append(grants, grant)
		errs = append(errs, err)
	}
	return grants, errors.Join(errs...)
}

// RotateRobot gives a robot a new secret. Its previous secrets stay valid for at most the requested grace period.
func (a *Accounts) RotateRobot(ctx context.Context, s Session, in client.RotateRequest) (client.RobotSecret, error) {
	grace, err := units.ParseLifetime(cmp.Or(in.Grace, "0"))
	if err != nil {
		return client.RobotSecret{}, invalid(model.Blamef("ttl", fmt.Errorf("grace %.40q: %w", in.Grace, err), "%v", err))
	}

	plaintext, secret := auth.NewSecret()
	now := a.now()

	stored, err := a.latestAccess(ctx, s)
	if err != nil {
		return client.RobotSecret{}, err
	}
	if err := actOnAccount(s, stored, in.Name); err != nil {
		return client.RobotSecret{}, err
	}

	var expires time.Time
	err = a.replacePrincipal(ctx, s, stored, in.Name, func(p *fsm.Principal) error {
		if !p.Robot {
			return errors.New("this account is a user, not a robot; change its password with `pier user password`")
		}

		expires = fsm.FromMillis(p.Expires)
		p.Secrets = rotateSecrets(p.Secrets, secret, now, grace)
		if grace > 0 {
			p.Former = p.Generation // Keep existing bearer tokens valid, so that a push in progress can finish.
		}
		return nil
	})
	if err != nil {
		return client.RobotSecret{}, err
	}

	expiry := auth.Principal{Name: in.Name, Expires: expires}.Expiry()
	if expiry.IsNear(now) {
		s.Warn("a new secret doesn't extend a robot's lifetime: " + expiry.Notice(now))
	}
	return client.RobotSecret{Name: in.Name, Secret: plaintext, Expires: expires}, nil
}

// rotateSecrets returns a robot's secrets after a rotation, newest first. The previous secrets expire by the end of the
// grace period, and are dropped if they have already expired or exceed auth.MaxRobotSecrets.
func rotateSecrets(previous []fsm.RobotSecret, next auth.Secret, now time.Time, grace time.Duration) []fsm.RobotSecret {
	secrets := []fsm.RobotSecret{{ID: next.ID, Hash: next.Hash}}
	deadline := now.Add(grace).UnixMilli()

	for _, old := range previous {
		if old.Expires == 0 || old.Expires > deadline {
			old.Expires = deadline
		}
		if old.Expires > now.UnixMilli() && len(secrets) < auth.MaxRobotSecrets {
			secrets = append(secrets, old)
		}
	}
	return secrets
}

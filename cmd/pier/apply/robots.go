package apply

import (
	"cmp"
	"errors"
	"slices"

	"pier/api/access/auth"
	"pier/api/client"
)

const kindRobot = string(auth.KindRobot)

// Robot is an entry in the robots section of a file.
type Robot struct {
	Name   string   `json:"name"`
	Groups []string `json:"groups"`
	// Disabled is nil if a file omits it. An existing robot then stays disabled or enabled.
	Disabled *bool `json:"disabled"`
	// Expires is a time, a date or "never". If a file omits it, the robot keeps its expiry.
	Expires string `json:"expires"`
	// Login is a second name with which the robot can log in.
	Login string `json:"login"`
	// SecretFile holds an existing secret. A robot that already exists gets it only with Options.SendSecrets.
	SecretFile SecretFile `json:"secret_file"`
}

func (r Robot) name() string { return r.Name }

// subjects returns the subjects whose grants apply to the robot, such as its name and its groups.
func (r Robot) subjects() []string {
	return auth.Caller{Kind: auth.KindRobot, Name: r.Name, Groups: r.Groups}.Subjects()
}

// isUser reports whether the cluster has a user, as opposed to a robot, with this name.
func (p *planner) isUser(name string) bool {
	return slices.ContainsFunc(p.current.access.Principals, func(u client.Principal) bool {
		return u.Name == name && u.Kind != kindRobot
	})
}

// hasRobot returns a function that reports whether a robot will exist once the file is applied. The caller's own robot
// always counts as existing, because it is never pruned.
func (p *planner) hasRobot() func(name string) bool {
	robots := p.remaining(p.file.Robots, p.current.Robots, Robot.name)
	return func(name string) bool { return robots[name].Name != "" || p.isCallersRobot(name) }
}

// robots plans the changes to robot accounts.
func (p *planner) robots() changes {
	return section[Robot]{
		kind:  kindRobot,
		want:  p.file.Robots,
		have:  p.current.Robots,
		taken: p.current.others.Robots,
		limit: p.limitFor(0, auth.MaxNamespaceRobots),
		name:  Robot.name,
		put:   p.putRobot,
		remove: func(c *Change, r Robot) error {
			if p.isCallersRobot(r.Name) {
				return p.lockout()
			}

			p.queue(c, client.RemovePrincipal, client.RemovalRequest{Name: r.Name, Kind: kindRobot})
			return nil
		},
	}.plan(p)
}

// putRobot plans the creation of a robot, or its update if old isn't nil.
func (p *planner) putRobot(c *Change, old *Robot, r Robot) error {
	if p.isUser(r.Name) {
		return errors.New("a user has this name already; choose another name for the robot")
	}

	if old != nil {
		r.Disabled = cmp.Or(r.Disabled, old.Disabled)
	}

	if err := p.planExpiry(old, &r); err != nil {
		return err
	}

	if err := p.checkNamespaceRobot(old, r); err != nil {
		return err
	}

	if p.isCallersRobot(r.Name) {
		getsDisabled := r.isLockedOut() && !old.isLockedOut()
		if getsDisabled || !p.keepsAdmin(r) {
			return errOwnAdmin
		}
	}

	nameErrs := []error{auth.CheckName(r.Name), p.checkLogin(r)}
	for _, group := range r.Groups {
		nameErrs = append(nameErrs, auth.CheckName(group))
	}
	if err := errors.Join(nameErrs...); err != nil {
		return err
	}

	request, err := p.robotRequest(c, old, r)
	if err != nil {
		return err
	}

	c.access.account = &auth.Principal{Name: r.Name, Groups: r.Groups, Disabled: r.isLockedOut()}
	if old != nil {
		p.updateRobot(c, *old, r, request)
	} else {
		p.addRobot(c, r, request)
	}
	return nil
}

// addRobot creates a robot early, because other entries may refer to it. The robot gets its secret only when access
// widens. The same goes for its groups, since a client certificate with its name could log in at once.
func (p *planner) addRobot(c *Change, r Robot, request client.PrincipalChange) {
	creation := c
	if (len(r.Groups) > 0 || request.Secret != nil) && !isTrue(r.Disabled) {
		c.stage = stageWiden
		creation = c.addInterim()
	}

	c.needsAccessControl = true
	p.queue(creation, client.AddRobot, client.RobotRequest{Name: r.Name, Namespace: string(p.Namespace), NoSecret: true})
	if request != (client.PrincipalChange{Name: r.Name}) {
		p.queue(c, client.ChangePrincipal, request)
	}
}

// checkNamespaceRobot applies the additional rules for the robots in a namespace's file.
func (p *planner) checkNamespaceRobot(old *Robot, r Robot) error {
	switch {
	case p.Namespace == "":
		return nil
	case len(r.Groups) > 0:
		return errors.New("the robots of a namespace can't be in groups; give the robot grants of its own")
	case p.isCallersRobot(r.Name) && r.isLockedOut() && !old.isLockedOut():
		return errOwnOwner
	}

	return auth.CheckRobotName(p.Namespace, r.Name)
}

func (p *planner) updateRobot(c *Change, old, r Robot, request client.PrincipalChange) {
	c.compare(&old, r)
	p.queue(c, client.ChangePrincipal, request)

	if p.isCallersRobot(r.Name) {
		c.stage = stageCaller
		return
	}

	interim := Robot{Name: r.Name, Groups: intersection(old.Groups, r.Groups)}
	interim.Disabled = new(isTrue(old.Disabled) || isTrue(r.Disabled))
	interim.Expires = earlierExpiry(old.Expires, r.Expires)
	interim.Login = old.Login
	narrows := len(differences(old, interim)) > 0
	c.stage = stageOf(narrows, len(differences(interim, r)) > 0)

	// The old secret must not get the new grants, nor the new secret the old ones.
	if request.Secret != nil {
		c.stage = stageSwitch
	}
	if c.stage == stageSwitch && narrows {
		p.queue(c.addInterim(), client.ChangePrincipal, interim.request(old))
	}
}

// request returns the request that gives the robot old the settings of r.
func (r Robot) request(old Robot) client.PrincipalChange {
	change := client.PrincipalChange{Name: r.Name}
	if r.Login != old.Login {
		change.Login = &r.Login
	}
	if r.Expires != old.Expires {
		change.TTL = new(cmp.Or(r.Expires, never))
	}
	if isTrue(r.Disabled) != isTrue(old.Disabled) {
		change.Disabled = r.Disabled
	}

	// A request that changes only the expiry keeps the robot's tokens valid.
	if slices.Equal(r.Groups, old.Groups) {
		return change
	}

	// The list must not be nil, because null in a request means "don't change".
	change.Groups = new(append([]string{}, r.Groups...))
	return change
}

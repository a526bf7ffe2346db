package apply

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/internal/pattern"
)

func grantName(g client.Grant) string { return g.Subject + " " + g.Right + " " + g.Pattern }

// isSuperseded reports whether the file gives a grant's permission to the same subject on a broader prefix.
func (p *planner) isSuperseded(old client.Grant) bool {
	return slices.ContainsFunc(p.file.Grants, func(g client.Grant) bool {
		prefix, isPrefix := strings.CutSuffix(g.Pattern, "**")
		return g.Subject == old.Subject && g.Right == old.Right && isPrefix && strings.HasPrefix(old.Pattern, prefix)
	})
}

// losesProvider reports whether the named user logs in through a provider that the file prunes.
func (p *planner) losesProvider(user string) bool {
	if !p.Prune || p.file.Providers == nil {
		return false
	}

	return slices.ContainsFunc(p.current.access.Principals, func(u client.Principal) bool {
		isUsers := func(entry provider) bool { return entry.Name == u.Provider }
		return u.Name == user && slices.ContainsFunc(p.current.Providers, isUsers) &&
			!slices.ContainsFunc(p.file.Providers, isUsers)
	})
}

// grants plans the changes to grants. A grant is identified by all its fields, so it is only ever added or removed.
func (p *planner) grants() changes {
	hasRobot := p.hasRobot()

	return section[client.Grant]{
		kind:  "grant",
		want:  slices.DeleteFunc(slices.Clone(p.file.Grants), p.isGrantedByOthers),
		limit: p.limitFor(0, auth.MaxNamespaceGrants),
		have:  p.current.Grants,
		name:  grantName,
		put: func(c *Change, old *client.Grant, g client.Grant) error {
			permission, err := auth.ParseRight(g.Right)
			if err != nil {
				return err
			}

			isBuiltIn := g.Subject == auth.Anonymous || g.Subject == auth.Authenticated
			isGroup := strings.HasPrefix(g.Subject, auth.GroupSubject(""))
			if !isBuiltIn && !isGroup && !hasRobot(g.Subject) && !p.mayBeOtherAccount(g.Subject) {
				return errors.New("no such user or robot; add it to the robots section, " +
					"or create it with `pier user add`")
			}

			if old == nil {
				if err := p.checkNewGrant(g); err != nil {
					return err
				}
			}

			c.access.grant = &client.Grant{Subject: g.Subject, Right: g.Right, Pattern: g.Pattern}
			g.Namespace = string(p.Namespace)
			c.stage = stageWiden
			c.needsAccessControl = true
			p.queue(c, client.AddGrant, g)
			return auth.Grant{Subject: g.Subject, Right: permission, Pattern: g.Pattern}.Validate()
		},
		remove: func(c *Change, g client.Grant) error {
			if p.isAdmin(g) && p.caller.mayBe(g.Subject) {
				return p.lockout()
			}

			isImposed := p.Namespace != "" && !p.current.isDelegated(g)
			if isImposed && hasRobot(g.Subject) {
				return errNotDelegated
			}

			// Revoking such a grant early would interrupt access that both configurations allow.
			if p.isSuperseded(g) {
				c.stage = stageCleanUp
			}

			c.access.grant = &g
			p.queue(c, client.RevokeGrant, g)
			return nil
		},
	}.plan(p)
}

// isGrantedByOthers reports whether a grant exists outside the file's scope, and should stay there. Administrators who
// list an owner's grant take it over instead, unless it is for a namespace's robot.
func (p *planner) isGrantedByOthers(g client.Grant) bool {
	takesOver := p.Namespace == "" && p.current.robotNamespace(g.Subject) == ""
	return !takesOver && slices.Contains(p.current.others.Grants, g)
}

// mayBeOtherAccount reports whether a name could be that of a user, or of a robot outside the file's scope. Owners
// can't list those, so the cluster checks the name only when the change runs.
func (p *planner) mayBeOtherAccount(name string) bool {
	hasName := func(r Robot) bool { return r.Name == name }
	if p.current.seenByOwner() {
		return !slices.ContainsFunc(p.current.Robots, hasName)
	}
	return p.isUser(name) || slices.ContainsFunc(p.current.others.Robots, hasName)
}

// checkNewGrant returns an error if the cluster would refuse to add a valid grant.
func (p *planner) checkNewGrant(g client.Grant) error {
	if p.losesProvider(g.Subject) {
		return errors.New("the file removes this user's provider; keep the provider, or leave out the grant")
	}

	if home := pattern.Namespace(p.current.robotNamespace(g.Subject)); !home.Contains(g.Pattern) {
		return fmt.Errorf("the robot can't have permissions outside its namespace %s; use another robot", home)
	}

	if p.Namespace == "" {
		return nil
	}
	return auth.CheckOwnersGrant(g.Subject, g.Right, p.current.Limits.Public)
}

package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"pier/api/auth"
	"pier/api/client"
	"pier/api/identity"
)

const kindRobot = string(auth.KindRobot)

type robot struct {
	Name     string   `json:"name"`
	Groups   []string `json:"groups"`
	Disabled bool     `json:"disabled"`
}

func (r robot) name() string { return r.Name }

func (r robot) subjects() []string {
	return auth.Caller{Kind: auth.KindRobot, Name: r.Name, Groups: r.Groups}.Subjects()
}

type provider struct {
	client.Provider
	SecretFile secret `json:"secret_file"` // LDAP's bind password, or OpenID's client secret
}

// caller has what the right admin of the command's login depends on. It is empty for a node's socket.
type caller struct {
	subjects []string
	provider string
	unknown  bool // any administrator may be the caller
}

func (p *planner) findCaller(ctx context.Context) caller {
	if !p.Remote {
		return caller{}
	}
	if i := slices.IndexFunc(p.now.Robots, func(r robot) bool { return r.Name == p.Robot }); i >= 0 {
		return caller{subjects: p.now.Robots[i].subjects()}
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	account, err := client.GetAccount.Do(ctx, p.client, client.None{})
	if err != nil { // only some kinds of logins can read an account
		return caller{unknown: true}
	}
	user := auth.Caller{Kind: auth.KindUser, Name: account.Name, Groups: account.Groups}
	return caller{subjects: user.Subjects(), provider: account.Provider}
}

func (c caller) mayBe(subject string) bool { return c.unknown || slices.Contains(c.subjects, subject) }

func isAdmin(g client.Grant) bool {
	return g.Right == auth.Admin.String() && g.Pattern == auth.Everything
}

func (p *planner) hasAdmin(r robot) bool {
	return slices.ContainsFunc(p.now.Grants, func(g client.Grant) bool {
		return isAdmin(g) && slices.Contains(r.subjects(), g.Subject)
	})
}

// isOwn reports whether the caller may be a robot, and have the right admin through it.
func (p *planner) isOwn(name string) bool {
	return p.caller.mayBe(name) &&
		slices.ContainsFunc(p.now.Robots, func(r robot) bool { return r.Name == name && p.hasAdmin(r) })
}

func (p *planner) isUser(name string) bool {
	return slices.ContainsFunc(p.now.access.Principals, func(u client.Principal) bool {
		return u.Name == name && u.Kind != kindRobot
	})
}

// hasRobot returns a function that reports whether a robot exists after the changes.
func (p *planner) hasRobot() func(name string) bool {
	robots := remaining(p, p.file.Robots, p.now.Robots, robot.name)
	return func(name string) bool { return robots[name].Name != "" || p.isOwn(name) }
}

func (p *planner) robots() changes {
	return section[robot]{
		kind: kindRobot, want: p.file.Robots, have: p.now.Robots, name: robot.name,
		put: func(c *Change, old *robot, r robot) error {
			err := auth.CheckName(r.Name)
			for _, group := range r.Groups {
				err = errors.Join(err, auth.CheckName(group))
			}
			switch {
			case p.isUser(r.Name):
				return errors.New("a user has this name")
			case p.isOwn(r.Name) && (r.Disabled && !old.Disabled || !p.hasAdmin(r)):
				return errors.New("this could end your own right admin; run the command on a node")
			case old == nil:
				queue(p, c, client.AddRobot, client.RobotRequest{Name: r.Name, NoSecret: true})
			}
			if compare(c, old, r); old != nil || r.Disabled || len(r.Groups) > 0 {
				groups := append([]string{}, r.Groups...) // null would mean no change
				queue(p, c, client.ChangePrincipal, client.PrincipalChange{Name: r.Name, Groups: &groups, Disabled: &r.Disabled})
			}
			return err
		},
		remove: func(c *Change, r robot) error {
			if p.isOwn(r.Name) {
				return errOwn
			}
			queue(p, c, client.RemovePrincipal, client.RemovalRequest{Name: r.Name, Kind: kindRobot})
			return nil
		},
	}.plan(p)
}

func (p *planner) grants() changes {
	hasRobot := p.hasRobot()
	return section[client.Grant]{
		kind: "grant", want: p.file.Grants, have: p.now.Grants,
		name: func(g client.Grant) string { return g.Subject + " " + g.Right + " " + g.Pattern },
		put: func(c *Change, _ *client.Grant, g client.Grant) error {
			right, err := auth.ParseRight(g.Right)
			if err != nil {
				return err
			}
			isMany := g.Subject == auth.Anonymous || g.Subject == auth.Authenticated ||
				strings.HasPrefix(g.Subject, auth.GroupSubject(""))
			if !isMany && !hasRobot(g.Subject) && !p.isUser(g.Subject) {
				return errors.New("no such user or robot; add it to robots, or with `pier user add`")
			}
			queue(p, c, client.AddGrant, g)
			return auth.Grant{Subject: g.Subject, Right: right, Pattern: g.Pattern}.Validate()
		},
		remove: func(c *Change, g client.Grant) error {
			if isAdmin(g) && p.caller.mayBe(g.Subject) {
				return errOwn
			}
			queue(p, c, client.RevokeGrant, g)
			return nil
		},
	}.plan(p)
}

func (p *planner) trust() changes {
	hasRobot := p.hasRobot()
	return section[client.TrustRule]{
		kind: "trust", want: p.file.Trust, have: p.now.Trust, name: func(r client.TrustRule) string { return r.Name },
		put: func(c *Change, old *client.TrustRule, r client.TrustRule) error {
			if !hasRobot(r.Robot) {
				return fmt.Errorf("no robot %.80q; add it to robots", r.Robot)
			}
			compare(c, old, r)
			queue(p, c, client.AddTrustRule, client.TrustRequest{Rule: r, Replace: old != nil})
			_, err := identity.ParseRule(r, 0)
			return errors.Join(auth.CheckName(r.Name), err)
		},
		remove: func(c *Change, r client.TrustRule) error {
			if p.isOwn(r.Robot) {
				return errOwn
			}
			queue(p, c, client.RemoveTrustRule, client.NameRequest{Name: r.Name})
			return nil
		},
	}.plan(p)
}

func (p *planner) providers() changes {
	return section[provider]{
		kind: "provider", want: p.file.Providers, have: p.now.Providers, name: func(e provider) string { return e.Name },
		put: func(c *Change, old *provider, e provider) (err error) {
			if compare(c, old, e); !p.needsSecrets(c, e.SecretFile) {
				return nil
			}
			if old != nil {
				c.Details = append(c.Details, "its users must log in again")
			}
			in := e.Shown() // a copy, so that the file gets no secret
			if in.LDAP != nil {
				in.LDAP.BindPassword, err = e.SecretFile.line(p.Dir)
			} else if in.OIDC != nil {
				in.OIDC.ClientSecret, err = e.SecretFile.line(p.Dir)
			}
			if err != nil {
				return err
			}
			queue(p, c, client.AddProvider, client.ProviderRequest{Provider: in, Replace: old != nil})
			return identity.Check(in)
		},
		remove: func(c *Change, e provider) error {
			if p.caller.unknown || p.caller.provider == e.Name {
				return errOwn
			}
			queue(p, c, client.RemoveProvider, client.NameRequest{Name: e.Name})
			return nil
		},
	}.plan(p)
}

package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/api/client"
	"pier/internal/pattern"
)

const kindRobot = string(auth.KindRobot)

var errOwnAdmin = errors.New("this change could remove your own admin permission; run the command on a node")

var errOwnOwner = errors.New("this change could remove your own owner permission; ask another owner to make it")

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

// provider is an entry in the providers section of a file.
type provider struct {
	client.Provider
	// SecretFile holds the bind password of an LDAP provider, or the client secret of an OpenID provider.
	SecretFile SecretFile `json:"secret_file"`
}

// caller identifies the user or robot that runs `pier apply`, so that the plan doesn't lock them out. The zero value
// stands for a caller on the control socket, where no permissions are needed.
type caller struct {
	// subjects lists the subjects whose grants apply to the caller.
	subjects []string
	// provider names the identity provider that the caller logged in with, if any.
	provider string
	// unknown is set if the caller couldn't be identified. Every administrator is then treated as a possible caller.
	unknown bool
}

// findCaller determines which robot or user the client is logged in as.
func (p *planner) findCaller(ctx context.Context) caller {
	if !p.Remote {
		return caller{}
	}

	for _, r := range p.current.Robots {
		if r.hasName(p.Robot) {
			return caller{subjects: r.subjects()}
		}
	}

	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	if p.Namespace != "" {
		self, err := client.WhoAmI.Do(ctx, p.client, client.None{})
		account := auth.Caller{Kind: auth.Kind(self.Kind), Name: self.Name, Groups: self.Groups}
		return caller{subjects: account.Subjects(), unknown: err != nil}
	}

	account, err := client.GetAccount.Do(ctx, p.client, client.None{})
	if err != nil {
		// Only some kinds of credentials are allowed to read their account.
		return caller{unknown: true}
	}

	user := auth.Caller{Kind: auth.KindUser, Name: account.Name, Groups: account.Groups}
	return caller{subjects: user.Subjects(), provider: account.Provider}
}

// mayBe reports whether the grants of a subject might apply to the caller.
func (c caller) mayBe(subject string) bool {
	return c.unknown || slices.Contains(c.subjects, subject)
}

// mayUse reports whether the caller might have logged in through an identity provider.
func (c caller) mayUse(entry provider) bool {
	return c.unknown || c.provider == entry.Name
}

// isAdmin reports whether a grant lets its subject administer the file's scope, as an administrator or as an owner.
func (p *planner) isAdmin(g client.Grant) bool {
	if owned, isOwner := auth.OwnedNamespace(g.Right, g.Pattern); isOwner {
		return owned.Includes(p.Namespace)
	}
	return g.Right == auth.Admin.String() && g.Pattern == auth.Everything
}

// lockout returns the reason for keeping an entry without which the caller might not be able to apply the file again.
func (p *planner) lockout() error {
	if p.Namespace != "" {
		return errOwnerLockout
	}
	return errLockout
}

// hasAdmin reports whether the cluster's current grants let the robot administer the file's scope.
func (p *planner) hasAdmin(r Robot) bool {
	return slices.ContainsFunc(p.current.Grants, func(g client.Grant) bool {
		return p.isAdmin(g) && slices.Contains(r.subjects(), g.Subject)
	})
}

// keepsAdmin reports whether the robot will be an administrator once the file is applied.
func (p *planner) keepsAdmin(r Robot) bool {
	kept := p.remaining(p.file.Grants, p.current.Grants, grantName)

	return slices.ContainsFunc(slices.Concat(p.current.Grants, p.file.Grants), func(g client.Grant) bool {
		_, isKept := kept[grantName(g)]
		return p.isAdmin(g) && slices.Contains(r.subjects(), g.Subject) && (isKept || p.caller.mayBe(g.Subject))
	})
}

// isCallersRobot reports whether the named robot is an administrator that the caller might be logged in as.
func (p *planner) isCallersRobot(name string) bool {
	return p.caller.mayBe(name) &&
		slices.ContainsFunc(p.current.Robots, func(r Robot) bool { return r.Name == name && p.hasAdmin(r) })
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

// trust plans the changes to trust rules.
func (p *planner) trust() changes {
	hasRobot := p.hasRobot()

	return section[client.TrustRule]{
		kind:  "trust",
		want:  p.file.Trust,
		have:  p.current.Trust,
		taken: p.current.others.Trust,
		limit: p.limitFor(sso.MaxRules, auth.MaxNamespaceRules),
		name:  func(r client.TrustRule) string { return r.Name },
		put: func(c *Change, old *client.TrustRule, r client.TrustRule) error {
			if !hasRobot(r.Robot) {
				return fmt.Errorf("no robot %.80q; add it to the robots section", r.Robot)
			}

			r.Namespace = string(p.Namespace)
			_, ruleErr := sso.ParseRule(r, 0)
			if err := errors.Join(auth.CheckName(r.Name), p.Namespace.CheckName(r.Name), ruleErr); err != nil {
				return err
			}

			switch {
			case old == nil:
				c.stage = stageWiden
			case p.isCallersRobot(old.Robot):
				c.stage = stageCaller
			default:
				c.stage = stageSwitch
				p.queue(c.addInterim(), client.RemoveTrustRule, client.NameRequest{Name: r.Name})
			}

			c.compare(old, r)
			if old != nil && len(c.Details) == 0 {
				return nil
			}
			if r.Overrides() != "" && p.current.seenByOwner() {
				return auth.ErrTrustOverrides
			}

			c.needsAccessControl = true
			p.queue(c, client.AddTrustRule, client.TrustRequest{Rule: r, Replace: old != nil})
			return errors.Join(p.checkHost(r.Issuer), checkStorable(c, r))
		},
		remove: func(c *Change, r client.TrustRule) error {
			if p.isCallersRobot(r.Robot) {
				return p.lockout()
			}

			p.queue(c, client.RemoveTrustRule, client.NameRequest{Name: r.Name})
			return nil
		},
	}.plan(p)
}

// providers plans the changes to identity providers.
func (p *planner) providers(ctx context.Context) changes {
	return section[provider]{
		kind: "provider",
		want: p.file.Providers,
		have: p.current.Providers,
		name: func(entry provider) string { return entry.Name },
		put:  func(c *Change, old *provider, entry provider) error { return p.putProvider(ctx, c, old, entry) },
		remove: func(c *Change, entry provider) error {
			if p.caller.mayUse(entry) {
				return errLockout
			}

			p.queue(c, client.RemoveProvider, client.NameRequest{Name: entry.Name})
			return nil
		},
	}.plan(p)
}

// putProvider plans the creation of an identity provider, or its replacement if old isn't nil.
func (p *planner) putProvider(ctx context.Context, c *Change, old *provider, entry provider) error {
	c.compare(old, entry)
	c.needsAccessControl = true

	switch {
	case old != nil && p.caller.mayUse(entry):
		c.stage = stageCaller
		if len(c.Details) > 0 {
			p.Warn("provider " + entry.Name + " changes last, because your login may depend on it; " +
				"until then, new grants also apply to the users that it admits now")
		}
	case len(c.Details) > 0:
		c.stage = stageSwitch
	default:
		c.stage = stageWiden
	}

	if !p.needsSecrets(c, entry.SecretFile) {
		return nil
	}

	effect, err := client.PlanProvider.Do(ctx, p.client, entry.Provider.Shown())
	if err != nil {
		return err
	}

	// Suspending a provider logs out all its users, so only a change that does so anyway may begin with that.
	suspends := c.stage == stageSwitch && effect.Everyone

	if old != nil {
		if effect.AffectsUsers() {
			c.Details = append(c.Details, effect.Describe())
			c.revokesLogins = true
		}

		if canKeepSecret(*old, entry) && p.keepsSecret(c, entry.SecretFile) {
			return p.replaceKeepingSecret(ctx, c, *old, entry, suspends)
		}
	}

	if suspends {
		p.queue(c.addInterim(), client.AddProvider, suspendProvider(entry.Name))
	}

	// Shown returns a copy, which keeps the secret out of the caller's File.
	settings := entry.Shown()

	switch {
	case settings.LDAP != nil:
		settings.LDAP.BindPassword, err = entry.SecretFile.line(p.Dir)
	case settings.OIDC != nil:
		settings.OIDC.ClientSecret, err = entry.SecretFile.line(p.Dir)
	}
	if err != nil {
		return err
	}

	if err := errors.Join(sso.Check(settings), checkStorable(c, settings)); err != nil {
		return err
	}
	return p.tryAndQueue(ctx, c, client.ProviderRequest{Provider: settings, Replace: old != nil})
}

// tryAndQueue has the node try a provider's new settings, and adds the request to the change.
func (p *planner) tryAndQueue(ctx context.Context, c *Change, request client.ProviderRequest) error {
	check, err := p.client.TrySettings(ctx, request)
	if err != nil {
		return err
	}

	if check.StoredWork {
		c.Details = append(c.Details, check.Describe())
		c.revokesLogins = true
	} else if check.Failure != "" {
		p.Warn("provider " + request.Provider.Name + ": " + check.Describe())
	}

	p.queue(c, client.AddProvider, request)
	return nil
}

// suspendProvider returns a request that replaces a provider with one that admits nobody. Removing the provider instead
// would also remove its users.
func suspendProvider(name string) client.ProviderRequest {
	unreachable := &client.OIDC{Issuer: "https://" + placeholder + ".invalid", ClientID: placeholder}
	return client.ProviderRequest{Provider: client.Provider{Name: name, OIDC: unreachable}, Replace: true}
}

package apply

import (
	"context"
	"errors"
	"slices"

	"pier/api/access/auth"
	"pier/api/client"
)

var errOwnAdmin = errors.New("this change could remove your own admin permission; run the command on a node")

var errOwnOwner = errors.New("this change could remove your own owner permission; ask another owner to make it")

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

	if p.Namespace != "" {
		self, err := query(ctx, p.client, client.WhoAmI, client.None{})
		account := auth.Caller{Kind: auth.Kind(self.Kind), Name: self.Name, Groups: self.Groups}
		return caller{subjects: account.Subjects(), unknown: err != nil}
	}

	account, err := query(ctx, p.client, client.GetAccount, client.None{})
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

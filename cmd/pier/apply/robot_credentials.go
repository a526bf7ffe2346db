package apply

import (
	"cmp"
	"fmt"
	"slices"

	"pier/api/access/auth"
	"pier/api/client"
)

// hasName reports whether the robot logs in with a name.
func (r Robot) hasName(name string) bool { return name != "" && (name == r.Name || name == r.Login) }

// checkLogin refuses a login that is malformed, or that would stand for two accounts at any time during the run.
func (p *planner) checkLogin(r Robot) error {
	if r.Login == r.Name || p.isUser(r.Login) {
		return fmt.Errorf("the login %.80q is the name of an account; choose another login, or leave it out", r.Login)
	}

	for _, other := range slices.Concat(p.file.Robots, p.current.Robots, p.current.others.Robots) {
		if other.Name != r.Name && (other.hasName(r.Login) || other.hasName(r.Name)) {
			return fmt.Errorf("the robot %.80s already has this name or login; change that robot first", other.Name)
		}
	}
	return auth.CheckLogin(r.Login)
}

// robotRequest returns the request that gives a robot its settings and its secret. old is nil for a new robot.
func (p *planner) robotRequest(c *Change, old *Robot, r Robot) (client.PrincipalChange, error) {
	request := r.request(*cmp.Or(old, &Robot{}))

	var err error
	request.Secret, err = p.changedSecret(c, r)

	if p.current.seenByOwner() && (request.Login != nil || request.Secret != nil) {
		return request, auth.ErrImportNeedsAdmin
	}
	return request, err
}

// changedSecret returns the secret in a robot's file, and notes it in the change. It returns nil if the robot keeps its
// current secret.
func (p *planner) changedSecret(c *Change, r Robot) (*string, error) {
	if r.SecretFile == "" || p.keepsSecret(c, r.SecretFile) {
		return nil, nil
	}

	text, err := r.SecretFile.line(p.locateSecret)
	if err != nil {
		return nil, err
	}

	wanted, err := auth.ImportSecret(r.Name, text)
	if err != nil {
		return nil, err
	}

	// A secret that a rotation has replaced has an expiry, and so doesn't count.
	for _, account := range p.current.access.Principals {
		if account.Name == r.Name && slices.Contains(account.Secrets, client.Secret{ID: wanted.ID}) {
			return nil, nil
		}
	}

	// The file may still hold a leaked secret that someone has replaced since.
	if c.Action == actionChange && !p.SendSecrets {
		p.Warn(fmt.Sprintf("robot %s: the secret in %s differs from the robot's, and wasn't sent; "+
			"remove secret_file if the secret was rotated, or else add --send-secrets", r.Name, r.SecretFile))
		return nil, nil
	}

	// The robot's clients lose their secret, and whoever has the new one gets the robot's grants.
	c.revokesLogins = c.Action == actionChange
	c.Details = append(c.Details, "gets the secret in "+string(r.SecretFile))
	return &text, nil
}

package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"pier/api/access"
	"pier/api/apierr"
	"pier/api/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/pattern"
	"pier/internal/units"
)

// users serves the calls that add users, and those that change or remove principals. A principal is a user or a robot.
type users struct {
	accessGuard
	exposure func() string
	now      func() time.Time
}

func (u users) routes() []route {
	return []route{
		callRoute(client.AddUser, u.addUser),
		callRoute(client.ChangePrincipal, offboarding(u.accessGuard, u.changePrincipal)),
		callRoute(client.RemovePrincipal, offboarding(u.accessGuard, removePrincipal)),
	}
}

func (u users) addUser(ctx context.Context, s *access.Session, in client.UserRequest) (client.UserAdded, error) {
	isExternal := in.Provider != ""
	isImport := !isExternal && in.Hash != "" && in.Password == ""
	if isImport {
		if err := u.checkImport(ctx, s); err != nil {
			return client.UserAdded{}, err
		}
	}

	user, err := parseUser(in)
	if err != nil {
		return client.UserAdded{}, invalid(err)
	}

	if isExternal {
		if err := u.checkProvider(ctx, s, in.Provider); err != nil {
			return client.UserAdded{}, err
		}
	}

	result, err := s.Propose(ctx, fsm.PutPrincipal{Principal: user})
	if isExternal && errors.Is(err, fsm.ErrPrincipalExists) {
		return client.UserAdded{}, u.adopt(ctx, s, in)
	}
	if err != nil {
		return client.UserAdded{}, err
	}

	added, _ := result.(fsm.PrincipalResult)
	if added.First {
		return client.UserAdded{First: true, Warning: u.exposure()}, nil
	}
	return client.UserAdded{}, nil
}

// parseUser validates a request to add a user, and returns the record to store. The error describes every invalid
// field.
func parseUser(in client.UserRequest) (fsm.Principal, error) {
	user := fsm.Principal{Name: in.Name, Groups: in.Groups, Provider: in.Provider}

	var credentialsErr error
	switch {
	case in.Provider != "":
		credentialsErr = checkProviderUser(in)
	case in.Hash != "" && in.Password != "":
		credentialsErr = errors.New("set a password or a hash, not both")
	case in.Hash != "":
		user.Password = []byte(in.Hash)
		credentialsErr = auth.CheckHash(user.Password)
	default:
		user.Password, credentialsErr = auth.HashPassword(in.Password)
	}

	return user, errors.Join(auth.CheckName(in.Name), checkNames(in.Groups), credentialsErr)
}

// adopt handles a request to add a user who already exists because they have logged in through their identity provider
// before. adopt refuses to assign groups, since someone other than the intended person may have claimed the name. If
// the existing user has not logged in through that provider, adopt returns fsm.ErrPrincipalExists.
func (u users) adopt(ctx context.Context, s *access.Session, in client.UserRequest) error {
	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return err
	}

	existing, _ := snapshot.Permissions.Find(in.Name)
	if existing.Provider != in.Provider || existing.ExternalID == "" {
		return fsm.ErrPrincipalExists
	}
	if len(in.Groups) > 0 {
		return Conflict("can't add %s with groups, because someone has already logged in under that name; "+
			"if that was the intended person, "+
			"assign groups with `pier user groups`; otherwise run `pier user unbind` first", in.Name)
	}

	s.Request.Warn(in.Name + " has logged in before, and stays bound to that account at " + in.Provider)
	return editPrincipal(ctx, s, u.state, in.Name, func(*fsm.Principal) error { return nil })
}

// checkImport refuses to import users into a registry that has never had a user. The first user becomes the
// administrator, and an import must not make that choice by accident.
func (u users) checkImport(ctx context.Context, s *access.Session) error {
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return err
	}

	stored, err := u.state.Access()
	if err != nil {
		return err
	}
	if stored.Mode == fsm.AccessNew {
		return Conflict("add the administrator first, with `pier user add NAME`; then import the other users")
	}
	return nil
}

// checkProviderUser validates a request to add a user who logs in through an identity provider. The name must be in
// lower case, or it would never match the name that such a login produces.
func checkProviderUser(in client.UserRequest) error {
	var err error
	if in.Hash != "" || in.Password != "" {
		err = errors.New("the provider checks this user's password; don't set one")
	}
	if lower := strings.ToLower(in.Name); lower != in.Name {
		err = errors.Join(err, fmt.Errorf("a provider's users have lower-case names; use %.80s", lower))
	}
	return err
}

// checkProvider returns an error unless the named identity provider exists.
func (u users) checkProvider(ctx context.Context, s *access.Session, name string) error {
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return err
	}

	_, found, err := u.state.Document(fsm.KindProvider, name)
	if err != nil {
		return err
	}
	if !found {
		return invalid(fmt.Errorf("no provider %.80q; `pier provider ls` lists the providers", name))
	}
	return nil
}

func checkNames(names []string) error {
	var errs []error
	for _, name := range names {
		errs = append(errs, auth.CheckName(name))
	}
	return errors.Join(errs...)
}

// editPrincipal reads a user or robot, applies change to it, and stores the result. This invalidates the account's
// bearer tokens, unless change keeps them valid by setting Principal.Former. An error from change is reported with
// status 400, unless it has a status. editPrincipal also fails if another request modifies the account concurrently.
func editPrincipal(
	ctx context.Context, s *access.Session, state *fsm.State, name string, change func(*fsm.Principal) error,
) error {
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return err
	}

	stored, err := state.Access()
	if err != nil {
		return err
	}

	return replacePrincipal(ctx, s, state, stored, name, change)
}

// managePrincipal is like editPrincipal, but the caller must be an administrator, or own the robot's namespace.
func managePrincipal(
	ctx context.Context, s *access.Session, state *fsm.State, name string, change func(*fsm.Principal) error,
) error {
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return err
	}

	stored, err := state.Access()
	if err != nil {
		return err
	}

	if err := actOnAccount(s, stored, name); err != nil {
		return err
	}
	return replacePrincipal(ctx, s, state, stored, name, change)
}

// replacePrincipal changes an account, unless it has been changed or replaced since stored was read.
func replacePrincipal(
	ctx context.Context, s *access.Session, state *fsm.State, stored fsm.Access, name string,
	change func(*fsm.Principal) error,
) error {
	principal, found := findPrincipal(stored, name)
	if !found {
		return errNoPrincipal(state, name)
	}

	generation := principal.Generation
	principal.Former = 0
	if err := change(&principal); errors.As(err, new(*apierr.Error)) {
		return err
	} else if err != nil {
		return invalid(err)
	}

	if len(principal.Groups) > 0 {
		if err := checkMayJoinGroups(stored, name); err != nil {
			return err
		}
	}

	_, err := s.Propose(ctx, fsm.PutPrincipal{Principal: principal, Expected: generation})
	return err
}

func findPrincipal(stored fsm.Access, name string) (fsm.Principal, bool) {
	for _, principal := range stored.Principals {
		if principal.Name == name {
			return principal, true
		}
	}
	return fsm.Principal{}, false
}

// errNoPrincipal returns the error for an unknown user or robot. If the registry has identity providers, the message
// explains how to add one of their users.
func errNoPrincipal(state *fsm.State, name string) error {
	providers, err := state.Documents(fsm.KindProvider)
	if err != nil {
		return err
	}
	if len(providers) == 0 {
		return fsm.ErrPrincipalUnknown
	}
	return apierr.New(404, apierr.NameUnknown,
		"no user or robot %.80q; add a provider's user with `pier user add %.80s --provider NAME`", name, name)
}

func (u users) changePrincipal(
	ctx context.Context, s *access.Session, in client.PrincipalChange,
) (client.None, error) {
	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return client.None{}, err
	}

	err = managePrincipal(ctx, s, u.state, in.Name, func(p *fsm.Principal) error {
		if err := importCredentials(s, p, in.Login, in.Secret); err != nil {
			return err
		}

		formerExpiry := p.Expires
		if err := u.applyChange(p, in, s.Caller()); err != nil {
			return err
		}

		// actOnAccount has noted the account's namespace.
		if s.Request.Object.Namespace == "" {
			return nil
		}

		if in.Disabled != nil {
			if err := u.updateLock(s, p); err != nil {
				return err
			}
		}

		if in.TTL == nil {
			return nil
		}
		if err := checkExpiresWithCaller(s, snapshot.Stored, p.Expires); err != nil && outlasts(p.Expires, formerExpiry) {
			return err
		}
		return snapshot.OwnerLimits.CheckRobotExpiry(fsm.FromMillis(p.Expires), u.now())
	})
	return client.None{}, err
}

// applyChange validates the fields that are set in a request, and applies them to p.
func (u users) applyChange(p *fsm.Principal, in client.PrincipalChange, caller auth.Caller) error {
	if in.Disabled != nil {
		if *in.Disabled && p.Name == caller.Name {
			return errors.New("disabling your own account would lock you out; " +
				"ask another administrator, or run the command on a node")
		}
		p.Disabled = *in.Disabled
	}

	if in.Groups != nil {
		if err := checkNames(*in.Groups); err != nil {
			return err
		}
		p.Groups = *in.Groups
	}

	if in.TTL != nil {
		if err := u.extend(p, *in.TTL); err != nil {
			return err
		}

		changesOnlyLifetime := in == client.PrincipalChange{Name: in.Name, TTL: in.TTL}
		if changesOnlyLifetime {
			p.Former = p.Generation // Keep existing bearer tokens valid, so that a push in progress can finish.
		}
	}

	if in.Unbind {
		if p.Provider == "" {
			return fmt.Errorf("%s doesn't log in through a provider, so there is no account to unbind", p.Name)
		}
		p.ExternalID = ""
	}

	if in.Password != nil {
		return setPassword(p, *in.Password)
	}
	return nil
}

func setPassword(p *fsm.Principal, password string) error {
	if p.Robot {
		return errors.New("a robot has secrets, not a password; use `pier robot rotate`")
	}
	if p.Provider != "" {
		return errExternalPassword(p.Provider, p.Name)
	}

	hash, err := auth.HashPassword(password)
	if err != nil {
		return err
	}
	p.Password = hash
	return nil
}

func errExternalPassword(provider, user string) error {
	return fmt.Errorf("the provider %s checks the password of %s; change it there", provider, user)
}

// extend makes a robot expire after ttl, counted from now, or not at all if ttl is "never". ttl may also be the
// time of the expiry. The robot keeps its secrets.
func (u users) extend(p *fsm.Principal, ttl string) error {
	if !p.Robot {
		return errors.New("only robots expire; use `pier user disable` for a user")
	}

	if ttl == "never" {
		p.Expires = 0
		return nil
	}

	if end, err := time.Parse(time.RFC3339, ttl); err == nil && end.Unix() > 0 {
		p.Expires = end.UnixMilli()
		return nil
	}

	lifetime, err := units.ParsePositiveDuration(ttl)
	if err != nil {
		return fmt.Errorf("expires %w, or never", err)
	}
	p.Expires = u.now().Add(lifetime).UnixMilli()
	return nil
}

func removePrincipal(ctx context.Context, s *access.Session, in client.RemovalRequest) (client.None, error) {
	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return client.None{}, err
	}

	mayRemove := func(current *access.Snapshot) error {
		account, _ := findPrincipal(current.Stored, in.Name)
		return cmp.Or(actOnAccount(s, current.Stored, in.Name), checkUnlocked(s, account))
	}
	if err := mayRemove(snapshot); err != nil {
		return client.None{}, err
	}

	if p, found := snapshot.Permissions.Find(in.Name); found {
		if in.Kind != "" && in.Kind != string(p.Kind) {
			return client.None{}, Conflict("%s is a %s; use `pier %s rm %s`", p.Name, p.Kind, p.Kind, p.Name)
		}
		if p.Disabled && p.Provider != "" {
			return client.None{}, Conflict("%s is disabled; removing this user would let them log in again through %s; "+
				"to allow that, run `pier user enable %s` first", p.Name, p.Provider, p.Name)
		}
	}

	// Delete a robot's trust rules too, or they would apply to a future robot with the same name.
	for _, rule := range snapshot.Rules {
		if rule.Robot != in.Name || !s.Owns(pattern.Namespace(rule.Namespace)) {
			continue
		}

		removal := fsm.DeleteDocument{Kind: fsm.KindTrust, Name: rule.Name, Expected: rule.Generation}
		_, err := s.Propose(ctx, removal)
		if err != nil && !errors.Is(err, fsm.ErrDocumentUnknown) {
			return client.None{}, err
		}
	}

	_, err = s.ProposeIf(ctx, fsm.DeletePrincipal{Name: in.Name}, mayRemove)
	return client.None{}, err
}

// parseLifetime parses a positive duration such as "12h" or "90d", and returns zero if text is empty. field names the
// setting in error messages.
func parseLifetime(field, text string) (time.Duration, error) {
	if text == "" {
		return 0, nil
	}

	lifetime, err := units.ParsePositiveDuration(text)
	if err != nil {
		return 0, fmt.Errorf("%s %w", field, err)
	}
	return lifetime, nil
}

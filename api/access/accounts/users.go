package accounts

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
)

// AddUser adds a user, and reports whether this is the first one, who becomes the administrator.
func (a *Accounts) AddUser(ctx context.Context, s Session, in client.UserRequest) (bool, error) {
	isExternal := in.Provider != ""
	isImport := !isExternal && in.Hash != "" && in.Password == ""
	if isImport {
		if err := a.checkImport(ctx, s); err != nil {
			return false, err
		}
	}

	user, err := a.parseUser(in)
	if err != nil {
		return false, invalid(err)
	}

	if isExternal {
		if err := a.checkProvider(ctx, s, in.Provider); err != nil {
			return false, err
		}
	}

	result, err := a.createUser(ctx, s, user, in.Grant)
	if isExternal && in.Grant == nil && errors.Is(err, fsm.ErrPrincipalExists) {
		return false, a.adopt(ctx, s, in)
	}
	if err != nil {
		return false, err
	}

	// The first user closes the registry, which takes access away from everybody else.
	added, _ := result.(fsm.PrincipalResult)
	if added.First {
		propose.NoteRevocation(ctx)
	}
	return added.First, nil
}

// createUser stores a user and its first grant, if any, in a single command, so that neither exists without the other.
func (a *Accounts) createUser(
	ctx context.Context, s Session, user fsm.Principal, first *client.Grant,
) (fsm.Result, error) {
	if first == nil {
		return s.Propose(ctx, fsm.PutPrincipal{Principal: user})
	}

	requested := client.Grant{Subject: user.Name, Right: first.Right, Pattern: first.Pattern}
	grant, err := parseGrant(requested, a.mirror.Upstreams())
	if err != nil {
		return nil, invalid(err)
	}

	if err := a.resetNewNamespaces(ctx, s, grant); err != nil {
		return nil, err
	}

	mayCreate := func(snapshot *Snapshot) error { return checkNewNamespace(s, snapshot, grant) }
	return s.ProposeIf(ctx, fsm.PutPrincipal{Principal: user, Grants: []fsm.Grant{grant}}, mayCreate)
}

// parseUser validates a request to add a user, and returns the record to store. The error describes every invalid
// field.
func (a *Accounts) parseUser(in client.UserRequest) (fsm.Principal, error) {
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
		user.Password, credentialsErr = a.hasher.Hash(in.Password)
	}

	return user, errors.Join(model.Blame("name", auth.CheckName(in.Name)), checkGroupNames(in.Groups), credentialsErr)
}

// adopt handles a request to add a user who already exists because they have logged in through their identity provider
// before. adopt refuses to assign groups, since someone other than the intended person may have claimed the name. If
// the existing user has not logged in through that provider, adopt returns fsm.ErrPrincipalExists.
func (a *Accounts) adopt(ctx context.Context, s Session, in client.UserRequest) error {
	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return err
	}

	existing, _ := snapshot.Permissions.Find(in.Name)
	if existing.Provider != in.Provider || existing.ExternalID == "" {
		return fsm.ErrPrincipalExists
	}
	if len(in.Groups) > 0 {
		return model.Blame("groups",
			conflict("can't add %s with groups, because someone has already logged in under that name; "+
				"if that was the intended person, "+
				"assign groups with `pier group add`; otherwise run `pier user unbind` first", in.Name))
	}

	s.Warn(in.Name + " has logged in before, and stays bound to that account at " + in.Provider)
	return a.editPrincipal(ctx, s, in.Name, func(*fsm.Principal) error { return nil })
}

// checkImport refuses to import users into a registry that has never had a user. The first user becomes the
// administrator, and an import must not make that choice by accident.
func (a *Accounts) checkImport(ctx context.Context, s Session) error {
	stored, err := a.latestAccess(ctx, s)
	if err != nil {
		return err
	}
	if stored.Mode == fsm.AccessNew {
		return conflict("add the administrator first, with `pier user add NAME`; then import the other users")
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
		err = errors.Join(err, model.Blame("name",
			fmt.Errorf("a provider's users have lower-case names; use %.80s", lower)))
	}
	return err
}

// checkProvider returns an error unless the named identity provider exists.
func (a *Accounts) checkProvider(ctx context.Context, s Session, name string) error {
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return err
	}

	_, found, err := a.state.Document(fsm.KindProvider, name)
	if err != nil {
		return err
	}
	if !found {
		return model.Blame("provider", invalidf("no provider %.80q; `pier access provider ls` lists the providers", name))
	}
	return nil
}

func checkGroupNames(names []string) error {
	var errs []error
	for _, name := range names {
		errs = append(errs, model.Blame("groups", auth.CheckName(name)))
	}
	return errors.Join(errs...)
}

func (a *Accounts) setPassword(p *fsm.Principal, password string) error {
	if p.Robot {
		return errors.New("a robot has secrets, not a password; use `pier robot rotate`")
	}
	if p.Provider != "" {
		return errExternalPassword(p.Provider, p.Name)
	}

	hash, err := a.hasher.Hash(password)
	if err != nil {
		return err
	}
	p.Password = hash
	return nil
}

func errExternalPassword(provider, user string) error {
	return fmt.Errorf("the provider %s checks the password of %s; change it there", provider, user)
}

// ChangePassword changes the caller's own password, after checking the current one.
func (a *Accounts) ChangePassword(ctx context.Context, s Session, in client.PasswordChange) error {
	caller := s.Caller()
	if caller.Provider != "" {
		return invalid(errExternalPassword(caller.Provider, caller.Name))
	}
	if err := s.CheckPassword(ctx, in.Current); err != nil {
		return err
	}

	return a.editPrincipal(ctx, s, caller.Name, func(user *fsm.Principal) (err error) {
		user.Password, err = a.hasher.Hash(in.New)
		return err
	})
}

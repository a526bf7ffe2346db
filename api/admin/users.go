package admin

import (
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
	"pier/images"
	"pier/internal/units"
)

// users adds users, and changes and removes users and robots.
type users struct {
	state    *fsm.State
	exposure func() string
	now      func() time.Time
}

func (u users) routes() []route {
	return []route{
		callRoute(client.AddUser, u.addUser),
		callRoute(client.ChangePrincipal, u.changePrincipal),
		callRoute(client.RemovePrincipal, removePrincipal),
	}
}

func (u users) addUser(ctx context.Context, s *access.Session, in client.UserRequest) (client.UserAdded, error) {
	p := fsm.Principal{Name: in.Name, Groups: in.Groups, Provider: in.Provider}
	err := errors.Join(auth.CheckName(in.Name), checkNames(in.Groups))
	var passwordErr error
	switch {
	case in.Provider != "":
		passwordErr = checkProviderUser(in)
	case in.Hash != "" && in.Password != "":
		passwordErr = errors.New("set a password or a hash, not both")
	case in.Hash != "":
		if err := u.checkImport(ctx, s); err != nil {
			return client.UserAdded{}, err
		}
		p.Password = []byte(in.Hash)
		passwordErr = auth.CheckHash(p.Password)
	default:
		p.Password, passwordErr = auth.HashPassword(in.Password)
	}
	if err = errors.Join(err, passwordErr); err != nil {
		return client.UserAdded{}, invalid(err)
	}
	if in.Provider != "" {
		if err := u.checkProvider(ctx, s, in.Provider); err != nil {
			return client.UserAdded{}, err
		}
	}
	result, err := s.Propose(ctx, fsm.PutPrincipal{Principal: p})
	if errors.Is(err, fsm.ErrPrincipalExists) && in.Provider != "" {
		return client.UserAdded{}, u.adopt(ctx, s, in)
	}
	if err != nil {
		return client.UserAdded{}, err
	}
	added, _ := result.(fsm.PrincipalAnswer)
	out := client.UserAdded{First: added.First}
	if added.First {
		out.Warning = u.exposure()
	}
	return out, nil
}

// adopt adds a user that its first login has already recorded. It gives no groups, since a stranger may have taken the
// name first. It returns fsm.ErrPrincipalExists for any other user.
func (u users) adopt(ctx context.Context, s *access.Session, in client.UserRequest) error {
	now, err := s.Snapshot(ctx, images.Latest)
	if err != nil {
		return err
	}
	if p, _ := now.Permissions.Find(in.Name); p.Provider != in.Provider || p.ExternalID == "" {
		return fsm.ErrPrincipalExists
	}
	if len(in.Groups) > 0 {
		return apierr.New(409, apierr.Conflict, "%s has logged in before; if that was the right person, use "+
			"`pier user groups`, else `pier user unbind` first", in.Name)
	}
	s.Request.Warn(in.Name + " has logged in before, and stays bound to that account at " + in.Provider)
	return editPrincipal(ctx, s, u.state, in.Name, func(*fsm.Principal) error { return nil })
}

// checkImport refuses a user with a password hash in a new registry. The first user becomes the administrator, and an
// import must not choose that user by accident.
func (u users) checkImport(ctx context.Context, s *access.Session) error {
	if err := s.Wait(ctx, images.Latest); err != nil {
		return err
	}
	all, err := u.state.Access()
	if err == nil && all.Mode == fsm.AccessNew {
		err = apierr.New(409, apierr.Conflict,
			"add the administrator first, with `pier user add NAME`; then import the other users")
	}
	return err
}

// checkProviderUser checks a request to add a user of a provider. The name must equal the one that a login at the
// provider returns, which is in lower case.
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

func (u users) checkProvider(ctx context.Context, s *access.Session, name string) error {
	if err := s.Wait(ctx, images.Latest); err != nil {
		return err
	}
	_, found, err := u.state.Document(fsm.KindProvider, name)
	if err == nil && !found {
		err = invalid(fmt.Errorf("no provider %.80q; `pier provider ls` lists the providers", name))
	}
	return err
}

func checkNames(names []string) error {
	var faults []error
	for _, n := range names {
		faults = append(faults, auth.CheckName(n))
	}
	return errors.Join(faults...)
}

// editPrincipal changes a user or a robot. It fails if another request changes the same one at the same time.
func editPrincipal(
	ctx context.Context, s *access.Session, state *fsm.State, name string, change func(*fsm.Principal) error,
) error {
	if err := s.Wait(ctx, images.Latest); err != nil {
		return err
	}
	all, err := state.Access()
	if err != nil {
		return err
	}
	for _, p := range all.Principals {
		if p.Name != name {
			continue
		}
		was := p.Generation
		p.Former = 0
		if err := change(&p); err != nil {
			return invalid(err)
		}
		_, err := s.Propose(ctx, fsm.PutPrincipal{Principal: p, Expected: was})
		return err
	}
	return errNoPrincipal(state, name)
}

// errNoPrincipal returns the error for an unknown user or robot. If there are providers, it says how to add their
// users.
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
	return client.None{}, editPrincipal(ctx, s, u.state, in.Name, func(p *fsm.Principal) error {
		if in.Disabled != nil && *in.Disabled && p.Name == s.Caller().Name {
			return errors.New("this would lock you out; ask another administrator, or run the command on a node")
		} else if in.Disabled != nil {
			p.Disabled = *in.Disabled
		}
		if in.Groups != nil {
			p.Groups = *in.Groups
			if err := checkNames(p.Groups); err != nil {
				return err
			}
		}
		if in.TTL != nil {
			if err := u.extend(p, *in.TTL); err != nil {
				return err
			}
			if in == (client.PrincipalChange{Name: in.Name, TTL: in.TTL}) {
				p.Former = p.Generation // a push in progress can keep using its token
			}
		}
		if in.Unbind && p.Provider == "" {
			return fmt.Errorf("%s is no user of a provider, so it isn't bound to an account", p.Name)
		} else if in.Unbind {
			p.ExternalID = ""
		}
		if in.Password == nil {
			return nil
		}
		if p.Robot {
			return errors.New("a robot has secrets, not a password; use `pier robot rotate`")
		}
		if p.Provider != "" {
			return errExternalPassword(p.Provider, p.Name)
		}
		hash, err := auth.HashPassword(*in.Password)
		p.Password = hash
		return err
	})
}

func errExternalPassword(provider, user string) error {
	return fmt.Errorf("the provider %s checks the password of %s; change it there", provider, user)
}

// extend gives a robot a new lifetime from now on. It keeps its secrets.
func (u users) extend(p *fsm.Principal, ttl string) error {
	if !p.Robot {
		return errors.New("only robots expire; use `pier user disable` for a user")
	}
	if ttl == "never" {
		p.Expires = 0
		return nil
	}
	life, err := units.ParsePositiveDuration(ttl)
	if err != nil {
		return fmt.Errorf("expires %w, or never", err)
	}
	p.Expires = u.now().Add(life).UnixMilli()
	return nil
}

func removePrincipal(ctx context.Context, s *access.Session, in client.RemovalRequest) (client.None, error) {
	now, err := s.Snapshot(ctx, images.Latest)
	if err != nil {
		return client.None{}, err
	}
	if p, ok := now.Permissions.Find(in.Name); ok && in.Kind != "" && in.Kind != string(p.Kind) {
		return client.None{}, apierr.New(409, apierr.Conflict,
			"%s is a %s; use `pier %s rm %s`", p.Name, p.Kind, p.Kind, p.Name)
	} else if ok && p.Disabled && p.Provider != "" {
		return client.None{}, apierr.New(409, apierr.Conflict,
			"%s is disabled, and could log in again at the provider %s if removed; to allow that, run `pier user enable %s` first",
			p.Name, p.Provider, p.Name)
	}
	for _, rule := range now.Rules { // these rules must not apply to a later robot with this name
		if rule.Robot != in.Name {
			continue
		}
		_, err := s.Propose(ctx, fsm.DeleteDocument{Kind: fsm.KindTrust, Name: rule.Name})
		if err != nil && !errors.Is(err, fsm.ErrDocumentUnknown) {
			return client.None{}, err
		}
	}
	_, err = s.Propose(ctx, fsm.DeletePrincipal{Name: in.Name})
	return client.None{}, err
}

// parseLifetime parses the duration of a field, such as 12h or 90d. Empty means zero.
func parseLifetime(field, s string) (time.Duration, error) {
	if s == "" {
		return 0, nil
	}
	d, err := units.ParsePositiveDuration(s)
	if err != nil {
		err = fmt.Errorf("%s %w", field, err)
	}
	return d, err
}

package accounts

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"pier/api/access/auth"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/pattern"
	"pier/internal/shell"
	"pier/internal/spelling"
	"pier/internal/units"
)

// editPrincipal reads a user or robot, applies change to it, and stores the result. This invalidates the account's
// bearer tokens, unless change keeps them valid by setting Principal.Former. An error from change is reported as
// images.Invalid, unless it has a reason. editPrincipal also fails if another request modifies the account meanwhile.
func (a *Accounts) editPrincipal(ctx context.Context, s Session, name string, change func(*fsm.Principal) error) error {
	stored, err := a.latestAccess(ctx, s)
	if err != nil {
		return err
	}

	return a.replacePrincipal(ctx, s, stored, name, change)
}

// replacePrincipal changes an account, unless it has been changed or replaced since stored was read.
func (a *Accounts) replacePrincipal(
	ctx context.Context, s Session, stored fsm.Access, name string, change func(*fsm.Principal) error,
) error {
	principal, found := FindPrincipal(stored, name)
	if !found {
		return a.errNoPrincipal(name)
	}

	before := principal
	principal.Former = 0
	if err := change(&principal); errors.As(err, new(*images.RequestError)) {
		return err
	} else if err != nil {
		return invalid(err)
	}

	if len(principal.Groups) > 0 {
		if err := checkMayJoinGroups(stored, name); err != nil {
			return model.Blame("groups", err)
		}
	}

	if !losesAccess(before, principal) {
		ctx = propose.TakesNothingAway(ctx)
	}

	_, err := s.Propose(ctx, fsm.PutPrincipal{Principal: principal, Expected: before.Generation})
	return err
}

// losesAccess reports whether a change of an account may end a way to log in, or a permission. It is false only if the
// change does nothing but enable the account, extend its lifetime or add groups. Disabling an account again counts,
// because the first attempt may have been interrupted while it waited for the nodes.
func losesAccess(before, after fsm.Principal) bool {
	isLeft := func(group string) bool { return !slices.Contains(after.Groups, group) }
	leavesGroup := slices.ContainsFunc(before.Groups, isLeft)
	if leavesGroup || after.Disabled || outlasts(before.Expires, after.Expires) {
		return true
	}

	after.Groups = before.Groups
	after.Disabled = before.Disabled
	after.Locked = before.Locked
	after.Expires = before.Expires
	after.Former = before.Former
	return !reflect.DeepEqual(before, after)
}

// FindPrincipal returns the user or robot with the given name, and reports whether it exists.
func FindPrincipal(stored fsm.Access, name string) (fsm.Principal, bool) {
	for _, principal := range stored.Principals {
		if principal.Name == name {
			return principal, true
		}
	}
	return fsm.Principal{}, false
}

// errNoPrincipal returns the error for an unknown user or robot. If the registry has identity providers, the message
// explains how to add one of their users.
func (a *Accounts) errNoPrincipal(name string) error {
	providers, err := a.state.Documents(fsm.KindProvider)
	if err != nil {
		return err
	}
	if len(providers) == 0 {
		return fsm.ErrPrincipalUnknown
	}
	return refuse(images.NotFound,
		"no user or robot %.80q; add a provider's user with `pier user add %s --provider NAME`",
		name, shell.Quote(fmt.Sprintf("%.80s", name)))
}

// errUnknownAccount returns the error for an unknown user or robot. It suggests a similar name if it can.
func (a *Accounts) errUnknownAccount(s Session, name string) error {
	stored, err := a.state.Access()
	if err != nil {
		return err
	}

	if similar := SimilarSubject(s, stored, name); similar != "" {
		return refuse(images.NotFound, "no such user or robot %.80q; did you mean %s?", name, similar)
	}
	if s.IsAdmin() && len(stored.Providers) > 0 {
		return a.errNoPrincipal(name)
	}
	return refuse(images.NotFound, "no such user or robot %.80q; check the spelling, or add the account", name)
}

// SimilarSubject returns the account or group that the name of an unknown account was probably meant to be, or "". To
// an owner, it suggests only subjects that have a grant in the owner's namespaces.
func SimilarSubject(s Session, stored fsm.Access, name string) string {
	if auth.CheckName(name) != nil {
		return ""
	}

	subjects := []string{auth.Anonymous, auth.Authenticated}
	for _, grant := range ManagedGrants(s, stored) {
		subjects = append(subjects, grant.Subject)
	}

	if s.IsAdmin() {
		for _, account := range stored.Principals {
			subjects = append(subjects, account.Name)
			subjects = append(subjects, convertAll(account.Groups, auth.GroupSubject)...)
		}
	}

	if group := auth.GroupSubject(name); slices.Contains(subjects, group) {
		return group
	}
	return spelling.Correct(name, subjects...)
}

// ChangePrincipal changes a user or robot. The caller must be an administrator, or own the robot's namespace.
func (a *Accounts) ChangePrincipal(ctx context.Context, s Session, in client.PrincipalChange) error {
	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return err
	}

	stored, err := a.latestAccess(ctx, s)
	if err != nil {
		return err
	}
	if err := actOnAccount(s, stored, in.Name); err != nil {
		return err
	}

	return a.replacePrincipal(ctx, s, stored, in.Name, func(p *fsm.Principal) error {
		if err := importCredentials(s, p, in.Login, in.Secret); err != nil {
			return err
		}

		formerExpiry := p.Expires
		if err := a.applyChange(p, in, s.Caller()); err != nil {
			return err
		}

		if NamespaceOfAccount(stored, in.Name) == "" {
			return nil
		}

		if in.Disabled != nil {
			if err := updateLock(s, p); err != nil {
				return err
			}
		}

		if in.TTL == nil {
			return nil
		}
		if err := checkExpiresWithCaller(s, snapshot.Stored, p.Expires); err != nil && outlasts(p.Expires, formerExpiry) {
			return err
		}
		return snapshot.OwnerLimits.CheckRobotExpiry(fsm.FromMillis(p.Expires), a.now())
	})
}

// applyChange validates the fields that are set in a request, and applies them to p.
func (a *Accounts) applyChange(p *fsm.Principal, in client.PrincipalChange, caller auth.Caller) error {
	if in.Disabled != nil {
		if *in.Disabled && p.Name == caller.Name {
			return errors.New("disabling your own account would lock you out; " +
				"ask another administrator, or run the command on a node")
		}
		p.Disabled = *in.Disabled
	}

	if in.Groups != nil {
		if err := checkGroupNames(*in.Groups); err != nil {
			return err
		}
		p.Groups = *in.Groups
	}

	if in.TTL != nil {
		if err := a.extend(p, *in.TTL); err != nil {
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
		return a.setPassword(p, *in.Password)
	}
	return nil
}

// extend gives a robot the expiry that ttl stands for. The robot keeps its secrets.
func (a *Accounts) extend(p *fsm.Principal, ttl string) error {
	if !p.Robot {
		return errors.New("only robots expire; use `pier user disable` for a user")
	}

	expires, err := parseExpiry(ttl, a.now())
	if err != nil {
		return err
	}

	p.Expires = 0
	if !expires.IsZero() {
		p.Expires = expires.UnixMilli()
	}
	return nil
}

// RemovePrincipal removes a user, or a robot together with its trust rules.
func RemovePrincipal(ctx context.Context, s Session, in client.RemovalRequest) error {
	snapshot, err := s.Snapshot(ctx, propose.Latest)
	if err != nil {
		return err
	}

	mayRemove := func(current *Snapshot) error {
		account, _ := FindPrincipal(current.Stored, in.Name)
		if err := actOnAccount(s, current.Stored, in.Name); err != nil {
			return err
		}
		return checkUnlocked(s, account)
	}
	if err := mayRemove(snapshot); err != nil {
		return err
	}

	if p, found := snapshot.Permissions.Find(in.Name); found {
		if in.Kind != "" && in.Kind != string(p.Kind) {
			return conflict("%s is a %s; use `pier %s rm %s`", p.Name, p.Kind, p.Kind, p.Name)
		}
		if p.Disabled && p.Provider != "" {
			return conflict("%s is disabled; removing this user would let them log in again through %s; "+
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
			return err
		}
	}

	_, err = s.ProposeIf(ctx, fsm.DeletePrincipal{Name: in.Name}, mayRemove)
	return err
}

// parseExpiry is like units.ParseExpiry, but its error names the setting.
func parseExpiry(ttl string, now time.Time) (time.Time, error) {
	expires, err := units.ParseExpiry(ttl, now)
	if err != nil {
		return time.Time{}, model.Blamef("ttl", fmt.Errorf("expires %.40q: %w", ttl, err), "%v", err)
	}
	return expires, nil
}

// parseNewExpiry is like parseExpiry for new credentials, which must not have expired yet. It also returns the zero
// time if ttl is empty.
func parseNewExpiry(ttl string, now time.Time) (time.Time, error) {
	if ttl == "" {
		return time.Time{}, nil
	}

	expires, err := parseExpiry(ttl, now)
	if !expires.IsZero() && !expires.After(now) {
		return time.Time{}, model.Blamef("ttl", fmt.Errorf("expires %.40q: choose a later date", ttl),
			"%v", units.ErrDuration)
	}
	return expires, err
}

package access

import (
	"context"
	"errors"
	"slices"

	"pier/api/auth"
	"pier/api/identity"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
)

// bindings records in the state what a login at a provider shows: the permanent IDs of users and of CI projects.
type bindings struct{ control *Control }

// maxBindAttempts is how often a login tries to record its binding while other changes of access overtake it.
const maxBindAttempts = 2 * fsm.MaxTokens

var errNotBound error = &model.UnavailableError{
	Reason: "the first login of this user must be recorded, but the cluster can't do that now; try again later",
	Err:    model.ErrUnavailable,
}

// record proposes the command that decide returns for the latest permissions, unless it returns nil. The state refuses
// the command if the permissions have changed meanwhile, and decide is then asked again.
func (b bindings) record(ctx context.Context, name string, decide func(*Snapshot) fsm.Command) error {
	// The login has no session yet. As a relayed one, this session doesn't repeat a command that the state refuses.
	session := &Session{control: b.control, caller: auth.Caller{Name: name}, relayed: true}
	for range maxBindAttempts {
		s, err := session.Snapshot(ctx, images.Latest)
		if err != nil {
			return err
		}
		cmd := decide(s)
		if cmd == nil {
			return nil
		}
		session.version = s.version
		_, err = session.Propose(ctx, cmd)
		if err != nil && !errors.Is(err, fsm.ErrAccessChanged) {
			return err
		}
	}
	return fsm.ErrAccessChanged
}

// bindUser binds a user of a provider to its external ID at the first login, and adds the user if necessary. It returns
// the caller as the permissions know it then. The error is auth.ErrWrongLogin if another ID was bound first.
//
// Without a majority, a user without a record logs in unbound: it has only the rights of the groups that its provider
// names. A user with a record has rights by its name, so the error is model.ErrUnavailable.
func (b bindings) bindUser(ctx context.Context, s *Snapshot, c auth.Caller) (auth.Caller, error) {
	p, known := s.Permissions.Find(c.Name)
	if c.Provider == "" || p.ExternalID != "" {
		return c, nil
	}
	err := b.record(ctx, c.Name, func(s *Snapshot) fsm.Command {
		today, ok := s.Permissions.FromProvider(c, b.control.Now())
		p, _ := s.Permissions.Find(today.Name)
		if !ok || p.ExternalID != "" || c.ExternalID == "" {
			return nil
		}
		bound := fsm.Principal{Name: today.Name, Provider: c.Provider, Groups: p.Groups, ExternalID: c.ExternalID}
		return fsm.PutPrincipal{Principal: bound, Expected: p.Generation}
	})
	if err != nil {
		b.control.logger.Warn("can't record the first login of a user", "user", c.Name, "err", err)
		if known {
			return auth.Caller{}, errNotBound
		}
	}
	if s, err = b.control.Snapshot(); err != nil {
		return auth.Caller{}, err
	}
	today, ok := s.Permissions.FromProvider(c, b.control.Now())
	if !ok {
		return auth.Caller{}, auth.ErrWrongLogin
	}
	return today, nil
}

// updateTokens gives the personal tokens of a user the groups that its OpenID provider has just named. A failure
// doesn't refuse the login: the next login tries again.
func (b bindings) updateTokens(ctx context.Context, s *Snapshot, c auth.Caller) {
	outdated := func(s *Snapshot) fsm.Command {
		p, _ := s.Permissions.Find(c.Name)
		groups := s.Permissions.ProviderGroups(c)
		for _, t := range p.Tokens {
			if p.ExternalID == c.ExternalID && !slices.Equal(t.Groups, groups) {
				return fsm.PutToken{User: c.Name, Update: true, Token: fsm.PersonalToken{
					ID: t.ID, Name: t.Name, Hash: t.Hash, Expires: t.Expires.UnixMilli(), ReadOnly: t.ReadOnly, Groups: groups,
				}}
			}
		}
		return nil
	}
	if outdated(s) == nil {
		return
	}
	if err := b.record(ctx, c.Name, outdated); err != nil {
		b.control.logger.Warn("can't update the groups of personal tokens", "user", c.Name, "err", err)
	}
}

// bindProject binds a trust rule to the project of the first job that it accepts. It returns an *identity.RejectedError
// if another project was bound first. Without a majority the job logs in, and a later job binds the rule.
func (b bindings) bindProject(ctx context.Context, rule identity.Rule, claims identity.Claims) (rejected error) {
	project := rule.ProjectOf(claims)
	if rule.Project != "" || project == "" {
		return nil
	}
	err := b.record(ctx, rule.Robot, func(s *Snapshot) fsm.Command {
		i := slices.IndexFunc(s.Rules, func(r identity.Rule) bool { return r.Generation == rule.Generation })
		switch {
		case i < 0: // the rule was replaced, which ends this login too
			return nil
		case s.Rules[i].Project != "":
			rejected = s.Rules[i].Admits(claims)
			return nil
		}
		return fsm.PutDocument{Document: fsm.Document{Kind: fsm.KindProject, Name: rule.Name, Body: []byte(project)}}
	})
	if err != nil {
		b.control.logger.Warn("can't record the project of a trust rule", "rule", rule.Name, "err", err)
	}
	return rejected
}

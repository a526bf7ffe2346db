package httpguard

import (
	"context"
	"errors"
	"slices"

	"pier/api/access/auth"
	"pier/api/access/sso"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
)

// bindings stores the permanent IDs of external users and CI projects in the replicated state when they first log in.
// This prevents someone who later acquires the same name from inheriting their access.
type bindings struct{ control *Control }

// maxBindAttempts limits how many commands one call of record proposes, which is one per personal token at most, and
// how often each of them is built again after a conflict with a concurrent change.
const maxBindAttempts = 2 * fsm.MaxTokens

var errNotBound error = &model.UnavailableError{
	Reason: "the first login of this user must be recorded, but the cluster can't do that now; try again later",
	Err:    model.ErrUnavailable,
}

// record repeatedly calls nextCommand with the latest permissions and proposes the result, until nextCommand returns
// nil.
func (b bindings) record(ctx context.Context, name string, nextCommand func(*Snapshot) fsm.Command) error {
	for range maxBindAttempts {
		var cmd fsm.Command
		err := b.propose(ctx, name, func(latest *Snapshot) (fsm.Command, error) {
			cmd = nextCommand(latest)
			return cmd, nil
		})
		if err != nil || cmd == nil {
			return err
		}
	}

	return fsm.ErrAccessChanged
}

// propose calls build with the latest permissions, and proposes the command unless it is nil. If the permissions or a
// document change in between, the state machine rejects the command, and propose builds it again.
func (b bindings) propose(ctx context.Context, name string, build func(*Snapshot) (fsm.Command, error)) error {
	// The login has no session yet, so create one. Marking it as relayed stops Propose from retrying a rejected
	// command, which has to be computed afresh instead.
	session := &Session{control: b.control, caller: auth.Caller{Name: name}, relayed: true}

	for range maxBindAttempts {
		latest, err := session.Snapshot(ctx, propose.Latest)
		if err != nil {
			return err
		}

		cmd, err := build(latest)
		if err != nil || cmd == nil {
			return err
		}

		session.version = latest.Stored.Version
		_, err = session.Propose(ctx, cmd)
		if !errors.Is(err, fsm.ErrAccessChanged) && !errors.Is(err, fsm.ErrDocumentChanged) {
			return err
		}
	}

	return fsm.ErrAccessChanged
}

// bindUser binds the name of an external user to the user's permanent ID at the first login, creating the user's record
// if necessary. It returns the updated caller, or auth.ErrWrongLogin if the name was bound to another ID first.
//
// Without a quorum, the binding can't be stored. A user who has no record can still log in, because that user only gets
// the permissions of the groups that the provider reports. For a user who has a record, permissions are attached to the
// name itself, so the login fails with model.ErrUnavailable.
func (b bindings) bindUser(ctx context.Context, snap *Snapshot, caller auth.Caller) (auth.Caller, error) {
	principal, hasRecord := snap.Permissions.Find(caller.Name)
	if caller.Provider == "" || principal.ExternalID != "" {
		return caller, nil
	}

	err := b.record(ctx, caller.Name, func(latest *Snapshot) fsm.Command {
		return b.bindUserCommand(latest, caller)
	})
	if err != nil {
		b.control.logger.Warn("can't record the first login of a user", "user", caller.Name, "err", err)
		if hasRecord {
			return auth.Caller{}, errNotBound
		}
	}

	latest, err := b.control.Snapshot()
	if err != nil {
		return auth.Caller{}, err
	}

	current, ok := latest.Permissions.FromProvider(caller, b.control.Now())
	if !ok {
		return auth.Caller{}, auth.ErrWrongLogin
	}

	return current, nil
}

// bindUserCommand returns the command that stores the caller's permanent ID. It returns nil if the user is already
// bound, or can't be bound.
func (b bindings) bindUserCommand(snap *Snapshot, caller auth.Caller) fsm.Command {
	current, ok := snap.Permissions.FromProvider(caller, b.control.Now())
	if !ok || caller.ExternalID == "" {
		return nil
	}

	principal, _ := snap.Permissions.Find(current.Name)
	if principal.ExternalID != "" {
		return nil
	}

	bound := fsm.Principal{
		Name:       current.Name,
		Provider:   caller.Provider,
		Groups:     principal.Groups,
		ExternalID: caller.ExternalID,
	}
	return fsm.PutPrincipal{Principal: bound, Expected: principal.Generation}
}

// updateTokens copies the groups that an OpenID provider has just reported for a user to that user's personal tokens. A
// failure is only logged, because the next login tries again. before is a snapshot from the start of the login.
func (b bindings) updateTokens(ctx context.Context, before *Snapshot, caller auth.Caller) {
	if nextTokenUpdate(before, before, caller) == nil {
		return
	}

	err := b.record(ctx, caller.Name, func(latest *Snapshot) fsm.Command {
		return nextTokenUpdate(before, latest, caller)
	})
	if err != nil {
		b.control.logger.Warn("can't update the groups of personal tokens", "user", caller.Name, "err", err)
	}
}

// nextTokenUpdate returns a command that updates the first of the caller's personal tokens whose groups are out of
// date, or nil if there is no such token.
func nextTokenUpdate(before, snap *Snapshot, caller auth.Caller) fsm.Command {
	principal, _ := snap.Permissions.Find(caller.Name)
	if principal.ExternalID != caller.ExternalID {
		return nil
	}

	earlier := make(map[string][]string)
	account, _ := before.Permissions.Find(caller.Name)
	for _, token := range account.Tokens {
		earlier[token.Name] = token.Groups
	}

	reported := snap.Permissions.ProviderGroups(caller)
	for _, token := range principal.Tokens {
		groups := groupsToStore(reported, earlier[token.Name], token.Groups)
		if slices.Equal(token.Groups, groups) {
			continue
		}

		updated := fsm.PersonalToken{
			ID:       token.ID,
			Name:     token.Name,
			Hash:     token.Hash,
			Expires:  token.Expires.UnixMilli(),
			ReadOnly: token.ReadOnly,
			Groups:   groups,
		}
		return fsm.PutToken{User: caller.Name, Update: true, Token: updated}
	}

	return nil
}

// bindProject binds a trust rule to the project of the first CI job that the rule accepts. It returns an
// *sso.RejectedError if another project was bound first. Without a quorum, the job can still log in, and a later
// job binds the rule.
func (b bindings) bindProject(ctx context.Context, rule sso.Rule, claims sso.Claims) error {
	project := rule.ProjectOf(claims)
	if rule.Project != "" || project == "" {
		return nil
	}

	var rejection error
	err := b.record(ctx, rule.Robot, func(latest *Snapshot) fsm.Command {
		i := slices.IndexFunc(latest.Rules, func(r sso.Rule) bool { return r.Generation == rule.Generation })
		if i < 0 {
			// The rule has been replaced or removed, which invalidates this login anyway.
			return nil
		}

		if current := latest.Rules[i]; current.Project != "" {
			rejection = current.Admits(claims)
			return nil
		}

		return fsm.PutDocument{Document: fsm.Document{Kind: fsm.KindProject, Name: rule.Name, Body: []byte(project)}}
	})
	if err != nil {
		b.control.logger.Warn("can't record the project of a trust rule", "rule", rule.Name, "err", err)
	}

	return rejection
}

package httpguard

import (
	"cmp"
	"context"

	"pier/fsm"
	"pier/images/propose"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// Wait blocks until this node's state is as fresh as requested, and then authorizes the request again. It returns
// ErrLogin if the caller has lost the permission, and otherwise the errors of [propose.GuardedLog.Wait].
func (s *Session) Wait(ctx context.Context, freshness propose.Freshness) error {
	if s.control == nil {
		return errNoSession
	}

	stale, err := s.control.log.Wait(ctx, s.Who(), freshness)
	s.Stale = cmp.Or(stale, s.Stale)
	return err
}

// AwaitLease returns nil if this node may answer the session from its own state. It is for requests that didn't pass
// this node's own check when they began, or that last indefinitely. See [propose.Log.AwaitLease] for its errors.
func (s *Session) AwaitLease(ctx context.Context) error {
	if s.control == nil {
		return errNoSession
	}
	if s.IsOperator() {
		return nil
	}

	return s.control.log.AwaitLease(ctx)
}

// WaitForTags is like Wait, for listing a repository's tags or referrers. See [propose.GuardedLog.WaitForTags].
func (s *Session) WaitForTags(ctx context.Context, repo oci.Repo) error {
	if s.control == nil {
		return errNoSession
	}

	stale, err := s.control.log.WaitForTags(ctx, s.Who(), repo, "")
	s.Stale = cmp.Or(stale, s.Stale)
	return err
}

// Snapshot waits until this node's state is as fresh as requested, and returns the permissions in that state. It
// returns the same errors as Wait.
func (s *Session) Snapshot(ctx context.Context, freshness propose.Freshness) (*Snapshot, error) {
	if err := s.Wait(ctx, freshness); err != nil {
		return nil, err
	}

	return s.control.Snapshot()
}

// Propose submits a command to the replicated log on the caller's behalf, and returns its result. It returns ErrLogin
// if the caller has lost the permission in the meantime. See [propose.GuardedLog.Propose] for the other errors.
func (s *Session) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	if s.control == nil {
		return nil, errNoSession
	}

	return s.control.log.Propose(ctx, s.Who(), cmd)
}

// ProposeIf is like Propose, but first calls check, and returns its error. If the access rules change before the
// command is applied, check runs again, so its verdict holds for the state that the command changes. Only the
// operator's commands are applied regardless of such a change.
func (s *Session) ProposeIf(ctx context.Context, cmd fsm.Command, check func(*Snapshot) error) (fsm.Result, error) {
	if s.control == nil {
		return nil, errNoSession
	}

	return s.control.log.ProposeIf(ctx, s.Who(), cmd, func() error {
		snap, err := s.currentSnapshot()
		if err != nil {
			return err
		}
		return check(snap)
	})
}

// currentSnapshot returns the permissions that last authorized the session, or this node's for the operator.
func (s *Session) currentSnapshot() (*Snapshot, error) {
	if s.snapshot != nil {
		return s.snapshot, nil
	}
	return s.control.Snapshot()
}

// Who returns the session's caller in the form that the functions of package images expect.
func (s *Session) Who() propose.Caller {
	caller := propose.Caller{Name: s.caller.Name, Permissions: rights{s}, Relayed: s.relayed, Scanning: s.Scanning}
	caller.IsOperator = s.IsOperator()
	if s.Request != nil {
		caller.Source = s.Request.Source
		caller.Request = s.Request
	}

	return caller
}

// rights lets package images query and recheck a session's permissions. It implements propose.Permissions.
type rights struct{ *Session }

// Version returns the version of the permissions that authorized the session. It fails if the session is read-only.
func (s rights) Version() (uint64, error) {
	readOnly := s.needs.Need < Push && !s.relayed
	if readOnly {
		return 0, errNoSession
	}

	if s.IsOperator() {
		return fsm.AnyAccess, nil
	}

	return s.version, nil
}

// NamespacesAround returns the namespaces that have an owner and contain a repository, the innermost first.
func (s rights) NamespacesAround(repo oci.Repo) ([]pattern.Namespace, error) {
	snap, err := s.currentSnapshot()
	if err != nil {
		return nil, err
	}

	var around []pattern.Namespace
	for name := string(repo); snap.Permissions.HasOwner(name); {
		namespace := snap.Permissions.NamespaceOf(name)
		around = append(around, namespace)
		name = string(namespace)
	}
	return around, nil
}

// Recheck authorizes the session again if the permissions have changed. It returns ErrLogin if they now deny access.
func (s rights) Recheck() error {
	if s.snapshot == nil {
		return nil
	}

	latest, err := s.control.Snapshot()
	if err != nil {
		return err
	}
	if latest == s.snapshot {
		return nil
	}

	caller, ok := latest.Permissions.Renew(s.caller, s.control.Now())
	if !ok || !s.needs.allows(latest.Permissions, caller) {
		return ErrLogin
	}

	s.caller = caller
	s.snapshot = latest
	s.version = latest.Stored.Version
	s.Request.Caller = caller
	return nil
}

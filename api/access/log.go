package access

import (
	"context"

	"pier/fsm"
	"pier/images"
)

// Wait returns once the local state is fresh enough. If that state no longer gives the caller the permission, the error
// is ErrLogin. If there is no quorum for images.Latest, it is model.ErrUnavailable.
func (s *Session) Wait(ctx context.Context, f images.Freshness) error {
	if s.control == nil {
		return errNoSession
	}
	stale, err := s.control.log.Wait(ctx, s.Who(), f)
	if stale != nil {
		s.Stale = stale
	}
	return err
}

// Snapshot waits as Wait does, and returns the permissions of that state. It returns the errors of Wait.
func (s *Session) Snapshot(ctx context.Context, f images.Freshness) (*Snapshot, error) {
	if err := s.Wait(ctx, f); err != nil {
		return nil, err
	}
	return s.control.Snapshot()
}

// Propose makes a change through the log, see images.GuardedLog.Propose. If the caller has lost the permission, the
// error is ErrLogin.
func (s *Session) Propose(ctx context.Context, cmd fsm.Command) (fsm.Answer, error) {
	if s.control == nil {
		return nil, errNoSession
	}
	return s.control.log.Propose(ctx, s.Who(), cmd)
}

// Who returns the caller for package images.
func (s *Session) Who() images.Caller {
	who := images.Caller{Name: s.caller.Name, Rights: rights{s}, Relayed: s.relayed}
	if s.Request != nil {
		who.Source, who.Request = s.Request.Source, s.Request
	}
	return who
}

// rights implements images.Rights.
type rights struct{ *Session }

func (s rights) Version() (uint64, error) {
	switch {
	case s.needs.Need < Push && !s.relayed:
		return 0, errNoSession
	case s.IsOperator():
		return fsm.AnyAccess, nil
	}
	return s.version, nil
}

func (s rights) Recheck() error {
	if s.snapshot == nil {
		return nil
	}
	now, err := s.control.Snapshot()
	if err != nil || now == s.snapshot {
		return err
	}
	c, ok := now.Permissions.Renew(s.caller, s.control.Now())
	if !ok || !s.needs.allows(now.Permissions, c) {
		return ErrLogin
	}
	s.caller, s.snapshot, s.version = c, now, now.version
	s.Request.Caller = c
	return nil
}

package admin

import (
	"context"

	"pier/api/access/accounts"
	"pier/api/access/httpguard"
	"pier/fsm"
	"pier/images/mirror"
	"pier/images/propose"
)

// openNotice is the first part of the errors and warnings about changing permissions while access control is off.
const openNotice = "access control is off, so every client can pull, push and delete"

// accessGuard rejects or warns about changes to permissions while access control is off. Otherwise a successful change
// could make an administrator believe that the registry is protected. The handlers that embed it share its fields.
type accessGuard struct {
	state    *fsm.State
	access   *httpguard.Control
	accounts *accounts.Accounts
	mirror   *mirror.Mirror
}

// enableCommand returns the pier command that would turn access control on, or "" if it is already on.
func (g accessGuard) enableCommand() (string, error) {
	snapshot, err := g.access.Snapshot()
	if err != nil {
		return "", err
	}
	if snapshot.Permissions.On() {
		return "", nil
	}

	mode, err := g.state.Setting(fsm.SettingAccess)
	if mode == fsm.AccessNew {
		return "`pier user add NAME`", err
	}
	return "`pier access enable`", err
}

// enforced wraps a handler that adds an access rule, such as a grant. The wrapper rejects the call while access control
// is off, because the rule would not be enforced.
func enforced[In, Out any](guard accessGuard, handle handler[In, Out]) handler[In, Out] {
	return func(ctx context.Context, s *httpguard.Session, in In) (Out, error) {
		var zero Out
		if err := s.Wait(ctx, propose.Latest); err != nil {
			return zero, err
		}

		command, err := guard.enableCommand()
		if err != nil {
			return zero, err
		}
		if command != "" {
			return zero, Conflict("%s, and this change would have no effect; run %s first", openNotice, command)
		}

		return handle(ctx, s, in)
	}
}

// warnIfOpen adds a warning to the response if access control is off. Some changes are allowed in that state, so that
// an administrator can repair accounts and revoke permissions before turning access control back on.
func (g accessGuard) warnIfOpen(s *httpguard.Session) {
	if command, _ := g.enableCommand(); command != "" {
		s.Warn(openNotice + "; " + command + " turns it on")
	}
}

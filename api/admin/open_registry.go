package admin

import (
	"context"

	"pier/api/access"
	"pier/fsm"
	"pier/images"
)

// openNotice begins what the calls about access say while access control is off.
const openNotice = "access control is off, so every client can pull, push and delete"

// accessGuard guards the calls about access, so that none of them seems to protect an open registry.
type accessGuard struct {
	state  *fsm.State
	access *access.Control
}

// enableCommand returns the command that closes the registry, or "" if it is closed.
func (r accessGuard) enableCommand() (string, error) {
	s, err := r.access.Snapshot()
	if err != nil || s.Permissions.On() {
		return "", err
	}
	mode, err := r.state.Setting(fsm.SettingAccess)
	if mode == fsm.AccessNew {
		return "`pier user add NAME`", err
	}
	return "`pier access enable`", err
}

// enforced returns a handler for a call that adds a rule. It refuses the call while access control is off.
func enforced[In, Out any](r accessGuard, handle handler[In, Out]) handler[In, Out] {
	return func(ctx context.Context, s *access.Session, in In) (out Out, err error) {
		if err := s.Wait(ctx, images.Latest); err != nil {
			return out, err
		}
		command, err := r.enableCommand()
		if err != nil {
			return out, err
		}
		if command != "" {
			return out, Conflict("%s, and this would have no effect; run %s first", openNotice, command)
		}
		return handle(ctx, s, in)
	}
}

// warnIfOpen is for the calls about access that work in an open registry. They let an administrator repair users, and
// take rights away, before access control is on again.
func (r accessGuard) warnIfOpen(s *access.Session) {
	if command, _ := r.enableCommand(); command != "" {
		s.Request.Warn(openNotice + "; " + command + " turns it on")
	}
}

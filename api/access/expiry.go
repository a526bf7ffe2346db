package access

import (
	"pier/api/auth"
	"pier/api/request"
)

// warnOfExpiry tells the caller if its credentials expire within two weeks.
func (c *Control) warnOfExpiry(x *request.Info, caller auth.Caller) {
	if caller.Kind != auth.KindRobot && caller.PersonalToken == "" {
		return
	}
	if s, err := c.Snapshot(); err == nil {
		if e, near := s.Permissions.NearExpiry(caller, c.Now()); near {
			x.Warn(e.Notice(c.Now()))
		}
	}
}

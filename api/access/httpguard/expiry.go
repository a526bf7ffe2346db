package httpguard

import (
	"pier/api/access/auth"
	"pier/api/request"
)

// warnOfExpiry adds a warning to the response if the caller's robot account, robot secret or personal token expires
// within two weeks.
func (c *Control) warnOfExpiry(info *request.Info, caller auth.Caller) {
	if caller.Kind != auth.KindRobot && caller.PersonalToken == "" {
		return
	}

	snap, err := c.Snapshot()
	if err != nil {
		return
	}

	if expiry, near := snap.Permissions.NearExpiry(caller, c.Now()); near {
		info.Warn(expiry.Notice(c.Now()))
	}
}

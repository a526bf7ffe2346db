package httpguard

import (
	"time"

	"pier/api/access/auth"
)

const (
	// defaultAccessTokenTTL is how long an access token is valid if Config.TokenTTL isn't set.
	defaultAccessTokenTTL = 5 * time.Minute
	// refreshTokenTTL is how long a user stays logged in after `pier auth login`.
	refreshTokenTTL = 30 * 24 * time.Hour
	// sessionTTL is how long a browser stays logged in.
	sessionTTL = 12 * time.Hour
	// sessionRecheckInterval is how often a node asks an LDAP directory about the user of a browser session.
	sessionRecheckInterval = time.Minute
	// maxRecheckedSessions is for how many sessions a node remembers when it has done that.
	maxRecheckedSessions = 4096
	// recentLogin is how long after logging in an identity provider's user may create credentials in the web UI.
	recentLogin = 5 * time.Minute
)

// boundedTTL shortens a token's lifetime, so that the token expires no later than the caller's credentials.
func boundedTTL(ttl time.Duration, caller auth.Caller, now time.Time) time.Duration {
	if caller.Until.IsZero() {
		return ttl
	}

	return min(ttl, caller.Until.Sub(now))
}

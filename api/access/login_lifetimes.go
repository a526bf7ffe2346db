package access

import (
	"time"

	"pier/api/auth"
)

const (
	// accessLife is the default of Config.TokenTTL.
	accessLife = 5 * time.Minute
	// refreshLife is how long `pier login` lasts.
	refreshLife = 30 * 24 * time.Hour
	// sessionLife is how long a browser stays logged in.
	sessionLife = 12 * time.Hour
	// oidcLoginLife is how long a login at an OpenID provider is valid. Pier can check that the user still exists only
	// at the next login.
	oidcLoginLife = 12 * time.Hour
)

// boundedLife shortens a token's lifetime, so that the token expires no later than the caller's credentials.
func boundedLife(life time.Duration, c auth.Caller, now time.Time) time.Duration {
	if c.Until.IsZero() {
		return life
	}
	return min(life, c.Until.Sub(now))
}

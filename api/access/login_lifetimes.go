package access

import (
	"time"

	"pier/api/auth"
)

const (
	// defaultAccessTokenTTL is the default of Config.TokenTTL.
	defaultAccessTokenTTL = 5 * time.Minute
	// refreshTokenTTL is how long `pier login` lasts.
	refreshTokenTTL = 30 * 24 * time.Hour
	// sessionTTL is how long a browser stays logged in.
	sessionTTL = 12 * time.Hour
	// oidcLoginTTL is how long a login at an OpenID provider is valid. Pier can check that the user still exists only
	// at the next login.
	oidcLoginTTL = 12 * time.Hour
)

// boundedTTL shortens a token's lifetime, so that the token expires no later than the caller's credentials.
func boundedTTL(life time.Duration, c auth.Caller, now time.Time) time.Duration {
	if c.Until.IsZero() {
		return life
	}
	return min(life, c.Until.Sub(now))
}

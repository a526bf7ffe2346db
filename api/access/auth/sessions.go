package auth

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// OpenIDSessionTTL is how long a login through an OpenID provider is valid.
const OpenIDSessionTTL = 12 * time.Hour

// NewSession returns the value of Caller.Session for a login that begins now. Later logins get higher numbers, and
// those of the same second are told apart by a random part. The number isn't a secret.
func NewSession(now time.Time) uint64 {
	return firstSessionOf(now.Unix()) + rand.Uint64N(uint64(time.Second))
}

// firstSessionOf returns the lowest number of a session that begins in the given second of Unix time.
func firstSessionOf(second int64) uint64 { return uint64(second) * uint64(time.Second) }

// EndedSessions says which of an account's sessions have ended with a logout.
type EndedSessions struct {
	// Through ends all sessions up to and including this number.
	Through uint64
	// Later lists the other ended sessions.
	Later []uint64
}

// Includes reports whether a value of Caller.Session has ended.
func (e EndedSessions) Includes(session uint64) bool {
	return session != 0 && (session <= e.Through || slices.Contains(e.Later, session))
}

// SuspendedError means that credentials are correct, but that the OpenID provider no longer confirms their owner. It
// is returned only to a client that has presented those credentials.
type SuspendedError struct{ User, Provider string }

func (e *SuspendedError) Error() string {
	return fmt.Sprintf("%s no longer confirms the user %s; log in with `pier auth login --oidc` or in the web UI, "+
		"and your tokens will work again", e.Provider, e.User)
}

// Unwrap makes the error match ErrWrongLogin.
func (e *SuspendedError) Unwrap() error { return ErrWrongLogin }

// CheckSuspension returns a *SuspendedError if the caller's credentials rest on the word of an OpenID provider that no
// longer confirms the user. A client certificate rests on its own CA.
func (p *Permissions) CheckSuspension(caller Caller) error {
	if p.principals[caller.Name].Suspended && p.IsOpenIDUser(caller) && !caller.Certificate {
		return &SuspendedError{User: caller.Name, Provider: caller.Provider}
	}
	return nil
}

// IsOpenIDUser reports whether the caller is a user of an OpenID provider.
func (p *Permissions) IsOpenIDUser(caller Caller) bool {
	return caller.Kind == KindUser && caller.Provider != "" && !p.providers[caller.Provider].Passwords
}

package auth

import (
	"crypto/sha256"
	"fmt"
	"time"
)

// A client repeats its wrong password for each layer of a push. For a provider's user, those repetitions aren't new
// guesses, and don't count toward the backoff, so that the right password works at once afterwards.

// repetitionInterval takes the place of the backoff. It is how often a client's repetitions may cause a request to the
// provider, which itself sends the password far less often.
const repetitionInterval = time.Second

// errRepeatedLogin refuses a login without asking the provider.
var errRepeatedLogin = fmt.Errorf("%w", ErrWrongLogin)

// providerRefusal marks an ErrWrongLogin that comes from ExternalUsers.Check.
type providerRefusal struct{ error }

func (r providerRefusal) Unwrap() error { return r.error }

func (a *Authenticator) hasJustBeenRefused(from string, digest [sha256.Size]byte) bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	return a.sources.hasJustFailed(from, digest, a.now(), repetitionInterval)
}

func (a *Authenticator) recordProviderRefusal(account, from string, digest [sha256.Size]byte) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if now := a.now(); a.sources.recordGuess(from, digest, now) {
		a.accounts.recordFailure(account, now)
	}
}

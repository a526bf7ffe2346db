package auth

import (
	"context"
	"crypto/sha256"
	"errors"
	"maps"
	"time"
)

// sharedGuesses limits password guessing against a sharedLogin. It is the number of distinct wrong passwords allowed
// per account in each failureWindow. That is roughly the number of guesses that the account's backoff would allow in
// that time.
const sharedGuesses = 100

// sharedLogin holds the most recent check of an account's password. Logins with the same password reuse its result,
// whatever their address, so a fleet of machines that share a password costs only one check.
//
// Reusing a result bypasses the queue and the backoff, which would let an attacker test passwords for free. To prevent
// that, every password that differs from the shared one is counted as soon as it arrives. Sharing stops for an address
// that has sent accountFailures such passwords, and for everyone after sharedGuesses. The counts are reset after
// failureWindow.
type sharedLogin struct {
	check *passwordCheck
	// others maps the digest of each different password to the first address that sent it. An outdated password that
	// clients keep sending therefore counts only once.
	others map[[sha256.Size]byte]string
	// since is when others was last reset.
	since time.Time
}

// excludes reports whether sharing has stopped for an address, because too many different passwords have arrived from
// that address or overall.
func (s *sharedLogin) excludes(from string) bool {
	guesses := 0
	for _, source := range s.others {
		if source == from {
			guesses++
		}
	}

	return guesses >= accountFailures || len(s.others) >= sharedGuesses
}

// passwordCheck is a running or completed check of one password.
type passwordCheck struct {
	digest [sha256.Size]byte
	// version is a digest of the account alone. It changes when the account's stored password or generation changes.
	version [sha256.Size]byte

	// done is closed when the check completes. The fields below must not be read before then.
	done   chan struct{}
	caller Caller
	// until is when a successful result expires. It is zero if the check failed.
	until time.Time
	err   error
}

// isStale reports whether the check has failed or its result has expired. A check that is still running isn't stale.
func (c *passwordCheck) isStale(now time.Time) bool {
	select {
	case <-c.done:
		return !now.Before(c.until)
	default:
		return false
	}
}

// share reuses the successful result of a running or recent check of the same password. If there is no such result, it
// calls check, and lets other logins reuse a successful result for ttl.
func (a *Authenticator) share(
	ctx context.Context, principal Principal, account, password, from string, ttl time.Duration,
	check func() (Caller, error),
) (Caller, error) {
	own := &passwordCheck{
		digest:  a.digest(principal, password, ""),
		version: a.digest(principal, "", ""),
		done:    make(chan struct{}),
	}

	for {
		other := a.findCheck(own, account, from)
		if other == nil {
			break
		}

		select {
		case <-other.done:
		case <-ctx.Done():
			return Caller{}, ctx.Err()
		}

		if other.err == nil {
			return other.caller, nil
		}

		// If the other client merely disconnected, loop again so that one of the waiting logins takes over its check.
		if !errors.Is(other.err, context.Canceled) {
			break
		}
	}

	// Set an error first, so that waiting logins don't see a success if check panics.
	own.err = ErrWrongLogin
	defer a.finishCheck(own, account, ttl)

	own.caller, own.err = check()
	return own.caller, own.err
}

// findCheck returns a running or recent check of the same password, or nil if the caller must run its own check. If the
// account has no usable check, findCheck registers the caller's check, own, so that later logins can share it.
func (a *Authenticator) findCheck(own *passwordCheck, account, from string) *passwordCheck {
	a.mu.Lock()
	defer a.mu.Unlock()

	now := a.now()
	shared := a.shared[account]
	if shared == nil {
		if len(a.shared) >= maxCachedLogins {
			maps.DeleteFunc(a.shared, func(_ string, s *sharedLogin) bool { return s.check.isStale(now) })
		}
		if len(a.shared) < maxCachedLogins {
			a.shared[account] = &sharedLogin{check: own}
		}
		return nil
	}

	if shared.others == nil || now.Sub(shared.since) > failureWindow {
		shared.others = make(map[[sha256.Size]byte]string)
		shared.since = now
	}

	if shared.check.version != own.version || shared.check.isStale(now) {
		shared.check = own
		return nil
	}

	mayBeGuessing := shared.excludes(from) || a.sources.count(from, now) >= accountFailures
	if mayBeGuessing {
		return nil
	}

	if shared.check.digest != own.digest {
		if shared.others[own.digest] == "" {
			shared.others[own.digest] = from
		}
		return nil
	}

	return shared.check
}

// finishCheck wakes the logins that are waiting for a check. A successful check becomes the account's shared result.
func (a *Authenticator) finishCheck(check *passwordCheck, account string, ttl time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if check.err == nil {
		check.until = a.now().Add(ttl)

		if shared := a.shared[account]; shared != nil {
			shared.check = check
			delete(shared.others, check.digest)
		}
	}

	close(check.done)
}

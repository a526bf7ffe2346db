package auth

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"maps"
	"time"
)

// sharedGuesses is how many wrong passwords an account's sharedLogin is compared with during failureWindow. That is
// about as many as the account's pauses allow.
const sharedGuesses = 100

// sharedLogin is the last check of an account's password. Logins with the same password use its result from any
// address, so that a fleet with one password costs one check.
//
// That skips the queue and the pauses, so a guesser could try passwords at no cost. Therefore every other password
// counts at once, before it is checked. After accountFailures of them nothing is shared with their source, and after
// sharedGuesses with anyone, until they are forgotten.
type sharedLogin struct {
	check  *passwordCheck
	others map[[sha256.Size]byte]string // the first source of each digest; a repeated old password counts once
	since  time.Time                    // when others was last emptied
}

// excludes reports whether too many other passwords have arrived, from this source or from all.
func (s *sharedLogin) excludes(from string) bool {
	own := 0
	for _, source := range s.others {
		if source == from {
			own++
		}
	}
	return own >= accountFailures || len(s.others) >= sharedGuesses
}

// passwordCheck is one check of a password. The fields below done are valid once it is closed.
type passwordCheck struct {
	digest  [sha256.Size]byte
	version [sha256.Size]byte // changes with the account's stored password
	done    chan struct{}
	caller  Caller
	until   time.Time // when the result expires; zero if the check failed
	err     error
}

// isStale reports whether the check is over, and has no result that is still valid.
func (c *passwordCheck) isStale(now time.Time) bool {
	select {
	case <-c.done:
		return !now.Before(c.until)
	default:
		return false
	}
}

// share returns the result of a running or earlier check of the same password, or else that of check. A correct
// password is shared for life.
func (l *Authenticator) share(
	ctx context.Context, p Principal, account, password, from string, life time.Duration, check func() (Caller, error),
) (Caller, error) {
	mine := &passwordCheck{digest: l.digest(p, password, ""), version: l.digest(p, "", ""), done: make(chan struct{})}
	for other := l.findCheck(mine, account, from); other != nil; other = l.findCheck(mine, account, from) {
		select {
		case <-other.done:
		case <-ctx.Done():
			return Caller{}, ctx.Err()
		}
		if other.err == nil {
			return other.caller, nil
		}
		if !errors.Is(other.err, context.Canceled) { // otherwise its client is gone, and another one takes over
			break
		}
	}
	mine.err = ErrWrongLogin // stays if check panics
	defer l.finishCheck(mine, account, life)
	mine.caller, mine.err = check()
	return mine.caller, mine.err
}

// findCheck returns a running or recent check of the same password, or nil if the caller must check the password
// itself. If the account has no valid check, findCheck stores the caller's check, mine, for later logins.
func (l *Authenticator) findCheck(mine *passwordCheck, account, from string) *passwordCheck {
	l.mu.Lock()
	defer l.mu.Unlock()
	now, s := l.now(), l.shared[account]
	if s == nil {
		if len(l.shared) >= maxCachedLogins {
			maps.DeleteFunc(l.shared, func(_ string, s *sharedLogin) bool { return s.check.isStale(now) })
		}
		if len(l.shared) < maxCachedLogins {
			l.shared[account] = &sharedLogin{check: mine}
		}
		return nil
	}
	if s.others == nil || now.Sub(s.since) > failureWindow {
		s.others, s.since = make(map[[sha256.Size]byte]string), now
	}
	switch {
	case s.check.version != mine.version || s.check.isStale(now):
		s.check = mine
	case s.excludes(from) || l.sources.count(from, now) >= accountFailures:
	case s.check.digest != mine.digest:
		s.others[mine.digest] = cmp.Or(s.others[mine.digest], from)
	default:
		return s.check
	}
	return nil
}

// finishCheck publishes the result of a check.
func (l *Authenticator) finishCheck(c *passwordCheck, account string, life time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s := l.shared[account]; s != nil && c.err == nil {
		s.check = c
		delete(s.others, c.digest)
	}
	if c.err == nil {
		c.until = l.now().Add(life)
	}
	close(c.done)
}

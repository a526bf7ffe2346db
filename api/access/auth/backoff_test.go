package auth

import (
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// After each backoff period, only one password guess is checked, however many guesses arrive at once.
func TestOneGuessIsCheckedPerBackoffPeriod(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, c := newTestAuthenticator(t)
		d := NewPermissions(true, []Principal{{Name: "alice", Kind: KindUser, Password: cheapHash(t, "right one")}}, nil)
		guess := func(i int) error {
			_, err := l.Login(t.Context(), d, "alice", "guess "+strconv.Itoa(i), "198.51.100."+strconv.Itoa(i))
			return err
		}

		for i := range 20 {
			_ = guess(i)
			c.advance(10 * time.Second)
		}

		const guesses = 8
		l.bcryptPool.Size = 2 * guesses
		var checked atomic.Int64
		var others sync.WaitGroup
		others.Add(guesses - 1)
		l.compare = func([]byte, []byte) error {
			if checked.Add(1) == 1 {
				others.Wait() // the other guesses arrive while this one is checked
			}
			return bcrypt.ErrMismatchedHashAndPassword
		}

		var all sync.WaitGroup
		var ended atomic.Int64
		for i := range guesses {
			all.Go(func() {
				_ = guess(100 + i)
				if ended.Add(1) < guesses {
					others.Done()
				}
			})
		}
		all.Wait()

		if n := checked.Load(); n != 1 {
			t.Errorf("%d guesses were checked after one backoff period, want 1", n)
		}
	})
}

// Expired login failures don't count toward the backoff, even when a new login to the same account begins.
func TestOldFailuresStayForgotten(t *testing.T) {
	f, now := newLoginBackoff(accountFailures, 10*time.Second), time.Unix(1_000_000, 0)
	for range 10 * accountFailures {
		f.recordFailure("alice", now)
	}
	now = now.Add(failureWindow + time.Second)
	f.restart("alice", now)
	f.recordFailure("alice", now)
	if wait := f.remaining("alice", now); wait > 0 {
		t.Errorf("backoff after one new failure and many expired ones = %s, want none", wait)
	}
}

// Failed logins under many other names must not evict an account's failure count. Otherwise the login cache would
// confirm a correct guess.
func TestFloodDoesntResetFailuresOfCachedLogin(t *testing.T) {
	tier.Full(t)

	l, _ := newTestAuthenticator(t)
	d := NewPermissions(true, []Principal{{Name: "alice", Kind: KindUser, Password: cheapHash(t, "right one")}}, nil)
	login := func(name, password string) error {
		_, err := l.Login(t.Context(), d, name, password, "192.0.2.1")
		return err
	}

	if err := login("alice", "right one"); err != nil {
		t.Fatal(err)
	}

	for i := range 2 * maxBackoffEntries {
		_ = login(strconv.Itoa(i/2), "guess")
	}
	for round := range maxMisses {
		_ = login("alice", "guess")
		for i := range 2 * maxBackoffEntries {
			_ = login(fmt.Sprint(round, "-", i/2), "guess")
		}
	}

	var slowed *TooManyLoginsError
	if err := login("alice", "right one"); !errors.As(err, &slowed) {
		t.Errorf("correct guess after many wrong ones = %v, want a TooManyLoginsError", err)
	}
}

// Otherwise, many guesses could be checked at once after the first backoff.
func TestCheckRestartsTheDelayFromTheThresholdOn(t *testing.T) {
	for failures, want := range map[int]time.Duration{4: 0, 5: initialBackoff} {
		backoff, now := newLoginBackoff(5, time.Minute), time.Unix(1_000_000, 0)
		for range failures {
			backoff.recordFailure("x", now)
		}

		later := now.Add(time.Minute)
		backoff.restart("x", later)
		if got := backoff.remaining("x", later); got != want {
			t.Errorf("the delay during a check after %d failures = %v, want %v", failures, got, want)
		}
	}
}

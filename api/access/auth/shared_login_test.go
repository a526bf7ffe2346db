package auth

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"pier/test/kit/bubble"
)

// When many clients log in at once with the same credentials, the password is checked only once, even if the first
// client cancels its request.
func TestIdenticalConcurrentLoginsShareOneCheck(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, _ := newTestAuthenticator(t)
		d := NewPermissions(true, []Principal{{Name: "ci", Kind: KindUser, Password: cheapHash(t, "right one")}}, nil)

		var checks atomic.Int64
		l.compare = func(hash, password []byte) error {
			checks.Add(1)
			return bcrypt.CompareHashAndPassword(hash, password)
		}

		release := occupyAllSlots(t, &l.bcryptPool)
		var fleet sync.WaitGroup
		first, giveUp := context.WithCancel(t.Context())
		fleet.Go(func() { _, _ = l.Login(first, d, "ci", "right one", "first") })
		time.Sleep(time.Second)

		for i := range 4 * maxQueue {
			fleet.Go(func() {
				if _, err := l.Login(t.Context(), d, "ci", "right one", strconv.Itoa(i)); err != nil {
					t.Errorf("one of the identical concurrent logins failed: %v", err)
				}
			})
		}

		time.Sleep(time.Second)
		giveUp()
		time.Sleep(time.Second)
		release()
		fleet.Wait()

		if n := checks.Load(); n != 1 {
			t.Errorf("the identical logins caused %d password checks, want 1", n)
		}
	})
}

// A verified password is accepted from other addresses without a new check, even if one client keeps sending an old
// password. An address that tries different passwords loses this shortcut, even if it cancels its requests. Guesses
// from many addresses turn the shortcut off for everyone, but only temporarily.
func TestSharedLoginDoesNotHelpGuessers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, _ := newTestAuthenticator(t)
		now := time.Now()
		l.now = func() time.Time { return now }
		d := NewPermissions(true, []Principal{{Name: "ci", Kind: KindUser, Password: cheapHash(t, "right one")}}, nil)

		if _, err := l.Login(t.Context(), d, "ci", "right one", "first"); err != nil {
			t.Fatal(err)
		}

		occupyAllSlots(t, &l.bcryptPool)
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		for range 50 {
			_, _ = l.Login(gone, d, "ci", "the old one", "stale")
		}
		if _, err := l.Login(t.Context(), d, "ci", "right one", "second"); err != nil {
			t.Errorf("login while another client repeats an old password = %v, want success", err)
		}

		guess := func(n int, from string) {
			for i := range n {
				_, _ = l.Login(gone, d, "ci", fmt.Sprint("guess ", i, from), from)
			}
		}
		shared := func(from string) bool {
			_, err := l.Login(t.Context(), d, "ci", "right one", from)
			return err == nil
		}

		guess(1000, "scanner")
		if shared("scanner") {
			t.Error("the correct password skipped the queue although its address had sent many wrong guesses")
		}
		if !shared("third") {
			t.Error("after guesses from one address, the verified password didn't skip the queue at another, want it to skip")
		}

		for i := range sharedGuesses {
			guess(1, strconv.Itoa(i))
		}
		if shared("guesser") {
			t.Error("the correct password from a new address skipped the queue although many addresses were guessing")
		}

		for range 2 {
			guess(1, "persistent")
			now = now.Add(failureWindow/2 + time.Second)
		}
		if !shared("fourth") {
			t.Error("the verified password didn't skip the queue although the flood of guesses had expired")
		}
	})
}

// loginWithoutCheck reports whether a login succeeds without a password check of its own.
func loginWithoutCheck(t *testing.T, l *Authenticator, account, password, from string) bool {
	_, err := l.share(t.Context(), Principal{Name: account}, account, password, from, time.Hour,
		func() (Caller, error) { return Caller{}, ErrWrongLogin })
	return err == nil
}

// verify makes a password the shared one of an account, for an hour.
func verify(t *testing.T, l *Authenticator, account, password string) {
	t.Helper()

	_, err := l.share(t.Context(), Principal{Name: account}, account, password, "first", time.Hour,
		func() (Caller, error) { return Caller{}, nil })
	if err != nil {
		t.Fatal(err)
	}
}

func TestSharingStopsAfterTooManyGuessesForAFailureWindow(t *testing.T) {
	for _, test := range []struct {
		name        string
		own, others int // the guesses from the client's address, and from one other address each
		wait        time.Duration
		want        bool
	}{
		{name: "four guesses", own: 4, want: true},
		{name: "five guesses", own: 5},
		{name: "99 guesses from elsewhere", others: 99, want: true},
		{name: "100 guesses from elsewhere", others: 100},
		{name: "guesses 15 minutes ago", own: 5, wait: 15 * time.Minute},
		{name: "older guesses", own: 5, wait: 15*time.Minute + time.Second, want: true},
	} {
		l, clock := newTestAuthenticator(t)
		verify(t, l, "ci", "right one")

		for i := range test.own {
			loginWithoutCheck(t, l, "ci", fmt.Sprint("guess ", i), "client")
		}
		for i := range test.others {
			loginWithoutCheck(t, l, "ci", fmt.Sprint("guess ", i), strconv.Itoa(i))
		}
		clock.advance(test.wait)

		if got := loginWithoutCheck(t, l, "ci", "right one", "client"); got != test.want {
			t.Errorf("after %s, the right password needs no check: %t, want %t", test.name, got, test.want)
		}
	}
}

func TestLatestVerifiedPasswordIsShared(t *testing.T) {
	l, _ := newTestAuthenticator(t)
	verify(t, l, "ci", "old one")
	verify(t, l, "ci", "new one")

	if loginWithoutCheck(t, l, "ci", "old one", "x") || !loginWithoutCheck(t, l, "ci", "new one", "x") {
		t.Error("a directory has confirmed a new password, but it isn't the only one that is shared")
	}
}

func TestFullTableOfSharedLoginsTakesAnotherOnlyOnceSomeHaveExpired(t *testing.T) {
	l, clock := newTestAuthenticator(t)
	for i := range maxCachedLogins {
		verify(t, l, strconv.Itoa(i), "right one")
	}

	for _, want := range []bool{false, true} {
		verify(t, l, "ci", "right one")
		if got := loginWithoutCheck(t, l, "ci", "right one", "x"); got != want {
			t.Errorf("another account's login is shared (the others have expired: %t) = %t, want %t", want, got, want)
		}
		clock.advance(time.Hour)
	}
}

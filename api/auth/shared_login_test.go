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

// A fleet that logs in at once with one password needs one check, even if the first client gives up.
func TestSameLoginsAtOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, _ := logins(t)
		d := NewPermissions(true, []Principal{{Name: "ci", Kind: KindUser, Password: cheapHash(t, "right one")}}, nil)

		var checks atomic.Int64
		l.compare = func(hash, password []byte) error {
			checks.Add(1)
			return bcrypt.CompareHashAndPassword(hash, password)
		}

		release := fill(t, &l.bcryptPool)
		var fleet sync.WaitGroup
		first, giveUp := context.WithCancel(t.Context())
		fleet.Go(func() { _, _ = l.Login(first, d, "ci", "right one", "first") })
		time.Sleep(time.Second)

		for i := range 4 * maxQueue {
			fleet.Go(func() {
				if _, err := l.Login(t.Context(), d, "ci", "right one", strconv.Itoa(i)); err != nil {
					t.Error(err)
				}
			})
		}

		time.Sleep(time.Second)
		giveUp()
		time.Sleep(time.Second)
		release()
		fleet.Wait()

		if n := checks.Load(); n != 1 {
			t.Errorf("the logins cost %d checks", n)
		}
	})
}

// A client that repeats an old password doesn't lock out the rest of its fleet. Different guesses end the sharing for
// their address, even if their clients don't wait for the answer. Only many addresses end it for all, and not for long.
func TestSharedLoginDoesNotHelpGuessers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, _ := logins(t)
		now := time.Now()
		l.now = func() time.Time { return now }
		d := NewPermissions(true, []Principal{{Name: "ci", Kind: KindUser, Password: cheapHash(t, "right one")}}, nil)

		if _, err := l.Login(t.Context(), d, "ci", "right one", "first"); err != nil {
			t.Fatal(err)
		}

		fill(t, &l.bcryptPool)
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		for range 50 {
			_, _ = l.Login(gone, d, "ci", "the old one", "stale")
		}
		if _, err := l.Login(t.Context(), d, "ci", "right one", "second"); err != nil {
			t.Errorf("beside a client with an old password: %v", err)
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
			t.Error("a correct guess skips the queue")
		}
		if !shared("third") {
			t.Error("a scanner ends the sharing for others")
		}

		for i := range sharedGuesses {
			guess(1, strconv.Itoa(i))
		}
		if shared("guesser") {
			t.Error("a correct guess from a new address skips the queue")
		}

		for range 2 {
			guess(1, "persistent")
			now = now.Add(failureWindow/2 + time.Second)
		}
		if !shared("fourth") {
			t.Error("a few more guesses keep the sharing off")
		}
	})
}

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

	"pier/test/bubble"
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
		release := fill(t, &l.runs)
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

// A client that repeats an old password doesn't lock out the rest of its fleet. Different guesses end the sharing, even
// if their clients don't wait for the answer.
func TestSharedLoginDoesNotHelpGuessers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, _ := logins(t)
		d := NewPermissions(true, []Principal{{Name: "ci", Kind: KindUser, Password: cheapHash(t, "right one")}}, nil)
		if _, err := l.Login(t.Context(), d, "ci", "right one", "first"); err != nil {
			t.Fatal(err)
		}
		fill(t, &l.runs)
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		for range 50 {
			_, _ = l.Login(gone, d, "ci", "the old one", "stale")
		}
		if _, err := l.Login(t.Context(), d, "ci", "right one", "second"); err != nil {
			t.Errorf("beside a client with an old password: %v", err)
		}
		for i := range accountFailures {
			_, _ = l.Login(gone, d, "ci", fmt.Sprint("guess ", i), strconv.Itoa(i))
		}
		if _, err := l.Login(t.Context(), d, "ci", "right one", "guesser"); err == nil {
			t.Error("a correct guess skips the queue")
		}
	})
}

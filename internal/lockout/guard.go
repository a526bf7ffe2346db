package lockout

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"time"
)

const (
	// UserPause is how long a user's refused password isn't sent again.
	UserPause = time.Minute
	// OwnPause is how long one of Pier's own passwords isn't sent again after a refusal.
	OwnPause = 5 * time.Minute
)

// salt keeps the keys in a memory dump from being looked up in a table of known passwords.
var salt = rand.Text()

// Login describes one use of a password.
type Login struct {
	// Account identifies the account, and its server if the Guard is used for several.
	Account  string
	Password string
	// Pause is how long the password isn't sent again if the server refuses it.
	Pause time.Duration
	// Wait limits how long the login waits for the result of another one with the same password.
	Wait time.Duration
	// IsExempt reports whether the login may be sent during a pause. It may be nil, and must not call the Guard.
	IsExempt func() bool
}

type key [sha256.Size]byte

func (l Login) key() key {
	return sha256.Sum256(fmt.Appendf(nil, "%s%q%q", salt, l.Account, l.Password))
}

// RefusedError is a server's refusal of a password.
type RefusedError struct {
	Err error
	// Until is when the password may be sent again. The Guard sets it.
	Until time.Time
}

func (e *RefusedError) Error() string { return fmt.Sprintf("%v; %s", e.Err, e.Explain()) }

// Explain tells an administrator why the next logins fail too.
func (e *RefusedError) Explain() string {
	return "so as not to lock the account, this node won't send that password again before " +
		e.Until.UTC().Format(time.RFC3339)
}

func (e *RefusedError) Unwrap() error { return e.Err }

// Guard remembers refused passwords. The zero value is ready to use, and is safe for concurrent use.
type Guard struct {
	mu       sync.Mutex
	refusals map[key]*RefusedError
	trials   map[key]*trial
}

// trial is a running login, whose result other logins with the same password wait for.
type trial struct {
	done chan struct{}
	// isAccepted must not be read before done is closed.
	isAccepted bool
}

// Try calls send, and returns its error. send must return a *RefusedError if the server refuses the password. Try then
// returns that error for login.Pause, without calling send. Other passwords of the account aren't affected.
//
// Of several concurrent logins, one goes first, and the others follow together once it has been accepted. Try returns
// the error of ctx if that ends while it waits.
func (g *Guard) Try(ctx context.Context, login Login, send func() error) error {
	k := login.key()
	own := &trial{done: make(chan struct{})}
	defer g.finish(k, own)

	if err := g.awaitTurn(ctx, k, login, own); err != nil {
		return err
	}

	err := send()
	own.isAccepted = err == nil

	if refusal, ok := errors.AsType[*RefusedError](err); ok {
		g.remember(k, refusal, login.Pause)
	}
	return err
}

// awaitTurn returns nil once the login may be sent.
func (g *Guard) awaitTurn(ctx context.Context, k key, login Login, own *trial) error {
	timeout := time.NewTimer(login.Wait)
	defer timeout.Stop()

	for {
		first, err := g.join(k, login, own)
		if err != nil || first == own {
			return err
		}

		select {
		case <-first.done:
			if first.isAccepted {
				return nil
			}
		case <-timeout.C:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// join returns the running trial of a password, which is own if there was none. During a pause, it returns the refusal.
func (g *Guard) join(k key, login Login, own *trial) (*trial, error) {
	g.mu.Lock()
	defer g.mu.Unlock()

	refusal := g.refusals[k]
	isPaused := refusal != nil && time.Now().Before(refusal.Until)
	if isPaused && (login.IsExempt == nil || !login.IsExempt()) {
		return nil, refusal
	}

	if g.trials == nil {
		g.trials = make(map[key]*trial)
		g.refusals = make(map[key]*RefusedError)
	}
	if g.trials[k] == nil {
		g.trials[k] = own
	}
	return g.trials[k], nil
}

func (g *Guard) finish(k key, own *trial) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.trials[k] == own {
		delete(g.trials, k)
	}
	close(own.done)
}

func (g *Guard) remember(k key, refusal *RefusedError, pause time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()

	refusal.Until = time.Now().Add(pause)
	g.refusals[k] = refusal

	time.AfterFunc(pause, func() {
		g.mu.Lock()
		defer g.mu.Unlock()

		if g.refusals[k] == refusal {
			delete(g.refusals, k)
		}
	})
}

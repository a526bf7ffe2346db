package node

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pier/api/access/httpguard"
	"pier/cmd/pier/config"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
	"pier/test/kit/bubble"
)

// failingLog is a log that refuses some commands before it accepts one.
type failingLog struct {
	propose.Log
	refusals []error
}

func (h *failingLog) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	if len(h.refusals) > 0 {
		err := h.refusals[0]
		h.refusals = h.refusals[1:]
		return nil, err
	}
	return h.Log.Propose(ctx, cmd)
}

// The first user is added even if the cluster isn't available at first.
func TestFirstUserRetries(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startNode(t, func(*config.Config) {})
		u := newFirstUser(t, n)
		u.Log = &failingLog{Log: u.Log, refusals: []error{&model.UnavailableError{Reason: "no leader"}}}
		if err := u.Run(t.Context()); err != nil {
			t.Errorf("Run after a temporary failure = %v, want a successful retry", err)
		}
		if a, err := n.State().Access(); err != nil || len(a.Principals) != 1 || a.Mode != fsm.AccessOn {
			t.Errorf("access state = %+v, %v, want one user and access control on", a, err)
		}
	})
}

// The first user is added once, by one node, and never after access control was turned on or off.
func TestFirstUserIsAddedOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startNode(t, func(*config.Config) {})
		u := newFirstUser(t, n)

		for _, err := range []error{fsm.ErrPrincipalExists, nil} {
			log := &failingLog{Log: n.parts.proposer}
			if err != nil {
				// Fail the proposal as if another node had added the user first.
				log.refusals = []error{err}
			}
			u.Log = log
			if err := u.Run(t.Context()); err != nil {
				t.Error(err)
			}
		}

		for _, set := range []string{fsm.AccessOn, fsm.AccessOpen} {
			if _, err := u.Log.Propose(t.Context(), fsm.SetSetting{Key: fsm.SettingAccess, Value: set}); err != nil {
				t.Fatal(err)
			}

			u.Name = "late"
			if err := u.Run(t.Context()); err != nil {
				t.Error(err)
			}
			if a, err := n.State().Access(); err != nil || len(a.Principals) != 1 {
				t.Errorf("users with the access mode %s = %+v, %v, want only the first user", set, a.Principals, err)
			}
		}
	})
}

// Invalid settings for the first user stop the node with an error.
func TestInvalidFirstUserSettingsReturnAnError(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startNode(t, func(*config.Config) {})

		for want, edit := range map[string]func(u *httpguard.FirstUser){
			"admin-password-file": func(u *httpguard.FirstUser) { u.PasswordFile += ".none" },
			"admin-user: name":    func(u *httpguard.FirstUser) { u.Name = "a b" },
			"admin-user: a passw": func(u *httpguard.FirstUser) {
				if err := os.WriteFile(u.PasswordFile, []byte("short\r\n"), 0o600); err != nil {
					t.Fatal(err)
				}
			},
		} {
			u := newFirstUser(t, n)
			edit(&u)
			if err := u.Run(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("Run = %v, want an error with %q", err, want)
			}
		}

		if a, err := n.State().Access(); err != nil || len(a.Principals) != 0 || a.Mode != fsm.AccessNew {
			t.Errorf("access state after invalid settings = %+v, %v, want a new registry without users", a, err)
		}
	})
}

// newFirstUser returns a FirstUser that adds the administrator root to the node when it is run.
func newFirstUser(t *testing.T, n *Node) httpguard.FirstUser {
	t.Helper()
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte("long enough"), 0o600); err != nil {
		t.Fatal(err)
	}
	return httpguard.FirstUser{
		Name:         "root",
		PasswordFile: file,
		State:        n.State().State,
		Log:          n.parts.proposer,
		Logger:       n.opts.Logger,
	}
}

// stoppingLog simulates a shutdown during a proposal: its Propose calls end, and then fails.
type stoppingLog struct {
	propose.Log
	end func()
}

func (p stoppingLog) Propose(context.Context, fsm.Command) (fsm.Result, error) {
	p.end()
	return nil, &model.UnavailableError{Reason: "no leader"}
}

// A node that stops while it adds the first user returns no error.
func TestShutdownWhileAddingFirstUserIsNoError(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := startNode(t, func(*config.Config) {})
		ctx, cancel := context.WithCancel(t.Context())
		u := newFirstUser(t, n)
		u.Log = stoppingLog{u.Log, cancel}
		if err := u.Run(ctx); err != nil {
			t.Errorf("Run during a graceful shutdown = %v, want no error", err)
		}
	})
}

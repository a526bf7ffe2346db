package httpguard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"pier/api/access/auth"
	"pier/fsm"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/textfile"
	"pier/internal/wait"
)

// FirstUser creates the initial administrator from the admin-user and admin-password-file settings, but only if the
// cluster has never had a user. It is safe to use these settings on every node, because only one node will add the
// user.
type FirstUser struct {
	Name         string
	PasswordFile string
	Hasher       auth.Hasher
	State        *fsm.State
	Log          propose.Log
	Logger       *slog.Logger
}

// Run adds the user as soon as the cluster is available. It returns nil if ctx is done before then. If the name or the
// password file is unusable, the error names the setting to fix.
func (u FirstUser) Run(ctx context.Context) error {
	var err error
	_ = wait.Retry(ctx, time.Second, func() bool {
		err = u.add(ctx)
		return !errors.Is(err, model.ErrUnavailable)
	})

	if ctx.Err() != nil {
		return nil
	}

	return err
}

func (u FirstUser) add(ctx context.Context) error {
	if err := u.Log.Current(ctx); err != nil {
		return err
	}

	mode, err := u.State.Setting(fsm.SettingAccess)
	if err != nil {
		return errors.Join(model.ErrUnavailable, err) // A failed query must not end the node.
	}
	if mode != fsm.AccessNew {
		u.Logger.Info("admin-user and admin-password-file change nothing, because the first user was already added; "+
			"`pier user` adds users and sets passwords", "user", u.Name)
		return nil
	}

	password, err := textfile.ReadSecret(u.PasswordFile)
	if err != nil {
		return fmt.Errorf("admin-password-file: %w", err)
	}

	hash, passwordErr := u.Hasher.Hash(password)
	if err := errors.Join(passwordErr, auth.CheckName(u.Name)); err != nil {
		return fmt.Errorf("admin-user: %w", err)
	}

	_, err = u.Log.Propose(ctx, fsm.PutPrincipal{Principal: fsm.Principal{Name: u.Name, Password: hash}})
	if errors.Is(err, fsm.ErrPrincipalExists) {
		return nil // Another node added the user first.
	}
	if err != nil {
		return err
	}

	u.Logger.Info("access control is on; added the administrator", "user", u.Name)
	return nil
}

package access

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"pier/api/auth"
	"pier/fsm"
	"pier/images"
	"pier/internal/model"
	"pier/internal/wait"
)

// FirstUser adds the administrator that the settings name, unless the cluster has had a user. All nodes may have the
// setting: one of them adds the user.
type FirstUser struct {
	Name         string
	PasswordFile string
	State        *fsm.State
	Log          images.Log
	Logger       *slog.Logger
}

// Run adds the user as soon as the cluster is available. It returns nil if ctx ends before. An error names the setting
// that is wrong.
func (u FirstUser) Run(ctx context.Context) (err error) {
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
		return err
	}
	if mode != fsm.AccessNew {
		u.Logger.Info("admin-user and admin-password-file change nothing, since the registry has had a user; "+
			"`pier user` adds users and sets passwords", "user", u.Name)
		return nil
	}
	password, err := os.ReadFile(u.PasswordFile)
	if err != nil {
		return fmt.Errorf("admin-password-file: %w", err)
	}
	hash, err := auth.HashPassword(strings.TrimRight(string(password), "\r\n"))
	if err = errors.Join(err, auth.CheckName(u.Name)); err != nil {
		return fmt.Errorf("admin-user: %w", err)
	}
	_, err = u.Log.Propose(ctx, fsm.PutPrincipal{Principal: fsm.Principal{Name: u.Name, Password: hash}})
	if errors.Is(err, fsm.ErrPrincipalExists) {
		return nil
	}
	if err == nil {
		u.Logger.Info("access control is on; added the administrator", "user", u.Name)
	}
	return err
}

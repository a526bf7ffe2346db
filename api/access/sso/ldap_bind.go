package sso

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-ldap/ldap/v3"

	"pier/internal/lockout"
)

// bindService binds as the service account that Pier uses for searches. A failure points to the provider's settings,
// and says nothing about the credentials of the user who is logging in.
//
// The servers of a directory count wrong passwords together, so one server's refusal pauses the binds at the others.
// A server that has accepted the password is exempt, or one outdated replica would stop all logins.
func (d *ldapProvider) bindService(ctx context.Context, conn *ldap.Conn, address string) error {
	login := lockout.Login{
		Account:  strings.Join(d.cfg.URLs, " ") + " " + d.cfg.BindDN,
		Password: d.cfg.BindPassword,
		Pause:    lockout.OwnPause,
		Wait:     ldapServerTimeout / 2, // The other bind may be at a server that hangs.
		IsExempt: func() bool {
			_, wasAccepted := d.acceptedAt.Load(address)
			return wasAccepted
		},
	}

	err := d.refusals.Try(ctx, login, func() error {
		_, err := conn.SimpleBind(&ldap.SimpleBindRequest{
			Username:           d.cfg.BindDN,
			Password:           d.cfg.BindPassword,
			AllowEmptyPassword: d.cfg.BindDN == "",
		})

		switch {
		case err == nil:
			d.acceptedAt.Store(address, true)
		case isRefusal(err) && d.cfg.BindDN != "":
			d.acceptedAt.Delete(address)
			return &lockout.RefusedError{Err: err}
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("bind as %q: %w", d.cfg.BindDN, err)
	}

	return nil
}

// bindUser checks a user's password. It returns a *rejectedError if the directory refuses the password, or has just
// done so. Refusals are remembered by DN, because the filter may accept several names for one account. ctx must
// have a deadline.
func (d *ldapProvider) bindUser(ctx context.Context, conn *ldap.Conn, dn, password string) error {
	login := lockout.Login{Account: dn, Password: password, Pause: lockout.UserPause, Wait: ldapServerTimeout}

	err := d.refusals.Try(ctx, login, func() error {
		err := conn.Bind(dn, password)

		// A controller that has just answered a search may take long to refuse, because it consults another one.
		deadline, _ := ctx.Deadline()
		isUnanswered := err != nil && !time.Now().Before(deadline)

		if isRefusal(err) || isUnanswered {
			return &lockout.RefusedError{Err: err}
		}
		return err
	})

	_, isPaused := errors.AsType[*lockout.RefusedError](err)
	switch {
	case err == nil:
		return nil
	case isRefusal(err):
		return &rejectedError{reason: fmt.Sprintf("%s: the server refuses the password: %v", dn, err)}
	case isPaused:
		return inconclusiveError{fmt.Errorf("bind as %s: %w", dn, err)}
	}
	return fmt.Errorf("bind as %s: %w", dn, err)
}

// isRefusal distinguishes refused credentials from a server error. Several result codes count as a refusal, because
// servers differ in how they report locked and disabled accounts.
func isRefusal(err error) bool {
	return ldap.IsErrorAnyOf(err,
		ldap.LDAPResultInvalidCredentials,
		ldap.LDAPResultInappropriateAuthentication,
		ldap.LDAPResultUnwillingToPerform,
		ldap.LDAPResultConstraintViolation,
		ldap.LDAPResultInsufficientAccessRights,
		ldap.LDAPResultNoSuchObject,
	)
}

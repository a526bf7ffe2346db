package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

// changeOwnPassword changes the password of the user that is logged in. That ends the login, so it logs in again.
func (o *controlOptions) changeOwnPassword(cmd *cobra.Command, p passwordFlags) error {
	login, err := o.login()
	if err != nil {
		return err
	}
	account, err := callAPI(cmd, o, client.GetAccount, client.None{})
	if err != nil {
		return err
	}
	change, err := readPasswordChange(cmd, p)
	if err != nil {
		return err
	}
	if err := client.ChangePassword.Run(cmd.Context(), o.client(), change); err != nil {
		return err
	}
	next, err := o.client().LogIn(cmd.Context(), account.Name, change.New)
	if err == nil {
		next.CA = login.CA
		o.logins[o.server] = next
		err = o.logins.save()
	}
	if err != nil {
		return fmt.Errorf("the password was changed; run `pier login` again: %w", err)
	}
	return o.show(cmd, client.None{}, "changed your password; your other logins and your personal tokens have ended")
}

func readPasswordChange(cmd *cobra.Command, p passwordFlags) (change client.PasswordChange, err error) {
	if !p.fromStdin {
		if change.Current, err = askPassword(cmd, "Current password: "); err == nil {
			change.New, err = p.readNew(cmd)
		}
		return change, err
	}
	data, err := io.ReadAll(io.LimitReader(cmd.InOrStdin(), 64<<10))
	lines := strings.Split(strings.TrimRight(strings.ReplaceAll(string(data), "\r\n", "\n"), "\n"), "\n")
	if err != nil || len(lines) != 2 {
		return change, errors.Join(err, errors.New("want two lines of input: the current password, then the new one"))
	}
	return client.PasswordChange{Current: lines[0], New: lines[1]}, nil
}

// isOrdinaryUser reports whether name is the user that is logged in, and isn't an administrator.
func (o *controlOptions) isOrdinaryUser(cmd *cobra.Command, name string) bool {
	if o.server == "" {
		return false
	}
	account, err := callAPI(cmd, o, client.GetAccount, client.None{})
	isAdmin := func(g client.Grant) bool { return g.Right == "admin" && g.Pattern == "**" }
	return err == nil && account.Name == name && !slices.ContainsFunc(account.Grants, isAdmin)
}

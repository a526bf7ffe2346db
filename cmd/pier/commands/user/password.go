package user

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/pattern"
	"pier/internal/textfile"
)

func newPassword(s *cli.Session) *cobra.Command {
	var password cli.PasswordFlags

	cmd := &cobra.Command{
		Use:   "password [NAME]",
		Short: "Change a password, and revoke the user's sessions and personal tokens",
		Long: "Without NAME, the command changes your own password; run `pier auth login` first. With --password-stdin,\n" +
			"the input must then have two lines: the current password and the new one.\n\n" +
			"Changing another user's password requires the admin permission.",
		Example: "  pier user password\n  pier user password alice",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 || isOrdinaryUser(s, args[0]) {
				return changeOwnPassword(s, password)
			}
			return resetPassword(s, args[0], password)
		},
	}
	password.Add(cmd)

	return s.AsksAbout(credentialReset, cmd)
}

// resetPassword sets a user's password without asking for the current one. It requires the admin permission.
func resetPassword(s *cli.Session, name string, password cli.PasswordFlags) error {
	typed, err := password.ReadNew(s.Cmd)
	if err != nil {
		return err
	}

	change := client.PrincipalChange{Name: name, Password: &typed}
	_, err = s.CallAndPrint(client.ChangePrincipal, change, cli.PrintLine("changed the password of "+name))
	return err
}

// changeOwnPassword changes the password of the logged-in user. The change revokes the user's saved token, so the
// function then logs in again with the new password.
func changeOwnPassword(s *cli.Session, password cli.PasswordFlags) error {
	login, err := s.SavedLogin()
	if err != nil {
		return err
	}

	account, err := s.Call(client.GetAccount, client.None{})
	if err != nil {
		return err
	}

	change, err := readPasswordChange(s.Cmd, password)
	if err != nil {
		return err
	}

	if _, err := s.Call(client.ChangePassword, change); err != nil {
		return err
	}

	if err := renewLogin(s, account.Name, change.New, login.CA); err != nil {
		return fmt.Errorf("the password was changed, but your session couldn't be renewed; "+
			"run `pier auth login` again: %w", err)
	}

	return s.Show(client.None{}, "changed your password; your other logins and your personal tokens have ended")
}

// renewLogin logs in to the current server, and saves the new credentials together with the server's CA certificate.
func renewLogin(s *cli.Session, user, password, ca string) error {
	login, err := s.Client().LogIn(s.Context(), user, password)
	if err != nil {
		return err
	}

	login.CA = ca
	s.Logins[s.Server] = login
	return s.Logins.Save()
}

// readPasswordChange reads the current and the new password, either at the terminal or as two lines of standard input.
func readPasswordChange(cmd *cobra.Command, password cli.PasswordFlags) (client.PasswordChange, error) {
	if !password.FromStdin {
		current, err := cli.AskPassword(cmd, "Current password: ")
		if err != nil {
			return client.PasswordChange{}, err
		}

		replacement, err := password.ReadNew(cmd)
		return client.PasswordChange{Current: current, New: replacement}, err
	}

	file, err := textfile.ReadArgument("-", cmd.InOrStdin(), textfile.MaxSecret)
	if err != nil {
		return client.PasswordChange{}, err
	}

	both, err := file.Secret()
	if err != nil {
		return client.PasswordChange{}, err
	}

	lines := strings.Split(both, "\n")
	if len(lines) != 2 {
		return client.PasswordChange{}, errors.New("want two lines of input: the current password, then the new one")
	}

	return client.PasswordChange{Current: textfile.Trim(lines[0]), New: textfile.Trim(lines[1])}, nil
}

// isOrdinaryUser reports whether the caller is logged in under the given name and is not an administrator.
func isOrdinaryUser(s *cli.Session, name string) bool {
	if s.Server == "" {
		return false
	}

	account, err := s.Call(client.GetAccount, client.None{})
	if err != nil || account.Name != name {
		return false
	}

	isAdmin := slices.ContainsFunc(account.Grants, func(grant client.Grant) bool {
		return grant.Right == "admin" && grant.Pattern == pattern.All
	})
	return !isAdmin
}

// credentialReset describes `pier user password` and `pier user unbind`, which revoke the user's personal tokens.
func credentialReset(s *cli.Session, args []string) (cli.Effect, error) {
	// Users confirm a change of their own password by typing the current one.
	if len(args) == 0 || isOrdinaryUser(s, args[0]) {
		return cli.Effect{
			Summary: "your sessions and personal tokens would be revoked",
			Changes: []cli.Change{{Action: "remove", Kind: "sessions"}, {Action: "remove", Kind: "tokens"}},
		}, nil
	}

	user, _, err := FindAccount(s, "user", args[0])
	if err != nil {
		return cli.Effect{}, err
	}

	reset := cli.Effect{
		Details: describeTokens(user.Tokens),
		Summary: user.Name + " would be logged out",
		Changes: append(cli.Removes("sessions", user.Name), tokenRemovals(user)...),
	}
	if len(user.Tokens) > 0 {
		reset.Summary += ", and lose " + cli.Counted(len(user.Tokens), "personal token")
		reset.Question = cli.AskToContinue
	}

	return reset, nil
}

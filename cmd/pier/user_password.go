package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/pattern"
)

// changeOwnPassword changes the password of the logged-in user. The change revokes the user's saved token, so the
// function then logs in again with the new password.
func changeOwnPassword(s *controlOptions, password passwordFlags) error {
	login, err := s.savedLogin()
	if err != nil {
		return err
	}

	account, err := callAPI(s, client.GetAccount, client.None{})
	if err != nil {
		return err
	}

	change, err := readPasswordChange(s.cmd, password)
	if err != nil {
		return err
	}

	if _, err := callAPI(s, client.ChangePassword, change); err != nil {
		return err
	}

	if err := renewLogin(s, account.Name, change.New, login.CA); err != nil {
		return fmt.Errorf("the password was changed, but your session couldn't be renewed; run `pier login` again: %w", err)
	}

	return s.show(client.None{}, "changed your password; your other logins and your personal tokens have ended")
}

// renewLogin logs in to the current server, and saves the new credentials together with the server's CA certificate.
func renewLogin(s *controlOptions, user, password, ca string) error {
	login, err := s.client().LogIn(s.Context(), user, password)
	if err != nil {
		return err
	}

	login.CA = ca
	s.logins[s.server] = login
	return s.logins.save()
}

// readPasswordChange reads the current and the new password, either at the terminal or as two lines of standard input.
func readPasswordChange(cmd *cobra.Command, password passwordFlags) (client.PasswordChange, error) {
	if !password.fromStdin {
		current, err := askPassword(cmd, "Current password: ")
		if err != nil {
			return client.PasswordChange{}, err
		}

		replacement, err := password.readNew(cmd)
		return client.PasswordChange{Current: current, New: replacement}, err
	}

	data, err := io.ReadAll(io.LimitReader(cmd.InOrStdin(), maxSecretInput))
	text := strings.ReplaceAll(string(data), "\r\n", "\n")
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	if err != nil || len(lines) != 2 {
		formatErr := errors.New("want two lines of input: the current password, then the new one")
		return client.PasswordChange{}, errors.Join(err, formatErr)
	}

	return client.PasswordChange{Current: lines[0], New: lines[1]}, nil
}

// isOrdinaryUser reports whether the caller is logged in under the given name and is not an administrator.
func isOrdinaryUser(s *controlOptions, name string) bool {
	if s.server == "" {
		return false
	}

	account, err := callAPI(s, client.GetAccount, client.None{})
	if err != nil || account.Name != name {
		return false
	}

	isAdmin := slices.ContainsFunc(account.Grants, func(grant client.Grant) bool {
		return grant.Right == "admin" && grant.Pattern == pattern.All
	})
	return !isAdmin
}

// credentialReset describes `pier user password` and `pier user unbind`, which revoke the user's personal tokens.
func credentialReset(s *controlOptions, args []string) (effect, error) {
	// Users confirm a change of their own password by typing the current one.
	if len(args) == 0 || isOrdinaryUser(s, args[0]) {
		return effect{summary: "your sessions and personal tokens would be revoked"}, nil
	}

	user, _, err := findAccount(s, "user", args[0])
	if err != nil {
		return effect{}, err
	}

	reset := effect{details: describeTokens(user.Tokens), summary: user.Name + " would be logged out"}
	if len(user.Tokens) > 0 {
		reset.summary += ", and lose " + counted(len(user.Tokens), "personal token")
		reset.question = askToContinue
	}

	return reset, nil
}

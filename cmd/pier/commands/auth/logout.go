package auth

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// logoutTimeout outlasts an election, and the wait for a node that is cut off.
const logoutTimeout = 45 * time.Second

// newLogout returns the `pier auth logout` command.
func newLogout() *cobra.Command {
	s := &cli.Session{}

	cmd := &cobra.Command{
		Use:   "logout [HOST]",
		Short: "End your session, and delete the saved credentials",
		Long: "The session ends on every node, so copies of its token stop working too, such as one that you gave to\n" +
			"docker login. Your other sessions and your personal tokens stay valid.\n\n" +
			"If the server can't end the session, the command still deletes the saved credentials, and then fails.",
		Example: "  pier auth logout registry.lan:5000",
		Args:    cobra.MaximumNArgs(1),
		RunE:    s.Bind(logOut),
	}

	s.AddFlags(cmd)
	cmd.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		return s.PrepareForHost(cmd, cli.OptionalArg(args))
	}

	return cmd
}

func logOut(s *cli.Session, _ []string) error {
	login, err := s.SavedLogin()
	if err != nil {
		return err
	}

	// The credentials go first, so that they are gone even if the user interrupts the wait for the server.
	delete(s.Logins, s.Server)
	if err := s.Logins.Save(); err != nil {
		return err
	}

	if err := endSession(s, login); err != nil {
		_, expires := login.User()
		return fmt.Errorf("the saved credentials are deleted, but a copy of them would work until %s, "+
			"because the session couldn't be ended: %w", cli.FormatTime(expires), err)
	}
	return s.Show(struct{}{}, "logged out of %s", s.Server)
}

// endSession ends the session of saved credentials on the server, if they have one.
func endSession(s *cli.Session, login client.Login) error {
	if login.Cert != "" {
		return nil
	}
	if login.Robot != "" {
		s.Warn("the secret that you logged in with stays valid; `pier auth token rm` or `pier robot rotate` revokes it")
		return nil
	}

	_, expires := login.User()
	if time.Now().After(expires) {
		return nil
	}

	trust := client.Login{CA: login.CA + "\n" + cli.InstalledCA(s.Server)}
	api := client.New(client.Options{Server: s.Server, Login: trust, Warn: s.Warn})

	ctx, cancel := context.WithTimeout(s.Cmd.Context(), logoutTimeout)
	defer cancel()

	err := client.LogOut.Run(ctx, api, client.LogoutRequest{Token: login.Token})
	switch {
	case client.IsUnknownCall(err):
		s.Warn("a copy of these credentials stays valid, because the server runs an earlier version of Pier")
		return nil
	case client.StatusOf(err) == http.StatusUnauthorized:
		return nil // The server doesn't accept the token anyway.
	}
	return err
}

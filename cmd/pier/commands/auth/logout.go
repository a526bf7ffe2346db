package auth

import (
	"github.com/spf13/cobra"

	"pier/cmd/pier/cli"
)

// newLogout returns the `pier auth logout` command.
func newLogout() *cobra.Command {
	s := &cli.Session{}

	cmd := &cobra.Command{
		Use:     "logout [HOST]",
		Short:   "Delete the saved credentials for a server",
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
	if _, err := s.SavedLogin(); err != nil {
		return err
	}

	delete(s.Logins, s.Server)
	if err := s.Logins.Save(); err != nil {
		return err
	}

	return s.Show(struct{}{}, "logged out of %s", s.Server)
}

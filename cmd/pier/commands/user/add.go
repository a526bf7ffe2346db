package user

import (
	"fmt"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newAdd(s *cli.Session) *cobra.Command {
	var request client.UserRequest
	var password cli.PasswordFlags

	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a user",
		Long: "The first user becomes an administrator, and adding that user turns access control on.\n\n" +
			"Users of an identity provider (see `pier access provider`) are added automatically when they first log in.\n" +
			"To grant permissions to such a user beforehand, or to disable the user, add the user with\n" +
			"--provider.",
		Example: "  pier user add alice\n  pier user add bob --group dev --password-stdin < password.txt\n" +
			"  pier user add carol --provider corp",
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			request.Name = args[0]
			return addUser(s, request, password)
		},
	}

	cmd.Flags().StringSliceVar(&request.Groups, "group", nil, "group to add the user to; repeatable")
	cmd.Flags().StringVar(&request.Provider, "provider", "",
		"identity provider that authenticates the user (see pier access provider ls)")
	password.Add(cmd)
	cmd.MarkFlagsMutuallyExclusive("provider", "password-stdin")

	return cmd
}

func addUser(s *cli.Session, request client.UserRequest, password cli.PasswordFlags) error {
	if request.Provider == "" {
		typed, err := password.ReadNew(s.Cmd)
		if err != nil {
			return err
		}
		request.Password = typed
	}

	added, err := s.Call(client.AddUser, request)
	if err != nil {
		return err
	}

	if added.Warning != "" {
		fmt.Fprintln(s.Cmd.ErrOrStderr(), "warning:", added.Warning)
	}

	if added.First {
		return s.Show(added, "added %s as administrator; access control is on, so clients need a login", request.Name)
	}

	return s.Show(added, "added %s", request.Name)
}

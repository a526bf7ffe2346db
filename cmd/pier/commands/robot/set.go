package robot

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/user"
)

func newSet(s *cli.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "set NAME",
		Short:   "Give a robot the login or the secret that it had in another registry",
		Long:    "The secret replaces the robot's current secrets at once. An empty --login removes the login.",
		Example: "  pier robot set team-ci --login 'robot$team+ci' --secret-file ci.txt",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			login, secret, err := readCredentialFlags(cmd)
			if err != nil {
				return err
			}

			change := client.PrincipalChange{Name: args[0], Login: login, Secret: secret}
			if _, err := s.Call(client.ChangePrincipal, change); err != nil {
				return err
			}
			return s.Show(client.NameRequest{Name: change.Name}, "changed the credentials of %s", change.Name)
		},
	}
	addCredentialFlags(cmd)
	cli.AllowEmpty(cmd.Flags(), "login")
	cmd.MarkFlagsOneRequired("login", "secret-file")

	return s.AsksAbout(credentialChange, cmd)
}

// credentialChange describes `pier robot set`.
func credentialChange(s *cli.Session, args []string) (cli.Effect, error) {
	robot, _, err := user.FindAccount(s, "robot", args[0])

	effect := cli.Effect{
		Summary: "the credentials of " + robot.Name + " would change",
		Changes: cli.Alters("robot", robot.Name),
	}
	if len(robot.Secrets) > 0 && s.Cmd.Flag("secret-file").Changed {
		effect.Question = "Replace the secret? This can't be undone."
		effect.Changes = append(effect.Changes, cli.Removes("robot secret", robot.Name)...)
	}
	return effect, err
}

package robot

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/commands/user"
	"pier/internal/units"
)

func newRotate(s *cli.Session) *cobra.Command {
	var grace string

	cmd := &cobra.Command{
		Use:     "rotate NAME",
		Short:   "Replace a robot's secret and print the new one",
		Example: "  pier robot rotate ci --grace 24h",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			request := client.RotateRequest{Name: args[0], Grace: grace}
			_, err := s.CallAndPrint(client.RotateRobot, request, printSecret)
			return err
		},
	}
	cmd.Flags().StringVar(&grace, "grace", "", "how long the old secrets stay valid, such as 24h (default none)")

	return s.AsksAbout(robotRotation, cmd)
}

// robotRotation describes `pier robot rotate`. With a grace period, a rotation locks nobody out.
func robotRotation(s *cli.Session, args []string) (cli.Effect, error) {
	robot, _, err := user.FindAccount(s, "robot", args[0])
	if err != nil {
		return cli.Effect{}, err
	}

	summary := robot.Name + " would get a new secret"
	changes := cli.Adds("robot secret", robot.Name)
	if len(robot.Secrets) == 0 {
		return cli.Effect{Summary: summary, Changes: changes}, nil
	}

	if grace := s.Cmd.Flag("grace").Value.String(); grace != "" {
		period, err := units.ParseLifetime(grace)
		if err != nil {
			return cli.Effect{}, cli.UsageError("--grace: %v", err)
		}
		if period > 0 {
			return cli.Effect{Summary: summary + ", and the current one would expire in " + grace, Changes: changes}, nil
		}
	}

	return cli.Effect{
		Summary:  summary + ", and clients with the current one would be locked out; --grace gives them time to switch",
		Question: "Replace the secret? This can't be undone.",
		Changes:  append(changes, cli.Removes("robot secret", robot.Name)...),
	}, nil
}

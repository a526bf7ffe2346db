package access

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/units"
)

// NewRobot returns the `pier robot` command.
func NewRobot() *cobra.Command {
	s := &cli.Session{Completions: cli.Completions{"NAME": principalNames}}
	return s.Group("robot", "Manage robot accounts for CI jobs and other automation",
		"  pier robot add ci --grant push:team/app --expires 90d",
		newAddRobot(s), newSetRobot(s), newRotateRobot(s), newExtendRobot(s), newRemovePrincipal(s, "robot"),
		newSetDisabled(s, "robot", "disable", "Lock a robot out on all nodes, but keep its secret and its grants"),
		newSetDisabled(s, "robot", "enable", "Let a disabled robot log in again"),
		newListPrincipals(s, "robot"), newShowPrincipal(s, "robot"), newRobotTrust(s))
}

func newAddRobot(s *cli.Session) *cobra.Command {
	var request client.RobotRequest
	var grants []string

	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a robot and print its secret",
		Long:  "Save the secret now, because it can't be shown again.",
		Example: "  pier robot add ci --grant push:team/app --expires 90d\n" +
			"  pier robot add ci --grant push:team/app --no-secret",
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			request.Name = args[0]
			return addRobot(s, request, grants)
		},
	}

	cmd.Flags().BoolVar(&request.NoSecret, "no-secret", false,
		"don't create a secret; the robot logs in with ID tokens instead (see pier robot trust)")
	cmd.Flags().StringVar(&request.Namespace, "namespace", "",
		"namespace to confine the robot to (default yours if you are an owner, and none for administrators)")
	cmd.Flags().StringArrayVar(&grants, "grant", nil, "PERMISSION:PATTERN to grant, as in pier access grant; repeatable")
	cmd.Flags().StringVar(&request.TTL, "expires", "",
		"lifetime of the robot, such as 12h or 90d (default unlimited, or the limit for owners in a namespace)")
	addCredentialFlags(cmd)

	return cmd
}

// addCredentialFlags adds the flags with which a robot keeps the credentials that it had in another registry.
func addCredentialFlags(cmd *cobra.Command) {
	cmd.Flags().String("login", "", "second name to log in with, such as 'robot$team+ci' (administrators only)")
	cmd.Flags().String("secret-file", "", "file with an existing secret of at least 32 characters (administrators only)")
}

// readCredentialFlags returns the login and the secret. Each is nil if its flag is missing.
func readCredentialFlags(cmd *cobra.Command) (login, secret *string, err error) {
	if flag := cmd.Flag("login"); flag.Changed {
		login = new(flag.Value.String())
	}

	if flag := cmd.Flag("secret-file"); flag.Changed {
		text, err := cli.ReadSecret(cmd, flag.Value.String())
		return login, &text, err
	}
	return login, nil, nil
}

func newSetRobot(s *cli.Session) *cobra.Command {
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
			if _, err := cli.Call(s, client.ChangePrincipal, change); err != nil {
				return err
			}
			return s.Show(client.NameRequest{Name: change.Name}, "changed the credentials of %s", change.Name)
		},
	}
	addCredentialFlags(cmd)
	cmd.MarkFlagsOneRequired("login", "secret-file")

	return s.AsksAbout(credentialChange, cmd)
}

// credentialChange describes `pier robot set`.
func credentialChange(s *cli.Session, args []string) (cli.Effect, error) {
	robot, _, err := findAccount(s, "robot", args[0])

	effect := cli.Effect{Summary: "the credentials of " + robot.Name + " would change"}
	if len(robot.Secrets) > 0 && s.Cmd.Flag("secret-file").Changed {
		effect.Question = "Replace the secret? This can't be undone."
	}
	return effect, err
}

func addRobot(s *cli.Session, request client.RobotRequest, grants []string) error {
	if request.TTL == "never" {
		request.TTL = ""
	}

	for _, grant := range grants {
		permission, pattern, ok := strings.Cut(grant, ":")
		if !ok {
			return cli.UsageError("--grant %s: want PERMISSION:PATTERN, such as push:team/app", grant)
		}
		request.Grants = append(request.Grants, client.Grant{Right: permission, Pattern: pattern})
	}

	var err error
	request.Login, request.Secret, err = readCredentialFlags(s.Cmd)
	if err != nil {
		return err
	}

	show := printSecret
	if request.Secret != nil {
		show = func(w io.Writer, added client.RobotSecret) {
			fmt.Fprintln(w, "added", added.Name, "with the given secret")
		}
	}

	_, err = cli.CallAndPrint(s, client.AddRobot, request, show)
	return err
}

func printSecret(w io.Writer, s client.RobotSecret) {
	if s.Secret == "" {
		fmt.Fprintf(w, "added %[1]s without a secret; add a trust rule for its jobs (pier robot trust add %[1]s)\n", s.Name)
		return
	}
	fmt.Fprintln(w, s.Secret)
}

func newRotateRobot(s *cli.Session) *cobra.Command {
	var grace string

	cmd := &cobra.Command{
		Use:     "rotate NAME",
		Short:   "Replace a robot's secret and print the new one",
		Example: "  pier robot rotate ci --grace 24h",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			request := client.RotateRequest{Name: args[0], Grace: grace}
			_, err := cli.CallAndPrint(s, client.RotateRobot, request, printSecret)
			return err
		},
	}
	cmd.Flags().StringVar(&grace, "grace", "", "how long the old secrets stay valid, such as 24h (default none)")

	return s.AsksAbout(robotRotation, cmd)
}

func newExtendRobot(s *cli.Session) *cobra.Command {
	var ttl string

	cmd := &cobra.Command{
		Use:     "extend NAME",
		Short:   "Change when a robot expires, without changing its secret",
		Long:    "You can also extend a robot that has already expired.",
		Example: "  pier robot extend ci --expires 90d\n  pier robot extend ci --expires never",
		Args:    cobra.ExactArgs(1),
		RunE: cli.RunAction(s, client.ChangePrincipal, func(args []string) (client.PrincipalChange, string) {
			change := client.PrincipalChange{Name: args[0], TTL: &ttl}
			if ttl == "never" {
				return change, change.Name + " never expires"
			}
			return change, change.Name + " expires in " + ttl
		}),
	}
	cmd.Flags().StringVar(&ttl, "expires", "90d", "new lifetime, counted from now, such as 12h, 365d or never")

	return cmd
}

// robotRotation describes `pier robot rotate`. With a grace period, a rotation locks nobody out.
func robotRotation(s *cli.Session, args []string) (cli.Effect, error) {
	robot, _, err := findAccount(s, "robot", args[0])
	if err != nil {
		return cli.Effect{}, err
	}

	summary := robot.Name + " would get a new secret"
	if len(robot.Secrets) == 0 {
		return cli.Effect{Summary: summary}, nil
	}

	if grace := s.Cmd.Flag("grace").Value.String(); grace != "" {
		period, err := units.ParseDuration(grace)
		if err != nil {
			return cli.Effect{}, cli.UsageError("--grace: %v", err)
		}
		if period > 0 {
			return cli.Effect{Summary: summary + ", and the current one would expire in " + grace}, nil
		}
	}

	return cli.Effect{
		Summary:  summary + ", and clients with the current one would be locked out; --grace gives them time to switch",
		Question: "Replace the secret? This can't be undone.",
	}, nil
}

package robot

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/units"
)

func newAdd(s *cli.Session) *cobra.Command {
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
		"lifetime of the robot, such as 90d, or a date (default unlimited, or the limit for owners)")
	addCredentialFlags(cmd)

	return cmd
}

func addRobot(s *cli.Session, request client.RobotRequest, grants []string) error {
	// If the lifetime of a namespace's robots is limited, a node refuses these words. Without them, it applies the limit.
	if units.IsUnlimited(request.TTL) {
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

	added, err := s.CallAndPrint(client.AddRobot, request, show)
	if err != nil {
		return err
	}

	s.NoteExpiry(added.Name, added.Expires)
	return nil
}

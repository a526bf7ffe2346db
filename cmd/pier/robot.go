package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newRobot() *cobra.Command {
	o := &controlOptions{}
	return o.group("robot", "Manage robots: accounts for programs, such as CI jobs",
		"  pier robot add ci --grant push:team/app --expires 90d",
		newAddRobot(o), newRotateRobot(o), newExtendRobot(o), newRemovePrincipal(o, "robot"),
		newListPrincipals(o, "robot"), newRobotTrust(o))
}

func newAddRobot(o *controlOptions) *cobra.Command {
	var grants []string
	r := client.RobotRequest{}
	cmd := &cobra.Command{
		Use: "add NAME", Short: "Add a robot and print its secret", Args: cobra.ExactArgs(1),
		Long: "The secret can't be shown again.",
		Example: "  pier robot add ci --grant push:team/app --expires 90d\n" +
			"  pier robot add ci --grant push:team/app --no-secret",
		RunE: func(cmd *cobra.Command, args []string) error {
			r.Name = args[0]
			for _, g := range grants {
				right, pattern, ok := strings.Cut(g, ":")
				if !ok {
					return usageError("--grant %s: want RIGHT:PATTERN", g)
				}
				r.Grants = append(r.Grants, client.Grant{Right: right, Pattern: pattern})
			}
			_, err := callAndPrint(cmd, o, client.AddRobot, r, printSecret)
			return err
		},
	}
	cmd.Flags().BoolVar(&r.NoSecret, "no-secret", false,
		"create no secret: the robot logs in by trust rules (pier robot trust)")
	cmd.Flags().StringArrayVar(&grants, "grant", nil, "RIGHT:PATTERN to grant, as in pier access grant; repeatable")
	cmd.Flags().StringVar(&r.TTL, "expires", "", "lifetime of the robot, such as 12h or 90d (default unlimited)")
	return cmd
}

func printSecret(w io.Writer, s client.RobotSecret) {
	if s.Secret == "" {
		fmt.Fprintf(w, "added %[1]s without a secret; add a trust rule for its jobs (pier robot trust add %[1]s)\n", s.Name)
		return
	}
	fmt.Fprintln(w, s.Secret)
}

func newRotateRobot(o *controlOptions) *cobra.Command {
	grace := ""
	cmd := &cobra.Command{
		Use: "rotate NAME", Short: "Replace a robot's secret and print the new one", Args: cobra.ExactArgs(1),
		Example: "  pier robot rotate ci --grace 24h",
		RunE: func(cmd *cobra.Command, args []string) error {
			_, err := callAndPrint(cmd, o, client.RotateRobot, client.RotateRequest{Name: args[0], Grace: grace}, printSecret)
			return err
		},
	}
	cmd.Flags().StringVar(&grace, "grace", "", "how long the old secrets stay valid, such as 24h (default none)")
	return cmd
}

func newExtendRobot(o *controlOptions) *cobra.Command {
	ttl := ""
	cmd := &cobra.Command{
		Use: "extend NAME", Short: "Give a robot a new lifetime, with the same secret", Args: cobra.ExactArgs(1),
		Long:    "This works for an expired robot too.",
		Example: "  pier robot extend ci --expires 90d\n  pier robot extend ci --expires never",
		RunE: runAction(o, client.ChangePrincipal, func(args []string) (client.PrincipalChange, string) {
			done := args[0] + " expires in " + ttl
			if ttl == "never" {
				done = args[0] + " never expires"
			}
			return client.PrincipalChange{Name: args[0], TTL: &ttl}, done
		}),
	}
	cmd.Flags().StringVar(&ttl, "expires", "90d", "lifetime from now on, such as 12h or 365d, or never")
	return cmd
}

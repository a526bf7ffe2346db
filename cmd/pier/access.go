package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
)

func newAccess() *cobra.Command {
	o := &controlOptions{}
	return o.group("access", "Manage permissions", "  pier access grant alice push 'team/**'\n  pier access ls",
		newGrant(o), newExplain(o), newDisableAccess(o),
		&cobra.Command{
			Use: "revoke SUBJECT RIGHT PATTERN", Short: "Revoke a grant, on every node at once",
			Args: cobra.ExactArgs(3), Example: "  pier access revoke alice push 'team/**'",
			RunE: runAction(o, client.RevokeGrant, func(args []string) (client.Grant, string) {
				return toGrant(args), fmt.Sprintf("revoked %s on %s from %s", args[1], args[2], args[0])
			}),
		},
		&cobra.Command{
			Use: "ls", Short: "List the grants", Args: cobra.NoArgs, Example: "  pier access ls",
			RunE: runQuery(o, client.ListAccess, func(w io.Writer, access client.Access) {
				if !access.On {
					fmt.Fprintln(w, "access control is off: every client can pull, push and delete")
				}
				fmt.Fprintln(w, "SUBJECT\tRIGHT\tPATTERN")
				for _, g := range access.Grants {
					fmt.Fprintf(w, "%s\t%s\t%s\n", g.Subject, g.Right, g.Pattern)
				}
			}),
		},
		&cobra.Command{
			Use: "enable", Short: "Turn access control on again, with the existing users and grants", Args: cobra.NoArgs,
			Example: "  pier access enable",
			RunE:    runQuery(o, client.EnableAccess, printLine("access control is on")),
		},
	)
}

func newGrant(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "grant SUBJECT RIGHT PATTERN", Short: "Grant a right on repositories", Args: cobra.ExactArgs(3),
		Long: "SUBJECT is a user, a robot, group:NAME, authenticated for all that are logged in, or anonymous\n" +
			"for all clients.\n" +
			"RIGHT is pull, push (includes pull), delete, or admin (includes all rights). On **, it can also be\n" +
			"backup (pier backup) or monitor (pier cluster status, pier doctor, /metrics).\n" +
			"PATTERN matches repositories: * matches within a path segment, ** matches any segments. Quote it in\n" +
			"the shell.",
		Example: "  pier access grant alice push 'team/**'\n  pier access grant anonymous pull 'public/**'\n" +
			"  pier access grant authenticated pull '**'\n  pier access grant prometheus monitor '**'",
		RunE: runAction(o, client.AddGrant, func(args []string) (client.Grant, string) {
			return toGrant(args), fmt.Sprintf("granted %s on %s to %s", args[1], args[2], args[0])
		}),
	}
}

func toGrant(args []string) client.Grant {
	return client.Grant{Subject: args[0], Right: args[1], Pattern: args[2]}
}

func newExplain(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "explain SUBJECT RIGHT REPOSITORY", Short: "Show whether a right is granted, and by which grant",
		Args:    cobra.ExactArgs(3),
		Long:    "Exit code: 0 granted, 1 not granted.",
		Example: "  pier access explain alice push team/app",
		RunE: func(cmd *cobra.Command, args []string) error {
			r := client.ExplainRequest{Subject: args[0], Right: args[1], Repository: args[2]}
			e, err := callAndPrint(cmd, o, client.ExplainAccess, r, func(w io.Writer, e client.Explanation) {
				fmt.Fprintf(w, "%s: %s\n", map[bool]string{true: "yes", false: "no"}[e.Allowed], e.Reason)
			})
			return exitUnless(e.Allowed, 1, err)
		},
	}
}

func newDisableAccess(o *controlOptions) *cobra.Command {
	yes := false
	cmd := &cobra.Command{
		Use: "disable", Short: "Turn access control off: every client can pull, push and delete", Args: cobra.NoArgs,
		Example: "  pier access disable --yes",
		RunE: func(cmd *cobra.Command, args []string) error {
			if !yes {
				return usageError("every client that reaches a node could pull, push and delete; add --yes to confirm")
			}
			return runQuery(o, client.DisableAccess, printLine("access control is off"))(cmd, args)
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "confirm")
	return cmd
}

package access

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// NewAccess returns the `pier access` command.
func NewAccess() *cobra.Command {
	s := &cli.Session{}

	return s.Group("access", "Manage permissions, and logins through LDAP or OpenID Connect",
		"  pier access grant alice push 'team/**'\n  pier access ls",
		newGrant(s), newExplain(s), newDisableAccess(s), newRevoke(s), newListGrants(s), newEnableAccess(s),
		newInventory(s), newOwnerLimits(s))
}

func newRevoke(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "revoke SUBJECT PERMISSION PATTERN",
		Short:   "Revoke a permission, with immediate effect on all nodes",
		Example: "  pier access revoke alice push 'team/**'",
		Args:    cobra.ExactArgs(3),
		RunE: cli.RunAction(s, client.RevokeGrant, func(args []string) (client.Grant, string) {
			grant := toGrant(args)
			return grant, fmt.Sprintf("revoked %s on %s from %s", grant.Right, grant.Pattern, grant.Subject)
		}),
	}
}

func newListGrants(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the permissions that have been granted",
		Example: "  pier access ls",
		Args:    cobra.NoArgs,
		RunE:    cli.RunQuery(s, client.ListAccess, printGrants),
	}
}

func printGrants(w io.Writer, access client.Access) {
	if !access.On {
		fmt.Fprintln(w, "access control is off: every client can pull, push and delete")
	}

	cli.Header(w, "SUBJECT\tPERMISSION\tPATTERN")
	for _, grant := range access.Grants {
		cli.Row(w, grant.Subject, grant.Right, grant.Pattern)
	}
}

func newEnableAccess(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "enable",
		Short:   "Turn access control on again, with the existing users and grants",
		Example: "  pier access enable",
		Args:    cobra.NoArgs,
		RunE:    cli.RunQuery(s, client.EnableAccess, cli.PrintLine("access control is on")),
	}
}

func newGrant(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "grant SUBJECT PERMISSION PATTERN",
		Short: "Grant a permission on repositories",
		Long: "SUBJECT is a user, a robot, group:NAME, authenticated (everyone who is logged in), or anonymous\n" +
			"(every client).\n\n" +
			"PERMISSION is one of these:\n" +
			"  pull     Pull images.\n" +
			"  push     Push, pull and scan images.\n" +
			"  delete   Delete images.\n" +
			"  scan     Read images, even unsigned ones, without counting as a pull; attach SBOMs and reports.\n" +
			"  report   Run `pier image in-use set`.\n" +
			"  admin    Do all of the above.\n" +
			"  owner    On a namespace such as team/**: do what admin allows, and manage its grants, robots,\n" +
			"           trust rules, policies, webhooks and signers.\n" +
			"  backup   Only on **: run `pier backup create`.\n" +
			"  monitor  Only on **: run `pier status` and `pier doctor`, and read /metrics.\n\n" +
			"PATTERN selects repositories: * matches within one path segment, and ** matches any number of\n" +
			"segments. Quote the pattern so that your shell doesn't expand it.",
		Example: "  pier access grant alice push 'team/**'\n  pier access grant anonymous pull 'public/**'\n" +
			"  pier access grant authenticated pull '**'\n  pier access grant prometheus monitor '**'",
		Args: cobra.ExactArgs(3),
		RunE: cli.RunAction(s, client.AddGrant, func(args []string) (client.Grant, string) {
			grant := toGrant(args)
			return grant, fmt.Sprintf("granted %s on %s to %s", grant.Right, grant.Pattern, grant.Subject)
		}),
	}
}

func toGrant(args []string) client.Grant {
	return client.Grant{Subject: args[0], Right: args[1], Pattern: args[2]}
}

func newExplain(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "explain SUBJECT PERMISSION REPOSITORY",
		Short: "Show whether someone has a permission, and which grant gives it",
		Long: "You can always check your own permissions. Owners can check anyone's within their namespaces, and\n" +
			"administrators everywhere.\n\n" +
			"The exit code is 0 if the subject has the permission, and 1 if not.",
		Example: "  pier access explain alice push team/app",
		Args:    cobra.ExactArgs(3),
		RunE: func(_ *cobra.Command, args []string) error {
			request := client.ExplainRequest{Subject: args[0], Right: args[1], Repository: args[2]}
			explanation, err := cli.CallAndPrint(s, client.ExplainAccess, request, printExplanation)
			return cli.ExitUnless(explanation.Allowed, cli.ExitFailure, err)
		},
	}
}

func printExplanation(w io.Writer, explanation client.Explanation) {
	verdict := "no"
	if explanation.Allowed {
		verdict = "yes"
	}

	fmt.Fprintf(w, "%s: %s\n", verdict, explanation.Reason)

	if grant := explanation.NearMiss; grant != nil {
		fmt.Fprintf(w, "the grant \"%s %s %s\" comes close, but would need %s\n",
			grant.Subject, grant.Right, grant.Pattern, explanation.Suggestion)
	} else if explanation.Suggestion != "" {
		fmt.Fprintf(w, "did you mean %s?\n", explanation.Suggestion)
	}
}

func newDisableAccess(s *cli.Session) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "disable",
		Short:   "Turn access control off: every client can pull, push and delete",
		Example: "  pier access disable --yes",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			_, err := cli.CallAndPrint(s, client.DisableAccess, client.None{}, cli.PrintLine("access control is off"))
			return err
		},
	}

	return s.AsksAbout(accessDisabling, cmd)
}

func accessDisabling(*cli.Session, []string) (cli.Effect, error) {
	return cli.Effect{
		Summary:  "without access control, every client that reaches a node could pull, push and delete",
		Question: "Turn it off?",
	}, nil
}

package access

import (
	"fmt"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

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
		RunE: s.RunAction(client.AddGrant, func(args []string) (client.Grant, string) {
			grant := toGrant(args)
			return grant, fmt.Sprintf("granted %s on %s to %s", grant.Right, grant.Pattern, grant.Subject)
		}),
	}
}

func toGrant(args []string) client.Grant {
	return client.Grant{Subject: args[0], Right: args[1], Pattern: args[2]}
}

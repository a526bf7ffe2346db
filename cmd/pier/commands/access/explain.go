package access

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newExplain(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:   "explain SUBJECT PERMISSION REPOSITORY",
		Short: "Show whether someone has a permission, and which grant gives it",
		Long: "You can always check your own permissions. Owners can check anyone's within their namespaces, and\n" +
			"administrators everywhere.\n\n" +
			"The exit code is 0 if the subject has the permission, and 3 if not.",
		Example: "  pier access explain alice push team/app",
		Args:    cobra.ExactArgs(3),
		RunE: func(_ *cobra.Command, args []string) error {
			request := client.ExplainRequest{Subject: args[0], Right: args[1], Repository: args[2]}
			explanation, err := s.CallAndPrint(client.ExplainAccess, request, printExplanation)
			return cli.ExitUnless(explanation.Allowed, cli.ExitNo, err)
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

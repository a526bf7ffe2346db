package policy

import (
	"io"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newList(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the policies",
		Example: "  pier policy ls",
		Args:    cobra.NoArgs,
		RunE: s.RunQuery(client.ListPolicies, func(w io.Writer, policies []client.Policy) {
			printPolicies(w, policies, s.FitsTerminal())
		}),
	}
}

func printPolicies(w io.Writer, policies []client.Policy, rowPerRule bool) {
	cli.Header(w, "PATTERN\tRULES")
	for _, p := range policies {
		var parts []string
		for _, r := range client.RulesOf(p) {
			parts = append(parts, r.Name+" "+ruleValue(p, r))
		}
		if !rowPerRule || len(parts) == 0 {
			parts = []string{strings.Join(parts, ", ")}
		}

		for _, part := range parts {
			cli.NamedRow(w, p.Pattern, p.Label(), part)
		}
	}
}

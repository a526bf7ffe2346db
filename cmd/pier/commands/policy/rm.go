package policy

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newRemove(s *cli.Session) *cobra.Command {
	var scope policyScope

	cmd := &cobra.Command{
		Use:     "rm PATTERN",
		Short:   "Remove a policy, or one of its retention rules",
		Example: "  pier policy rm 'ci/**'\n  pier policy rm 'team/**' --tags 'pr-*'",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("tags") {
				return unsetRules(s, args[0], scope, client.KeepNames)
			}

			policy := client.Policy{Pattern: args[0], Namespace: scope.namespace}
			return changePolicy(s, client.PolicyTest{Policy: policy, Remove: true}, "removed")
		},
	}
	scope.add(cmd)

	return s.AsksFirst(cmd)
}

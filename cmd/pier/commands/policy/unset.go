package policy

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newUnset(s *cli.Session) *cobra.Command {
	var scope policyScope

	cmd := &cobra.Command{
		Use:     "unset PATTERN RULE...",
		Short:   "Remove rules from a policy",
		Long:    "RULE is one of " + strings.Join(client.RuleNames, ", ") + ".",
		Example: "  pier policy unset 'ci/**' quota keep-used",
		Args:    cobra.MinimumNArgs(2),
		RunE: func(_ *cobra.Command, args []string) error {
			return unsetRules(s, args[0], scope, args[1:])
		},
	}
	scope.add(cmd)

	return s.AsksFirst(cmd)
}

func unsetRules(s *cli.Session, pattern string, scope policyScope, rules []string) error {
	request, err := scope.narrow(s.Cmd, client.Policy{Pattern: pattern, Unset: rules})
	if err != nil {
		return err
	}

	policies, err := s.Call(client.ListPolicies, client.None{})
	if err != nil {
		return err
	}

	exists := slices.ContainsFunc(policies, func(p client.Policy) bool { return p.Pattern == pattern })
	if !exists {
		return cli.NoSuchName("no policy has the pattern %s; `pier policy ls` lists the policies", pattern)
	}

	return changePolicy(s, client.PolicyTest{Policy: request}, "changed")
}

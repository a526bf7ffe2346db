package policy

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newSet(s *cli.Session) *cobra.Command {
	rules := &policyFlags{}

	cmd := &cobra.Command{
		Use:   "set PATTERN",
		Short: "Create a policy, or change some of its rules",
		Long: "If the change would delete or block existing images, the command lists them and asks first.\n\n" +
			policyHelp,
		Example: "  pier policy set 'ci/**' --keep-last 20 --keep-used 30d --keep-untagged 7d --undo 1d\n" +
			"  pier policy set 'team/**' --tags 'pr-*' --keep-last 20\n" +
			"  pier policy set '**' --immutable 'v*' --quota 500GiB --except 'scratch/**'",
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return setPolicy(s, args[0], rules)
		},
	}
	rules.add(cmd)

	return s.AsksFirst(cmd)
}

func setPolicy(s *cli.Session, pattern string, rules *policyFlags) error {
	request, err := rules.request(s.Cmd, pattern)
	if err != nil {
		return err
	}

	if len(client.RulesOf(request)) == 0 && len(request.Unset) == 0 {
		return cli.UsageError("give at least one rule, such as --keep-last 10; `pier policy rm` removes a policy")
	}

	return changePolicy(s, client.PolicyTest{Policy: request}, "set")
}

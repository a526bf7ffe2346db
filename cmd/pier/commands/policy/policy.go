// Package policy implements `pier policy`, which manages retention, quotas, immutable tags and required signatures.
package policy

import (
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// New returns the `pier policy` command.
func New() *cobra.Command {
	s := &cli.Session{Completions: cli.Completions{"PATTERN": policyPatterns}}

	return s.Group("policy", "Set retention, quotas, immutable tags and required signatures",
		"  pier policy set 'ci/**' --keep-last 20 --keep-used 30d --keep-untagged 14d\n  pier policy explain team/app",
		newSet(s), newUnset(s), newTest(s), newRun(s), newExplain(s), newList(s), newRemove(s), newSigner())
}

// policyPatterns completes the patterns that have a policy, and the names of repositories.
func policyPatterns(s *cli.Session, typed string) (patterns []string) {
	policies, _ := s.Call(client.ListPolicies, client.None{})
	for _, policy := range policies {
		patterns = append(patterns, policy.Pattern)
	}

	return append(patterns, s.RepositoryNames(typed, "")...)
}

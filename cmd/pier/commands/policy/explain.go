package policy

import (
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

func newExplain(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "explain REPOSITORY",
		Short:   "Show the rules for a repository, and where they come from",
		Example: "  pier policy explain team/app",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return explain(s, client.AppliedPoliciesRequest{Repository: args[0]})
		},
	}
}

func explain(s *cli.Session, request client.AppliedPoliciesRequest) error {
	applied, err := s.Call(client.ExplainPolicy, request)
	if err != nil {
		return err
	}

	untagged, err := s.ExplainUntagged(request)
	if err != nil {
		return err
	}

	return s.Print(applied, func(w io.Writer) {
		printRules(w, applied)
		printUntaggedRule(w, applied, untagged)
	})
}

// ruleValue formats the value of a policy's rule. For a quota, it also shows how much of the quota is used.
func ruleValue(p client.Policy, r client.Rule) string {
	switch {
	case r.Name != "quota" || p.UsageHidden:
		return r.Value()
	case p.Mirrored > 0:
		return fmt.Sprintf("%s (%s pushed, %s mirrored)",
			r.Value(), cli.FormatSize(p.Used-p.Mirrored), cli.FormatSize(p.Mirrored))
	}
	return r.Value() + " (" + cli.FormatSize(p.Used) + " used)"
}

// printRules prints the rules that apply to a repository, each with the pattern of the policy that it comes from.
func printRules(w io.Writer, applied []client.Policy) {
	fmt.Fprintln(w, "RULE\tVALUE\tFROM")
	for _, p := range applied {
		for _, r := range client.RulesOf(p) {
			fmt.Fprintf(w, "%s\t%s\t%s\n", r.Name, ruleValue(p, r), p.Label())
		}
	}

	setsUndo := slices.ContainsFunc(applied, func(p client.Policy) bool { return p.Undo != "" })
	if !setsUndo {
		fmt.Fprintf(w, "undo\t%s\tdefault\n", cli.DefaultUndo)
	}
}

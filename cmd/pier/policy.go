package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/internal/units"
)

func newPolicy() *cobra.Command {
	o := &controlOptions{}
	return o.group("policy", "Delete old tags by rules, demand signatures, and set quotas and immutable tags",
		"  pier policy set 'ci/**' --keep-last 20 --keep-used 30d\n  pier policy explain team/app",
		newPolicySet(o), newPolicyUnset(o), newPolicyTest(o), newPolicyExplain(o),
		&cobra.Command{
			Use: "ls", Short: "List the policies", Args: cobra.NoArgs, Example: "  pier policy ls",
			RunE: runQuery(o, client.ListPolicies, printPolicies),
		},
		&cobra.Command{
			Use: "rm PATTERN", Short: "Remove a policy", Args: cobra.ExactArgs(1), Example: "  pier policy rm 'ci/**'",
			RunE: func(cmd *cobra.Command, args []string) error {
				return o.changePolicy(cmd, client.RemovePolicy, client.Policy{Pattern: args[0]}, "removed")
			},
		},
	)
}

// policyFlags are the rules of a policy.
type policyFlags struct {
	client.Policy
	quota string
}

func (p *policyFlags) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&p.Undo, "undo", "", "how long deleted and replaced images can be restored, such as 1d (default 14d)")
	f.StringSliceVar(&p.Immutable, "immutable", nil, "tags that can't be moved and that policies keep, such as 'v*'")
	f.StringVar(&p.quota, "quota", "", "maximum total size of the matching repositories, such as 500GiB")
	f.IntVar(&p.KeepLast, "keep-last", 0, "keep the tags of this many newest images")
	f.IntVar(&p.KeepVersions, "keep-versions", 0, "keep this many highest releases, by tags such as 1.12 or v2.0.1")
	f.StringVar(&p.KeepUsed, "keep-used", "", "keep tags that were pushed or pulled within this time, such as 30d")
	f.StringSliceVar(&p.KeepTags, "keep-tags", nil, "keep these tags, such as 'release-*'")
	f.BoolVar(&p.SparseIndexes, "sparse-indexes", false, "accept an index with only some of its platforms")
	f.StringSliceVar(&p.Signers, "signers", nil, "serve only images that all these signers have signed")
	f.StringSliceVar(&p.SignedTags, "signed-tags", nil, "tags that may point only at signed images, such as 'v*'")
}

// request returns the change that the flags ask for. An empty value is an error, since an unset shell variable must not
// drop a rule.
func (p *policyFlags) request(cmd *cobra.Command, pattern string) (client.Policy, error) {
	p.Pattern = pattern
	// `pier policy ls` separates patterns by spaces, and no tag has one.
	for _, list := range []*[]string{&p.Immutable, &p.KeepTags, &p.Signers, &p.SignedTags} {
		*list = strings.Fields(strings.Join(*list, " "))
	}
	if p.quota != "" {
		n, err := units.ParseSize(p.quota)
		if err != nil {
			return p.Policy, usageError("--quota %s: want a size above zero, such as 500GiB", p.quota)
		}
		p.Quota = n
	}
	rules := client.RulesOf(p.Policy)
	for _, name := range client.RuleNames {
		switch {
		case !cmd.Flags().Changed(name) || slices.ContainsFunc(rules, func(r client.Rule) bool { return r.Name == name }):
		case name == "sparse-indexes":
			p.Unset = append(p.Unset, name)
		default:
			return p.Policy, usageError("--%s: want a value above zero or not empty; to drop the rule, run "+
				"`pier policy unset '%s' %s`", name, pattern, name)
		}
	}
	return p.Policy, nil
}

const policyHelp = "PATTERN is NAME, PREFIX/** or **.\n\n" +
	"Several policies can match one repository. Each rule then comes from the longest pattern that sets\n" +
	"it. The --keep flags together count as one rule. Quotas are different: all of them apply.\n\n" +
	"If a policy has --keep flags, Pier checks the tags every hour. It deletes each tag that matches none\n" +
	"of these flags. Deleted tags can be restored.\n\n" +
	"--keep-last goes by the time of the push, and --keep-versions by the number in the tag. Pre-releases\n" +
	"such as 2.0-rc1 don't count as versions, and stay while they are above the lowest kept release.\n\n" +
	"--signers names signers of `pier signer`. Callers that may push can still pull unsigned images, since\n" +
	"they must read an image to sign it."

func newPolicySet(o *controlOptions) *cobra.Command {
	p := &policyFlags{}
	cmd := &cobra.Command{
		Use: "set PATTERN", Short: "Set rules of a policy, and keep its other rules", Args: cobra.ExactArgs(1),
		Long: policyHelp,
		Example: "  pier policy set 'ci/**' --keep-last 20 --keep-used 30d --undo 1d\n" +
			"  pier policy set '**' --immutable 'v*' --quota 500GiB",
		RunE: func(cmd *cobra.Command, args []string) error {
			in, err := p.request(cmd, args[0])
			if err != nil {
				return err
			}
			if len(client.RulesOf(in))+len(in.Unset) == 0 {
				return usageError("add a rule, such as --keep-last 10; `pier policy rm` removes a policy")
			}
			return o.changePolicy(cmd, client.SetPolicy, in, "set")
		},
	}
	p.add(cmd)
	return cmd
}

func newPolicyUnset(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "unset PATTERN RULE...", Short: "Drop rules from a policy", Args: cobra.MinimumNArgs(2),
		Long:    "RULE is one of " + strings.Join(client.RuleNames, ", ") + ".",
		Example: "  pier policy unset 'ci/**' quota keep-used",
		RunE: func(cmd *cobra.Command, args []string) error {
			all, err := callAPI(cmd, o, client.ListPolicies, client.None{})
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(all, func(p client.Policy) bool { return p.Pattern == args[0] }) {
				return fmt.Errorf("no policy has the pattern %s; `pier policy ls` lists the policies", args[0])
			}
			return o.changePolicy(cmd, client.SetPolicy, client.Policy{Pattern: args[0], Unset: args[1:]}, "changed")
		},
	}
}

// changePolicy makes a call that changes a policy, and prints the rules that apply afterwards.
func (o *controlOptions) changePolicy(
	cmd *cobra.Command, c client.Call[client.Policy, client.PolicyEffect], in client.Policy, done string,
) error {
	effect, err := callAndPrint(cmd, o, c, in, func(w io.Writer, e client.PolicyEffect) {
		fmt.Fprintf(w, "%s the policy of %s\n", done, in.Pattern)
		printRules(w, e.Policies)
		printEnded(w, e.Ended)
		if e.Deletes > 0 {
			fmt.Fprintf(w, "%s will be deleted within an hour; `pier policy test '%s'` lists them\n", describeDeletions(e), in.Pattern)
		}
		if e.Blocks > 0 {
			fmt.Fprintf(w, "%s can't be pulled for lack of a signature; `pier policy test '%s'` lists them\n",
				ofTags(e.Blocks, e.Checked, e.Incomplete), in.Pattern)
		}
	})
	warnInversions(cmd, effect.Inversions)
	return err
}

func newPolicyTest(o *controlOptions) *cobra.Command {
	p := &policyFlags{}
	cmd := &cobra.Command{
		Use: "test PATTERN", Short: "Show which tags a policy would delete or block, without setting it",
		Args: cobra.ExactArgs(1),
		Long: "The result is that of `pier policy set` with the same flags, together with the policies that exist.\n" +
			"Without flags, it shows what the existing policies delete next.\n\n" + policyHelp,
		Example: "  pier policy test 'team/**' --keep-last 10 --keep-tags 'release-*'",
		RunE: func(cmd *cobra.Command, args []string) error {
			in, err := p.request(cmd, args[0])
			if err != nil {
				return err
			}
			effect, err := callAndPrint(cmd, o, client.TestPolicy, in, func(w io.Writer, e client.PolicyEffect) {
				defer printUnsigned(w, e)
				if len(in.Signers) > 0 && e.Deletes == 0 && e.Checked > 0 { // the table would say "keep" in each row
					printEnded(w, e.Ended)
					return
				}
				fmt.Fprintln(w, "TAG\tPUSHED\tPULLED\t")
				for _, v := range e.Results {
					action := map[bool]string{true: "keep", false: "delete"}[v.Keep]
					fmt.Fprintf(w, "%s:%s\t%s\t%s\t%s: %s\n", v.Repository, v.Tag, ago(v.Pushed), ago(v.Pulled), action,
						v.Reason)
				}
				printEnded(w, e.Ended)
				fmt.Fprintf(w, "%s would be deleted\n", describeDeletions(e))
			})
			warnInversions(cmd, effect.Inversions)
			return err
		},
	}
	p.add(cmd)
	return cmd
}

// describeDeletions says how many tags retention deletes.
func describeDeletions(e client.PolicyEffect) string { return ofTags(e.Deletes, e.Tags, e.Incomplete) }

// ofTags returns a text such as "3 of 12 tags".
func ofTags(n, tags int, incomplete bool) string {
	of := "of"
	if incomplete {
		of = "of the first"
	}
	return fmt.Sprintf("%d %s %s", n, of, english.Plural(tags, "tag", ""))
}

func warnInversions(cmd *cobra.Command, inversions []client.Inversion) {
	for _, i := range inversions {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the policy deletes %s:%s and keeps the lower version %s; "+
			"--keep-versions N keeps the N highest\n", i.Repository, i.Deleted, i.Kept)
	}
}

// warnOfRetention warns that a policy may delete a restored tag again.
func (o *controlOptions) warnOfRetention(cmd *cobra.Command, repo string) {
	applied, _ := callAPI(cmd, o, client.ExplainPolicy, client.ListRequest{Repository: repo}) // the tag is back anyway
	for _, r := range client.RulesOf(applied...) {
		if strings.HasPrefix(r.Name, "keep-") {
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: the tag keeps its age, so the policy of %s may delete it again "+
				"within an hour; `pier policy test '%s'` shows whether it does\n", r.Pattern, repo)
			return
		}
	}
}

func printEnded(w io.Writer, ended []client.Rule) {
	for _, r := range ended {
		fmt.Fprintf(w, "no longer applies: %s (from %s)\n", r, r.Pattern)
	}
}

func newPolicyExplain(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "explain REPOSITORY", Short: "Show the rules for a repository, and where they come from",
		Args: cobra.ExactArgs(1), Example: "  pier policy explain team/app",
		RunE: func(cmd *cobra.Command, args []string) error {
			_, err := callAndPrint(cmd, o, client.ExplainPolicy, client.ListRequest{Repository: args[0]}, printRules)
			return err
		},
	}
}

// ruleValue returns the value of a policy's rule. For a quota, it adds how much is used.
func ruleValue(p client.Policy, r client.Rule) string {
	if r.Name == "quota" {
		return r.Value() + " (" + size(p.Used) + " used)"
	}
	return r.Value()
}

func printPolicies(w io.Writer, policies []client.Policy) {
	fmt.Fprintln(w, "PATTERN\tRULES")
	for _, p := range policies {
		var parts []string
		for _, r := range client.RulesOf(p) {
			parts = append(parts, r.Name+" "+ruleValue(p, r))
		}
		fmt.Fprintf(w, "%s\t%s\n", p.Pattern, strings.Join(parts, ", "))
	}
}

// printRules prints an answer of client.ExplainPolicy.
func printRules(w io.Writer, applied []client.Policy) {
	fmt.Fprintln(w, "RULE\tVALUE\tFROM")
	for _, p := range applied {
		for _, r := range client.RulesOf(p) {
			fmt.Fprintf(w, "%s\t%s\t%s\n", r.Name, ruleValue(p, r), p.Pattern)
		}
	}
	if !slices.ContainsFunc(applied, func(p client.Policy) bool { return p.Undo != "" }) {
		fmt.Fprintf(w, "undo\t%s\tdefault\n", defaultUndo)
	}
}

// printUnsigned lists the tags that a policy would refuse to serve.
func printUnsigned(w io.Writer, e client.PolicyEffect) {
	if e.Checked == 0 {
		return
	}
	fmt.Fprintf(w, "%s could not be pulled\n", ofTags(e.Blocks, e.Checked, e.Incomplete))
	for _, t := range e.Unsigned {
		fmt.Fprintf(w, "  %s:%s %s", t.Repository, t.Tag, signedBy(t.Verification))
		if len(t.Signers) > 0 {
			fmt.Fprintf(w, ", but not by %s", strings.Join(t.Missing, " and "))
		}
		fmt.Fprintln(w)
	}
}

package main

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"pier/api/client"
)

func newPolicy() *cobra.Command {
	o := &controlOptions{}
	return o.group("policy", "Delete old tags by rules, and set quotas and immutable tags",
		"  pier policy set 'ci/**' --keep-last 20 --keep-used 30d\n  pier policy explain team/app",
		newPolicySet(o), newPolicyTest(o), newPolicyExplain(o),
		&cobra.Command{
			Use: "ls", Short: "List the policies", Args: cobra.NoArgs, Example: "  pier policy ls",
			RunE: fetch(o, client.ListPolicies, printPolicies),
		},
		&cobra.Command{
			Use: "rm PATTERN", Short: "Remove a policy", Args: cobra.ExactArgs(1), Example: "  pier policy rm 'ci/**'",
			RunE: act(o, client.RemovePolicy, func(args []string) (client.Policy, string) {
				return client.Policy{Pattern: args[0]}, "removed the policy of " + args[0]
			}),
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
	f.StringVar(&p.KeepUsed, "keep-used", "", "keep tags that were pushed or pulled within this time, such as 30d")
	f.StringSliceVar(&p.KeepTags, "keep-tags", nil, "keep these tags, such as 'release-*'")
}

func (p *policyFlags) policy(args []string) (client.Policy, error) {
	p.Pattern = args[0]
	if p.quota != "" {
		n, err := humanize.ParseBytes(p.quota)
		if err != nil || n == 0 || n > 1<<62 {
			return p.Policy, usageError("--quota %s: want a size above zero, such as 500GiB", p.quota)
		}
		p.Quota = int64(n)
	}
	return p.Policy, nil
}

const policyHelp = "PATTERN is NAME, PREFIX/** or **.\n\n" +
	"Several policies can match one repository. Each rule then comes from the longest pattern that sets\n" +
	"it. The --keep flags together count as one rule. Quotas are different: all of them apply.\n\n" +
	"If a policy has --keep flags, Pier checks the tags every hour. It deletes each tag that matches none\n" +
	"of these flags. Deleted tags can be restored."

func newPolicySet(o *controlOptions) *cobra.Command {
	p := &policyFlags{}
	cmd := &cobra.Command{
		Use: "set PATTERN", Short: "Add a policy, or replace the one with the same pattern", Args: cobra.ExactArgs(1),
		Long: policyHelp,
		Example: "  pier policy set 'ci/**' --keep-last 20 --keep-used 30d --undo 1d\n" +
			"  pier policy set '**' --immutable 'v*' --quota 500GiB",
		RunE: func(cmd *cobra.Command, args []string) error {
			in, err := p.policy(args)
			if err != nil {
				return err
			}
			_, err = call(cmd, o, client.SetPolicy, in, printLine("set the policy of "+args[0]))
			return err
		},
	}
	p.add(cmd)
	return cmd
}

func newPolicyTest(o *controlOptions) *cobra.Command {
	p := &policyFlags{}
	cmd := &cobra.Command{
		Use: "test PATTERN", Short: "Show which tags a policy would delete, without setting it", Args: cobra.ExactArgs(1),
		Long:    policyHelp,
		Example: "  pier policy test 'team/**' --keep-last 10 --keep-tags 'release-*'",
		RunE: func(cmd *cobra.Command, args []string) error {
			in, err := p.policy(args)
			if err != nil {
				return err
			}
			if in.KeepLast == 0 && in.KeepUsed == "" && len(in.KeepTags) == 0 {
				return usageError("add a rule for the tags to keep, such as --keep-last 10")
			}
			_, err = call(cmd, o, client.TestPolicy, in, func(w io.Writer, t client.PolicyTest) {
				fmt.Fprintln(w, "TAG\tPUSHED\tPULLED\t")
				for _, v := range t.Results {
					action := map[bool]string{true: "keep", false: "delete"}[v.Keep]
					fmt.Fprintf(w, "%s:%s\t%s\t%s\t%s: %s\n", v.Repository, v.Tag, ago(v.Pushed), ago(v.Pulled), action,
						v.Reason)
				}
				fmt.Fprintf(w, "%d of %s would be deleted\n", t.Deletes, english.Plural(t.Tags, "tag", ""))
			})
			return err
		},
	}
	p.add(cmd)
	return cmd
}

func newPolicyExplain(o *controlOptions) *cobra.Command {
	return &cobra.Command{
		Use: "explain REPOSITORY", Short: "Show the rules for a repository, and where they come from",
		Args: cobra.ExactArgs(1), Example: "  pier policy explain team/app",
		RunE: func(cmd *cobra.Command, args []string) error {
			_, err := call(cmd, o, client.ExplainPolicy, client.ListRequest{Repository: args[0]}, printRules)
			return err
		},
	}
}

// rules returns the rules of a policy by name.
func rules(p client.Policy) [][2]string {
	out := [][2]string{{"undo", p.Undo}, {"immutable", strings.Join(p.Immutable, " ")}, {"quota", ""},
		{"keep-last", ""}, {"keep-used", p.KeepUsed}, {"keep-tags", strings.Join(p.KeepTags, " ")}}
	if p.Quota > 0 {
		out[2][1] = size(p.Quota) + " (" + size(p.Used) + " used)"
	}
	if p.KeepLast > 0 {
		out[3][1] = strconv.Itoa(p.KeepLast)
	}
	return out
}

func printPolicies(w io.Writer, policies []client.Policy) {
	fmt.Fprintln(w, "PATTERN\tRULES")
	for _, p := range policies {
		var parts []string
		for _, rule := range rules(p) {
			if rule[1] != "" {
				parts = append(parts, rule[0]+" "+rule[1])
			}
		}
		fmt.Fprintf(w, "%s\t%s\n", p.Pattern, strings.Join(parts, ", "))
	}
}

func printRules(w io.Writer, policies []client.Policy) {
	set := make(map[string]bool)
	retention := "" // the pattern that the --keep rules come from
	fmt.Fprintln(w, "RULE\tVALUE\tFROM")
	for _, p := range policies {
		for _, rule := range rules(p) {
			name, value := rule[0], rule[1]
			keep := strings.HasPrefix(name, "keep")
			if value == "" || set[name] && name != "quota" || keep && retention != "" && retention != p.Pattern {
				continue
			}
			if set[name] = true; keep {
				retention = p.Pattern
			}
			fmt.Fprintf(w, "%s\t%s\t%s\n", name, value, p.Pattern)
		}
	}
	if !set["undo"] {
		fmt.Fprintf(w, "undo\t%s\tdefault\n", defaultUndo)
	}
}

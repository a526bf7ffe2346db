package images

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/internal/pattern"
	"pier/internal/units"
)

// NewPolicy returns the `pier policy` command.
func NewPolicy() *cobra.Command {
	s := &cli.Session{Completions: cli.Completions{"PATTERN": policyPatterns}}

	return s.Group("policy", "Set retention, quotas, immutable tags and required signatures",
		"  pier policy set 'ci/**' --keep-last 20 --keep-used 30d\n  pier policy explain team/app",
		newPolicySet(s), newPolicyUnset(s), newPolicyTest(s), newPolicyRun(s),
		newPolicyExplain(s), newPolicyList(s), newPolicyRemove(s))
}

func newPolicyList(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the policies",
		Example: "  pier policy ls",
		Args:    cobra.NoArgs,
		RunE: cli.RunQuery(s, client.ListPolicies, func(w io.Writer, policies []client.Policy) {
			printPolicies(w, policies, s.FitsTerminal())
		}),
	}
}

func newPolicyRemove(s *cli.Session) *cobra.Command {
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

// policyFlags holds the flags of `pier policy set` and `pier policy test`. Each flag sets one rule of the policy.
type policyFlags struct {
	client.Policy
	quota string
	scope policyScope
}

func (p *policyFlags) add(cmd *cobra.Command) {
	p.scope.add(cmd)

	flags := cmd.Flags()
	flags.StringVar(&p.Undo, "undo", "", "how long deleted and replaced images can be restored, such as 1d (default 14d)")
	flags.StringSliceVar(&p.Immutable, "immutable", nil,
		"tags that can't be overwritten and that retention never deletes, such as 'v*'")
	flags.StringVar(&p.quota, "quota", "", "maximum total size of the matching repositories, such as 500GiB")
	flags.IntVar(&p.KeepLast, "keep-last", 0, "keep the tags of this many most recently pushed images")
	flags.IntVar(&p.KeepVersions, "keep-versions", 0,
		"keep this many of the highest release versions, going by tags such as 1.12 or v2.0.1")
	flags.StringVar(&p.KeepUsed, "keep-used", "", "keep tags that were pushed or pulled within this time, such as 30d")
	flags.StringSliceVar(&p.KeepTags, "keep-tags", nil, "keep the tags that match these patterns, such as 'release-*'")
	flags.BoolVar(&p.SparseIndexes, "sparse-indexes", false,
		"accept a multi-platform index even if some of its platforms are missing")
	flags.StringSliceVar(&p.Signers, "signers", nil, "serve only images that all these signers have signed")
	flags.StringSliceVar(&p.SignedTags, "signed-tags", nil, "tags that may point only at signed images, such as 'v*'")
	flags.StringSliceVar(&p.ScannedTags, "scanned-tags", nil, "tags that need a recent, complete scan, such as 'v*'")
	flags.StringVar(&p.FailOn, "fail-on", "",
		"lowest severity that --scanned-tags refuses: critical, high, medium, low or unknown")
	flags.BoolVar(&p.Fixable, "fixable", false, "with --scanned-tags, ignore the findings that have no fix")
	flags.BoolVar(&p.AllowUnknown, "allow-unknown", false,
		"with --scanned-tags, accept images that the scanner couldn't assess")
	flags.StringSliceVar(&p.Trust, "trust", nil,
		"with --scanned-tags, also honor the VEX statements of these accounts, or of upstream:NAME")
	flags.StringVar(&p.MaxScanAge, "max-scan-age", "", "how long a scan counts as recent, such as 3d (default 7d)")
}

// request returns the policy change that the flags ask for. A flag with an empty or zero value is an error, because an
// unset shell variable must not silently remove a rule.
func (p *policyFlags) request(cmd *cobra.Command, pattern string) (client.Policy, error) {
	p.Pattern = pattern

	// Accept lists that are separated by spaces too, as `pier policy ls` prints them. A tag can't contain a space.
	for _, list := range []*[]string{&p.Immutable, &p.KeepTags, &p.Signers, &p.SignedTags, &p.ScannedTags, &p.Trust} {
		*list = strings.Fields(strings.Join(*list, " "))
	}

	if p.quota != "" {
		n, err := units.ParseSize(p.quota)
		if err != nil {
			return p.Policy, cli.UsageError("--quota %s: want a size above zero, such as 500GiB", p.quota)
		}
		p.Quota = n
	}

	rules := client.RulesOf(p.Policy)
	for _, name := range client.RuleNames {
		hasValue := slices.ContainsFunc(rules, func(r client.Rule) bool { return r.Name == name })
		if hasValue || !cmd.Flags().Changed(name) {
			continue
		}

		// A flag such as --fixable=false can't be the result of an unset variable, so it does remove the rule.
		if cmd.Flags().Lookup(name).Value.Type() == "bool" {
			p.Unset = append(p.Unset, name)
			continue
		}

		return p.Policy, cli.UsageError("--%s can't be empty or zero; to remove the rule, run `pier policy unset '%s' %s`",
			name, pattern, name)
	}

	return p.scope.narrow(cmd, p.Policy)
}

const policyHelp = "PATTERN is a repository name, PREFIX/** or **.\n" +
	"A list of tag patterns can have exclusions: '*,!latest' is every tag except latest.\n\n" +
	"If several policies match a repository, each rule comes from the longest pattern that sets\n" +
	"it. All retention rules together count as one. Quotas are the exception: every matching\n" +
	"quota applies.\n\n" +
	"The --keep flags define a retention rule for all tags, or with --tags for some tags. A policy\n" +
	"can have one rule for each value of --tags. Every hour, Pier deletes the tags that a rule\n" +
	"selects and no rule keeps. Deleted tags go to the trash, from which you can restore them.\n\n" +
	"The policies that an owner sets belong to the namespace. They can tighten the administrators'\n" +
	"quota, immutable, signature, scan and undo rules, but never loosen them.\n\n" +
	"--keep-last orders images by push time, and --keep-versions by the version number in the tag.\n" +
	"Pre-releases such as 2.0-rc1 don't count as versions, and are kept as long as they are higher\n" +
	"than the lowest release that is kept. A tag with an unknown suffix, such as 2.0-next.1, never\n" +
	"displaces a release.\n\n" +
	"--signers takes names from `pier policy signer ls`. Callers with the push permission can still pull\n" +
	"unsigned images, because they must read an image to sign it.\n\n" +
	"--scanned-tags needs --fail-on. It is inherited and unset together with its options."

func newPolicySet(s *cli.Session) *cobra.Command {
	rules := &policyFlags{}

	cmd := &cobra.Command{
		Use:   "set PATTERN",
		Short: "Create a policy, or change some of its rules",
		Long: "If the change would delete or block existing images, the command lists them and asks first.\n\n" +
			policyHelp,
		Example: "  pier policy set 'ci/**' --keep-last 20 --keep-used 30d --undo 1d\n" +
			"  pier policy set 'team/**' --tags 'pr-*' --keep-last 20\n" +
			"  pier policy set '**' --immutable 'v*' --quota 500GiB",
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

func newPolicyUnset(s *cli.Session) *cobra.Command {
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

	policies, err := cli.Call(s, client.ListPolicies, client.None{})
	if err != nil {
		return err
	}

	exists := slices.ContainsFunc(policies, func(p client.Policy) bool { return p.Pattern == pattern })
	if !exists {
		return fmt.Errorf("no policy has the pattern %s; `pier policy ls` lists the policies", pattern)
	}

	return changePolicy(s, client.PolicyTest{Policy: request}, "changed")
}

func printPolicyEffect(w io.Writer, pattern string, effect client.PolicyEffect) {
	printRules(w, effect.Policies)
	printEnded(w, effect.Ended)

	if effect.Deletes > 0 {
		fmt.Fprintf(w, "%s will be deleted within an hour; `pier policy test '%s'` lists them\n",
			describeDeletions(effect), pattern)
	}
	if effect.Blocks > 0 {
		fmt.Fprintf(w, "%s can't be pulled for lack of a signature; `pier policy test '%s'` lists them\n",
			ofTags(effect.Blocks, effect.Checked, effect.Incomplete), pattern)
	}
}

func newPolicyTest(s *cli.Session) *cobra.Command {
	rules := &policyFlags{}

	cmd := &cobra.Command{
		Use:   "test PATTERN",
		Short: "Show which tags a policy would delete or block, without setting it",
		Long: "The command previews what `pier policy set` would do with the same flags, taking the existing\n" +
			"policies into account. Without flags, it shows what the existing retention policies will delete\n" +
			"next.\n\n" + policyHelp,
		Example: "  pier policy test 'team/**' --keep-last 10 --keep-tags 'release-*'",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return testPolicy(s, args[0], rules)
		},
	}
	rules.add(cmd)

	return cmd
}

func testPolicy(s *cli.Session, pattern string, rules *policyFlags) error {
	request, err := rules.request(s.Cmd, pattern)
	if err != nil {
		return err
	}

	effect, err := previewPolicy(s, client.PolicyTest{Policy: request})
	if err != nil {
		return err
	}

	return printPreview(s, request, effect)
}

// printPreview prints what a request would do to each tag.
func printPreview(s *cli.Session, request client.Policy, effect client.PolicyEffect) error {
	err := s.Print(effect, func(w io.Writer) {
		// When only signatures are at stake, the retention table is left out, because every row would say "keep".
		onlySignatures := len(request.Signers) > 0 && effect.Deletes == 0 && effect.Checked > 0
		if onlySignatures {
			printEnded(w, effect.Ended)
		} else {
			printRetention(w, effect)
		}

		printUnsigned(w, effect)
	})

	warnInversions(s.Cmd, effect.Inversions)
	return err
}

// printRetention prints for each tag whether the retention policy would keep or delete it, and why.
func printRetention(w io.Writer, effect client.PolicyEffect) {
	cli.Header(w, "TAG\tPUSHED\tPULLED\t", "PUSHED", "PULLED")

	for _, result := range effect.Results {
		action := "delete"
		if result.Keep {
			action = "keep"
		}

		cli.Row(w, result.Repository+":"+result.Tag, cli.Ago(result.Pushed), cli.Ago(result.Pulled),
			action+": "+result.Reason)
	}

	if omitted := effect.Tags - len(effect.Results); omitted > 0 {
		fmt.Fprintf(w, "and %s, counted but not listed\n", cli.Counted(omitted, "more tag"))
	}

	printEnded(w, effect.Ended)
	fmt.Fprintf(w, "%s would be deleted\n", describeDeletions(effect))
}

// describeDeletions says how many tags the retention policy deletes, as in "3 of 12 tags".
func describeDeletions(effect client.PolicyEffect) string {
	return ofTags(effect.Deletes, effect.Tags, effect.Incomplete)
}

// ofTags returns a phrase such as "3 of 12 tags". incomplete means that the node didn't examine all tags.
func ofTags(n, tags int, incomplete bool) string {
	of := "of"
	if incomplete {
		of = "of the first"
	}

	return fmt.Sprintf("%s %s %s", humanize.Comma(int64(n)), of, cli.Counted(tags, "tag"))
}

// warnInversions warns wherever a retention policy deletes a higher version but keeps a lower one.
func warnInversions(cmd *cobra.Command, inversions []client.Inversion) {
	for _, i := range inversions {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the policy deletes %s:%s and keeps the lower version %s; "+
			"--keep-versions N keeps the N highest\n", i.Repository, i.Deleted, i.Kept)
	}
}

// warnOfRetention warns that a restored tag may be deleted again, if a retention rule selects one of the tags.
func warnOfRetention(s *cli.Session, repo string, tags []string) {
	// The tag is already restored, so a failure here must not fail the command.
	applied, _ := cli.Call(s, client.ExplainPolicy, client.ListRequest{Repository: repo})

	for _, r := range client.RulesOf(applied...) {
		isSelected := func(tag string) bool { return len(r.Tags) == 0 || pattern.MatchTag(tag, pattern.PackTags(r.Tags)...) }

		if strings.HasPrefix(r.Name, "keep-") && slices.ContainsFunc(tags, isSelected) {
			fmt.Fprintf(s.Cmd.ErrOrStderr(), "warning: the tag keeps its age, so the policy of %s may delete it again "+
				"within an hour; `pier policy test '%s'` shows whether it does\n", r.Pattern, repo)
			return
		}
	}
}

// printEnded prints the rules that no longer apply after a change.
func printEnded(w io.Writer, ended []client.Rule) {
	for _, r := range ended {
		fmt.Fprintf(w, "no longer applies: %s (from %s)\n", r, r.Source())
	}
}

func newPolicyExplain(s *cli.Session) *cobra.Command {
	return &cobra.Command{
		Use:     "explain REPOSITORY",
		Short:   "Show the rules for a repository, and where they come from",
		Example: "  pier policy explain team/app",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			_, err := cli.CallAndPrint(s, client.ExplainPolicy, client.ListRequest{Repository: args[0]}, printRules)
			return err
		},
	}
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

// printUnsigned lists the tags that a policy would block because they lack a required signature.
func printUnsigned(w io.Writer, e client.PolicyEffect) {
	if e.Checked == 0 {
		return
	}
	fmt.Fprintf(w, "%s could not be pulled\n", ofTags(e.Blocks, e.Checked, e.Incomplete))
	for _, t := range e.Unsigned {
		fmt.Fprintf(w, "  %s:%s %s", t.Repository, t.Tag, cli.SignedBy(t.Verification))
		if len(t.Signers) > 0 {
			fmt.Fprintf(w, ", but not by %s", strings.Join(t.Missing, " and "))
		}
		fmt.Fprintln(w)
	}
}

// policyPatterns completes the patterns that have a policy, and the names of repositories.
func policyPatterns(s *cli.Session, typed string) (patterns []string) {
	policies, _ := cli.Call(s, client.ListPolicies, client.None{})
	for _, policy := range policies {
		patterns = append(patterns, policy.Pattern)
	}

	return append(patterns, s.RepositoryNames(typed, "")...)
}

package policy

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"pier/api/client"
	"pier/cmd/pier/cli"
)

// policyScope holds the flags that choose the policy, and the retention rule within it, that a command changes.
type policyScope struct {
	namespace string
	tags      []string
}

func (s *policyScope) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&s.namespace, "namespace", "",
		"the namespace that the policy belongs to (default: yours if you are an owner)")
	cmd.Flags().StringSliceVar(&s.tags, "tags", nil, "act on the retention rule for these tags only, such as 'pr-*'")
}

// narrow limits a request to the namespace and the tags that the flags name.
func (s *policyScope) narrow(cmd *cobra.Command, request client.Policy) (client.Policy, error) {
	request.Namespace = s.namespace
	if !cmd.Flags().Changed("tags") {
		return request, nil
	}

	names := slices.Clone(request.Unset)
	for _, rule := range client.RulesOf(request) {
		names = append(names, rule.Name)
	}
	if len(names) == 0 {
		return request, cli.UsageError("--tags needs a rule that says which of these tags to keep, such as --keep-last 10")
	}

	for _, name := range names {
		if !slices.Contains(client.KeepNames, name) {
			return request, cli.UsageError("--tags applies only to %s; change %s with a separate command",
				strings.Join(client.KeepNames, ", "), name)
		}
	}

	tags := strings.Fields(strings.Join(s.tags, " "))
	rules := []client.RetentionRule{request.ScopedTo(tags)}
	return client.Policy{Pattern: request.Pattern, Namespace: s.namespace, Retention: rules}, nil
}

// changePolicy previews a change of a policy, and asks if it deletes or blocks existing images. It then makes the
// change, and prints the rules that apply afterwards. verb describes the change in the past tense, such as "removed".
func changePolicy(s *cli.Session, change client.PolicyTest, verb string) error {
	if !s.Confirmed() || len(change.SwitchedOff) > 0 {
		preview, err := previewPolicy(s, change)
		if err != nil {
			return err
		}

		if s.DryRun {
			s.Format = cmp.Or(s.Format, "wide") // A dry run is never truncated.
			return printPreview(s, change.Policy, preview)
		}
		if proceed, err := s.Confirm(effectOfPolicy(change.Policy, preview)); !proceed {
			return err
		}
	}

	result, err := applyChange(s, change)
	if err != nil {
		return err
	}

	err = s.Print(result, func(w io.Writer) {
		fmt.Fprintf(w, "%s the policy of %s\n", verb, change.Pattern)
		printPolicyEffect(w, change.Pattern, result)
	})

	if keepsOnlyByName(result) {
		s.Warn(keepTagsHint)
	}
	warnOfRetention(s.Cmd, result)
	return err
}

func applyChange(s *cli.Session, change client.PolicyTest) (client.PolicyEffect, error) {
	if change.Remove {
		return s.Call(client.RemovePolicy, change.Key())
	}
	return s.Call(client.SetPolicy, change.Policy)
}

func previewPolicy(s *cli.Session, change client.PolicyTest) (client.PolicyEffect, error) {
	stopProgress := cli.NewProgress(s.Cmd).ShowElapsed("examining the tags")
	defer stopProgress()

	effect, err := s.Call(client.TestPolicy, change)
	if err != nil {
		return effect, err
	}

	// The request names such rules in Unset, which nodes of all versions accept, so the node can't make this check.
	return effect, change.CheckSwitchedOff(effect.Policies...)
}

const keepTagsHint = "--keep-tags lets retention delete all other tags; --immutable only protects tags"

// keepsOnlyByName reports whether a change begins a retention that deletes even a tag that has just been pushed.
func keepsOnlyByName(effect client.PolicyEffect) bool {
	isKeepTags := func(rule client.Rule) bool { return rule.Name == "keep-tags" }
	keepsOthers := func(rule client.Rule) bool { return slices.Contains(client.KeepNames, rule.Name) && !isKeepTags(rule) }

	isNew := slices.ContainsFunc(effect.Began, isKeepTags) && !slices.ContainsFunc(effect.Ended, isKeepTags)
	return isNew && !slices.ContainsFunc(client.RulesOf(effect.Policies...), keepsOthers)
}

// effectOfPolicy turns the preview of a request into a question, unless the change is harmless.
func effectOfPolicy(request client.Policy, preview client.PolicyEffect) cli.Effect {
	if !preview.NeedsConfirmation() {
		if keepsOnlyByName(preview) {
			return cli.Effect{Summary: keepTagsHint, Question: "Change the policy?", OnlyAtTerminal: true}
		}
		return cli.Effect{}
	}

	var details []string
	for _, result := range preview.Results {
		if !result.Keep {
			details = append(details, fmt.Sprintf("delete %s:%s: %s", result.Repository, result.Tag, result.Reason))
		}
	}
	for _, tag := range preview.Unsigned {
		missing := strings.Join(tag.Missing, " and ")
		details = append(details, fmt.Sprintf("block %s:%s: not signed by %s", tag.Repository, tag.Tag, missing))
	}
	details = append(details, untaggedExamples(preview.Untagged)...)

	var summary []string
	if len(request.KeepTags) > 0 {
		summary = append(summary, keepTagsHint)
	}
	if preview.Deletes > 0 || preview.Incomplete {
		summary = append(summary, describeDeletions(preview)+" would be deleted")
	}
	if preview.Blocks > 0 {
		summary = append(summary, ofTags(preview.Blocks, preview.Checked, preview.Incomplete)+" could not be pulled")
	}
	summary = append(summary, describeUntaggedLoss(preview, "would")...)

	return cli.Effect{Details: details, Summary: strings.Join(summary, "\n"), Question: "Change the policy?"}
}

func printPolicyEffect(w io.Writer, pattern string, effect client.PolicyEffect) {
	printRules(w, effect.Policies)
	cli.PrintEnded(w, effect.Ended)

	if effect.Deletes > 0 {
		fmt.Fprintf(w, "%s will be deleted within an hour; `pier policy test '%s'` lists them\n",
			describeDeletions(effect), pattern)
	}
	if effect.Blocks > 0 {
		fmt.Fprintf(w, "%s can't be pulled for lack of a signature; `pier policy test '%s'` lists them\n",
			ofTags(effect.Blocks, effect.Checked, effect.Incomplete), pattern)
	}
	printUntaggedEffect(w, effect, "will")
}

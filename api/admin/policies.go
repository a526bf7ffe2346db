package admin

import (
	"context"
	"slices"
	"strings"

	"pier/api/access/accounts"
	"pier/api/access/httpguard"
	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/internal/pattern"
)

// policies lists, changes and tests the policies for retention, immutable tags, quotas and signatures.
type policies struct {
	accessGuard
	pulls  Pulls
	images *images.Images
}

func (ps policies) routes() []route {
	return []route{
		callRoute(client.ListPolicies, latest(ps.listPolicies)),
		callRoute(client.SetPolicy, ps.setPolicy),
		callRoute(client.RemovePolicy, ps.removePolicy),
		callRoute(client.RunPolicies, ps.runPolicies),
		callRoute(client.TestPolicy, ps.testPolicy),
		callRoute(client.ExplainPolicy, latest(ps.explainPolicy)),
		callRoute(client.ExplainUntagged, latest(ps.explainUntagged)),
	}
}

// plan authorizes and validates a request to change or remove a policy. The caller must have waited for a fresh state.
func (ps policies) plan(
	ctx context.Context, s *httpguard.Session, in client.Policy, remove bool,
) (images.PolicyPlan, error) {
	namespace, err := s.ChooseNamespace(in.Namespace, in.Pattern)
	if err != nil {
		return images.PolicyPlan{}, err
	}

	setsRules := len(client.RulesOf(in)) > 0
	if remove && (setsRules || len(in.Unset) > 0 || len(in.Retention) > 0) {
		return images.PolicyPlan{}, invalidf("remove applies to the whole policy, so the request can't name rules")
	}

	// Rules can always be removed, even from a policy that never applies.
	if setsRules {
		if err := ps.mirror.Upstreams().CheckPatterns(in.Pattern); err != nil {
			return images.PolicyPlan{}, err
		}
	}

	edit := fsm.EditPolicy{Namespace: namespace, Remove: remove}
	edit.Put, err = policyCommand(in, client.RuleNames)
	if err != nil {
		return images.PolicyPlan{}, err
	}

	edit.Retention, err = retentionEdits(in.Retention)
	if err != nil {
		return images.PolicyPlan{}, err
	}

	if namespace != "" {
		snapshot, err := ps.access.Snapshot()
		if err != nil {
			return images.PolicyPlan{}, err
		}
		edit.CountWithin = snapshot.Permissions.TeamOf(namespace)

		if err := accounts.CheckNamespaceExists(s, snapshot, namespace); err != nil && setsRules {
			return images.PolicyPlan{}, err
		}
	}

	plan, err := ps.images.PlanPolicy(edit)
	if err != nil {
		return images.PolicyPlan{}, err
	}

	if err := ps.checkSwitchedOff(in, plan.Now); err != nil {
		return images.PolicyPlan{}, err
	}

	if setsRules {
		warnOfUnmatched(ctx, s, ps.mirror.Upstreams(), in.Pattern)
		warnOfRegularExpressions(s, edit)
	}
	return plan, nil
}

// checkSwitchedOff refuses to switch off a rule that would still apply, because the policy inherits it.
func (ps policies) checkSwitchedOff(in client.Policy, changed fsm.Policy) error {
	if len(in.SwitchedOff) == 0 {
		return nil
	}

	applied, _, err := ps.state.PoliciesWith(changed, changed.Pattern)
	if err != nil {
		return err
	}

	if err := in.CheckSwitchedOff(convertAll(applied, clientPolicy)...); err != nil {
		return Conflict("%v", err)
	}
	return nil
}

// warnOfRegularExpressions adds a warning to the response for each tag pattern that looks like a regular expression.
func warnOfRegularExpressions(s *httpguard.Session, edit fsm.EditPolicy) {
	for _, text := range edit.Requested().TagPatterns() {
		if warning := pattern.TagWarning(text); warning != "" {
			s.Warn(warning)
		}
	}
}

func retentionEdits(rules []client.RetentionRule) ([]fsm.RetentionEdit, error) {
	var edits []fsm.RetentionEdit
	scopes := make(map[string]bool)

	for _, rule := range rules {
		if scopes[rule.Scope()] {
			return nil, invalidf("two retention rules have the tags %.200q; combine them", rule.Scope())
		}
		scopes[rule.Scope()] = true

		put, err := policyCommand(rule.Unscoped(), client.KeepNames)
		if err != nil {
			return nil, err
		}

		changesNothing := !put.Policy.HasRetention() && len(rule.Unset) == 0
		if len(rule.Tags) == 0 || changesNothing {
			return nil, model.Blamef("tags", invalidf("a retention rule needs tags, and a positive value such as keep-last"),
				"name the tags, and fill in at least one of the rules below")
		}

		// The set of patterns identifies the rule, and the state doesn't sort a list with exclusions.
		tags := slices.Compact(slices.Sorted(slices.Values(rule.Tags)))

		edits = append(edits, fsm.RetentionEdit{
			Rule: fsm.RetentionRule{
				Tags:         pattern.NewTagList(tags...),
				KeepLast:     rule.KeepLast,
				KeepVersions: rule.KeepVersions,
				KeepUsed:     put.Policy.KeepUsed,
				KeepTags:     put.Policy.KeepTags,
			},
			Unset:       rule.Unset,
			KeepAliases: rule.KeepAliases,
		})
	}
	return edits, nil
}

// policyCommand converts a request, apart from its namespace and its scoped retention rules, into a command for the
// state machine. ruleNames lists the rules that the request may unset.
func policyCommand(in client.Policy, ruleNames []string) (fsm.PutPolicy, error) {
	for _, name := range in.Unset {
		if !slices.Contains(ruleNames, name) {
			known := strings.Join(ruleNames, ", ")
			return fsm.PutPolicy{}, invalidf("unknown rule %.40q; the rules are %s", name, known)
		}

		isSet := func(rule client.Rule) bool { return rule.Key() == name }
		if slices.ContainsFunc(client.RulesOf(in), isSet) {
			return fsm.PutPolicy{}, invalidf("the request both sets and unsets %s; choose one", name)
		}
	}

	policy := fsm.Policy{Pattern: in.Pattern}
	stored := policy.Fields()
	for _, field := range in.Fields() {
		if err := field.Store(stored[field.Name]); err != nil {
			return fsm.PutPolicy{}, invalid(err)
		}
	}
	return fsm.PutPolicy{Policy: policy, Unset: in.Unset}, nil
}

// clientPolicies converts policies for a caller who has asked about a repository or a pattern.
func clientPolicies(s *httpguard.Session, askedAbout string, list []fsm.PolicyUse) []client.Policy {
	converted := convertAll(list, clientPolicy)
	for i, policy := range converted {
		if !s.MaySeeUsage(policy.Pattern, askedAbout) {
			converted[i].Used = 0
			converted[i].UsageHidden = true
		}
	}
	return converted
}

func clientRetention(rules []fsm.RetentionRule) []client.RetentionRule {
	var converted []client.RetentionRule
	for i, rule := range rules {
		converted = append(converted, client.RetentionRule{
			Tags:         rule.Tags.Terms(),
			KeepLast:     rule.KeepLast,
			KeepVersions: rule.KeepVersions,
			KeepUsed:     client.FormatHours(rule.KeepUsed),
			KeepTags:     rule.KeepTags.Terms(),
		})
		if rule.KeepAliases {
			converted[i].KeepAliases = new(true)
		}
	}
	return converted
}

func clientPolicy(p fsm.PolicyUse) client.Policy {
	policy := client.Policy{
		Pattern:   p.Pattern,
		Namespace: string(p.Namespace),
		Retention: clientRetention(p.Retention),
		Used:      p.Used,
	}

	stored := p.Fields()
	for _, field := range policy.Fields() {
		field.Load(stored[field.Name])
	}
	return policy
}

func (ps policies) listPolicies(_ context.Context, s *httpguard.Session, _ client.None) ([]client.Policy, error) {
	all, err := ps.state.Policies()
	if err != nil {
		return nil, err
	}

	isHidden := func(policy fsm.PolicyUse) bool { return !s.MaySeePolicy(policy.Pattern) }
	return ps.withUsage(s, "", slices.DeleteFunc(all, isHidden))
}

// withUsage is like clientPolicies, but adds how much of each policy's usage is mirrored.
func (ps policies) withUsage(s *httpguard.Session, askedAbout string, list []fsm.PolicyUse) ([]client.Policy, error) {
	converted := clientPolicies(s, askedAbout, list)
	for i, policy := range list {
		if converted[i].UsageHidden {
			continue
		}

		mirrored, err := ps.state.MirroredUsage(policy.Key())
		if err != nil {
			return nil, err
		}
		converted[i].Mirrored = mirrored
	}
	return converted, nil
}

func (ps policies) explainPolicy(
	_ context.Context, s *httpguard.Session, in client.AppliedPoliciesRequest,
) ([]client.Policy, error) {
	// The name can't simply be resolved, because the caller was authorized for the name in the request. Nor can it be
	// refused, because a repository may have been pushed under that name before the upstream was added.
	if err := ps.mirror.Upstreams().CheckPatterns(in.Repository); err != nil {
		s.Warn(err.Error())
	}

	all, _, err := ps.state.PoliciesOf(oci.Repo(in.Repository))
	if err != nil {
		return nil, err
	}
	return ps.withUsage(s, in.Repository, all)
}

func (ps policies) setPolicy(ctx context.Context, s *httpguard.Session, in client.Policy) (client.PolicyEffect, error) {
	// Clients that may push can also pull unsigned images, and their scans never count for a gate.
	if in.NeedsAccessControl() {
		return enforced(ps.accessGuard, ps.putPolicy)(ctx, s, in)
	}
	return ps.putPolicy(ctx, s, in)
}

func (ps policies) putPolicy(ctx context.Context, s *httpguard.Session, in client.Policy) (client.PolicyEffect, error) {
	return ps.change(ctx, s, in, false)
}

func (ps policies) removePolicy(
	ctx context.Context, s *httpguard.Session, in client.PolicyKey,
) (client.PolicyEffect, error) {
	return ps.change(ctx, s, client.Policy{Pattern: in.Pattern, Namespace: in.Namespace}, true)
}

func (ps policies) change(
	ctx context.Context, s *httpguard.Session, in client.Policy, remove bool,
) (client.PolicyEffect, error) {
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return client.PolicyEffect{}, err
	}

	plan, err := ps.plan(ctx, s, in, remove)
	if err != nil {
		return client.PolicyEffect{}, err
	}

	// Record the removed rules in the audit log. A policy must be removable even if its description gets truncated.
	if remove {
		_ = setAuditTarget(s, clientPolicy(fsm.PolicyUse{Policy: plan.Was}).Describe())
	}

	if _, err := s.Propose(ctx, plan.Command); err != nil {
		return client.PolicyEffect{}, err
	}

	// Where a policy's own signers end, those of a broader policy apply, and may refuse other images.
	if len(plan.Was.Signers) > 0 && len(plan.Now.Signers) == 0 {
		propose.NoteRevocation(ctx)
	}
	return ps.effect(ctx, s, plan.PolicyResult, false)
}

// runPolicies applies the retention policies without waiting for the hourly run.
func (ps policies) runPolicies(
	ctx context.Context, s *httpguard.Session, in client.PolicyRunRequest,
) (client.PolicyRun, error) {
	// This node may be a follower, and must not decide by outdated policies or in-use lists.
	if err := s.Wait(ctx, propose.Latest); err != nil {
		return client.PolicyRun{}, err
	}

	result, err := ps.images.ApplyRetention(ctx, newStep(in.Stepwise, in.Resume))
	return client.PolicyRun{Deleted: result.Deleted, Failed: result.Failed, Resume: result.Resume}, err
}

// testPolicy is a dry run: it reports what a policy change would do, without storing the change.
func (ps policies) testPolicy(
	ctx context.Context, s *httpguard.Session, in client.PolicyTest,
) (client.PolicyEffect, error) {
	// In-use lists belong to the administrators, and an owner must not be able to probe their names.
	if len(in.WithoutLists) > 0 {
		if err := s.ActIn(""); err != nil {
			return client.PolicyEffect{}, err
		}
	}

	ps.pulls.Gather(ctx)
	if err := s.Wait(ctx, propose.LatestOrStale); err != nil {
		return client.PolicyEffect{}, err
	}

	plan, err := ps.plan(ctx, s, in.Policy, in.Remove)
	if err != nil {
		return client.PolicyEffect{}, err
	}

	return ps.effect(ctx, s, plan.PolicyResult, true, in.WithoutLists...)
}

// effect describes how a change of a policy affects the rules for its pattern, and the existing tags. For a dry run,
// it also lists the tags.
func (ps policies) effect(
	ctx context.Context, s *httpguard.Session, change fsm.PolicyResult, dryRun bool, withoutLists ...string,
) (client.PolicyEffect, error) {
	before, _, err := ps.state.PoliciesWith(change.Was, change.Now.Pattern)
	if err != nil {
		return client.PolicyEffect{}, err
	}

	after, rules, err := ps.state.PoliciesWith(change.Now, change.Now.Pattern)
	if err != nil {
		return client.PolicyEffect{}, err
	}

	// Once the change has been made, the call must succeed even if its effect on the tags can't be computed.
	forecast, err := ps.images.Forecast(ctx, s, change.Now, dryRun, withoutLists...)
	if err != nil && dryRun {
		return client.PolicyEffect{}, err
	}

	untagged, untaggedErr := ps.images.ForecastUntagged(ctx, s, change, withoutLists...)
	if untaggedErr != nil && dryRun {
		return client.PolicyEffect{}, untaggedErr
	}

	ruleChange := compareRules(s, change.Now.Pattern, before, after)
	setsRetention := slices.ContainsFunc(ruleChange.Began, client.Rule.IsRetention)

	fallbacks := ps.mirror.Upstreams().SignedUnder(change.Now)
	if len(fallbacks) > 0 {
		s.Warn(client.FallbackWarning(fallbacks...))
	}

	return client.PolicyEffect{
		RuleChange:    ruleChange,
		Tags:          forecast.Tags,
		Deletes:       forecast.Deletes,
		DeletedAnyway: forecast.DeletedAnyway,
		Checked:       forecast.Checked,
		Blocks:        forecast.Blocks,
		BlockedAnyway: forecast.BlockedAnyway,
		Untagged:      clientUntaggedLoss(untagged),
		UntaggedStay:  setsRetention && ps.untaggedRule(change.Now.Pattern, rules).Period == client.Forever,
		Incomplete:    forecast.Incomplete || untagged.Incomplete || err != nil || untaggedErr != nil,
		Results:       convertAll(forecast.Decisions, clientDecision),
		Unsigned:      convertAll(forecast.Unsigned, clientUnsignedTag),
		Inversions:    convertAll(forecast.Inversions, clientInversion),
		Fallbacks:     fallbacks,
	}, nil
}

func compareRules(s *httpguard.Session, askedAbout string, before, after []fsm.PolicyUse) client.RuleChange {
	return client.CompareRules(convertAll(before, clientPolicy), clientPolicies(s, askedAbout, after))
}

func clientDecision(decision images.Decision) client.PolicyResult {
	return client.PolicyResult{
		Repository: string(decision.Repo),
		Tag:        string(decision.Tag),
		Pushed:     decision.Pushed,
		Pulled:     decision.Pulled,
		Keep:       decision.Keep,
		Reason:     decision.Reason,
	}
}

func clientUnsignedTag(tag images.UnsignedTag) client.UnsignedTag {
	return client.UnsignedTag{
		Repository:   string(tag.Image.Repo),
		Tag:          string(tag.Image.Tag),
		Verification: clientVerification(tag.Image.Digest, tag.Verdict, tag.Rule),
	}
}

func clientInversion(inversion images.Inversion) client.Inversion {
	return client.Inversion{
		Repository: string(inversion.Repo),
		Deleted:    string(inversion.Deleted),
		Kept:       string(inversion.Kept),
	}
}

// rulesAfterRename compares the policy rules that apply to a repository under its old name and under its new name, and
// says who has gained access.
func (rs Repositories) rulesAfterRename(
	s *httpguard.Session, in client.RepositoryRequest, readers client.ReadersRequest,
) (client.RuleChange, error) {
	before, oldRules, err := rs.state.PoliciesOf(oci.Repo(in.Repository))
	if err != nil {
		return client.RuleChange{}, err
	}

	after, newRules, err := rs.state.PoliciesOf(oci.Repo(in.To))
	if err != nil {
		return client.RuleChange{}, err
	}

	change := compareRules(s, in.To, before, after)
	if hours := newRules.UntaggedHours(); hours < oldRules.UntaggedHours() {
		change.UntaggedLimit = client.FormatHours(hours)
	}

	change.NewReaders, err = s.NewReaders(readers)
	return change, err
}
